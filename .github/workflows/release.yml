# Builds the archives and wheels of a tagged commit, and attaches them to a draft release, which a maintainer publishes.
# A manual start only keeps them as an artifact.
name: Release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      # Provides the Visual C++ runtime for the Windows archives.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Check that the tag is the package's version
        if: github.ref_type == 'tag'
        run: test "$GITHUB_REF_NAME" = "v$(node --print 'require("./package.json").version')"
      - run: npm ci
      - name: Build the wheels
        run: |
          for platform in linux-x64 linux-arm64 darwin-arm64 win32-x64 any; do
            HELIOTROPE_WHEEL_PLATFORM=$platform python3 -m pip wheel --no-deps --wheel-dir release ./python
          done
      # It also writes SHA256SUMS, for the wheels too.
      - run: npm run archive -- release --platform all
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: release/
          compression-level: 0
          if-no-files-found: error

  start:
    name: open and train on ${{ matrix.os }}
    needs: build
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: windows-2025, archive: windows-x64.zip, unpack: unzip -q, open: Open Heliotrope.cmd, cli: heliotrope.cmd }
          - { os: macos-15, archive: macos-arm64.zip, unpack: unzip -q, open: Open Heliotrope.app/Contents/MacOS/launcher, cli: heliotrope }
          - { os: ubuntu-24.04, archive: linux-x64.tar.gz, unpack: tar -xzf, open: Open Heliotrope, cli: heliotrope }
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - run: |
          ${{ matrix.unpack }} heliotrope-*-${{ matrix.archive }}
          cd heliotrope-*/
          './${{ matrix.open }}'
          './${{ matrix.cli }}' train examples/table.yaml --islands 1

  attach:
    if: github.ref_type == 'tag'
    needs: start
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
      - run: sha256sum --check --strict SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.' heliotrope-* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
