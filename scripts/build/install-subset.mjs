/** Installs a clone's dependencies without the tools that only the tests need. This file must run on Node 20. */
import { copyFileSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { ROOT, runNpm } from '../../bin/runtime.mjs';

/** Large development dependencies that neither the builds nor the program use. */
const TEST_TOOLS = [
  ...['@20minutes/s3rver', '@biomejs/biome', '@huggingface/gguf', '@swc/core', 'ajv', 'assemblyscript', 'axe-core'],
  ...['dependency-cruiser', 'fast-check', 'hyparquet-writer', 'modbus-serial', 'openai', 'playwright-core', 'vitest'],
];

/**
 * Replaces `node_modules`. The versions are the locked ones: npm gets the lock file, and a reduced package.json.
 *
 * @param {'package' | 'run'} purpose building the package, or also running the program from the clone
 * @returns {import('node:child_process').SpawnSyncReturns<string | Buffer>} npm's result
 */
export function installSubset(purpose) {
  const { workspaces: _, scripts: __, ...manifest } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8'));
  const unused = purpose === 'package' ? ['node', 'onnxruntime-node'] : [];
  for (const name of [...TEST_TOOLS, ...unused]) delete manifest.devDependencies[name];
  const staging = mkdtempSync(path.join(ROOT, '.build-tools-'));
  try {
    writeFileSync(path.join(staging, 'package.json'), JSON.stringify(manifest));
    copyFileSync(path.join(ROOT, 'package-lock.json'), path.join(staging, 'package-lock.json'));
    // The `node` package downloads its binary in an install script.
    const scripts = purpose === 'package' ? ['--ignore-scripts'] : [];
    const flags = ['--include=dev', '--include=optional', '--package-lock', '--dry-run=false', ...scripts];
    const quiet = ['--prefer-offline', '--no-audit', '--no-fund', '--loglevel=error'];
    const result = runNpm(['install', '--prefix=.', ...flags, ...quiet], {
      cwd: staging,
      // Nothing is written to stdout, where `npm pack` prints the tarball's name.
      stdio: ['ignore', 2, 2],
      env: { ...process.env, ONNXRUNTIME_NODE_INSTALL: 'skip' },
    });
    if (result.status !== 0) return result;
    rmSync(path.join(ROOT, 'node_modules'), { recursive: true, force: true });
    renameSync(path.join(staging, 'node_modules'), path.join(ROOT, 'node_modules'));
    return result;
  } finally {
    rmSync(staging, { recursive: true, force: true });
  }
}
