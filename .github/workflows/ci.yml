name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 3 * * 1'
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  fast:
    name: npm test
    runs-on: ubuntu-24.04
    # This image has no Python, browser or database, and the fast tier must need none.
    container:
      image: node:26-bookworm-slim
      # The tests wait for killed processes to disappear, which needs a process 1 that reaps them.
      options: --init
    timeout-minutes: 30
    steps:
      - run: apt-get update && apt-get install --yes --no-install-recommends git ca-certificates
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: npm test

  slow:
    name: npm run ${{ matrix.script }}, shard ${{ matrix.shard }} of 3
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        # The soak and the real suite run weekly and on request.
        script: ${{ fromJSON(contains(fromJSON('["push", "pull_request"]'), github.event_name) && '["test:integration"]' || '["test:integration", "test:soak", "test:real"]') }}
        shard: [1, 2, 3]
    steps:
      - uses: actions/checkout@v5
        with:
          # The compatibility tests run released commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          cache: npm
      # Provides kustomize and actionlint from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # The scripts install what the tests need. GitHub sets CI=true, so a failed installation or an unexpected skip fails.
      - run: npm run ${{ matrix.script }} -- --shard ${{ matrix.shard }}/3
        env:
          # The CPU build of PyTorch is a tenth of the download.
          PIP_EXTRA_INDEX_URL: https://download.pytorch.org/whl/cpu

  smoke:
    name: smoke test on ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        os: [windows-2025, macos-15]
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
          cache: npm
      # The machine is discarded, so the test may install the real service.
      - run: node scripts/with-node.mjs scripts/test/smoke.mjs --service
