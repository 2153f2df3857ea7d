/**
 * Bundles the CLI for the end-to-end tests. A test run starts thousands of processes and threads, and loading about
 * 1,000 separate modules is most of what each of them costs. The bundle holds the same code as `src/`; the tests of the
 * launchers and of the installed package run the unbundled program.
 *
 * Usage: node scripts/test/bundle-cli.ts
 */
import { copyFileSync, globSync, rmSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { build, type Plugin } from 'rolldown';

const ROOT = path.resolve(import.meta.dirname, '../..');
const SOURCE = path.join(ROOT, 'src');
const OUTPUT = path.join(ROOT, '.heliotrope/bundle');

export const BUNDLED_CLI: string = path.join(OUTPUT, 'cli/main.js');

/** Files that run as a process or as a worker thread. The bundle keeps each under its path below `src/`. */
const ENTRIES = ['cli/main.ts', 'cli/run-command.ts', '**/*-thread.ts', '**/*-process.ts'];
/** Modules that look for an entry next to themselves. All others use their folder to find data files. */
const SPAWNING = ['util/cli-entry.ts', 'run/checkpoints/sampler.ts'];
/** Packages that load native code, WebAssembly or threads from their own folder, or that few commands need. */
const EXTERNAL = /^(onnxruntime-|(highs|pino|pg|mqtt|selfsigned|bufferutil|utf-8-validate)$|@(aws-sdk|jsquash)\/)/;

/** Gives each module the location that it expects, which bundling would otherwise replace with that of its chunk. */
const keepLocations: Plugin = {
  name: 'keep-locations',
  transform: {
    filter: { id: { exclude: /node_modules/ }, code: 'import.meta.' },
    handler(code, id) {
      const name = path.relative(SOURCE, id).replaceAll(path.sep, '/');
      const bundled = path.join(OUTPUT, name.replace(/\.ts$/, '.js'));
      const folder = path.dirname(SPAWNING.includes(name) ? bundled : id);
      const file = name.startsWith('..') ? id : bundled;
      return code
        .replaceAll('import.meta.dirname', JSON.stringify(folder))
        .replaceAll('import.meta.url', JSON.stringify(pathToFileURL(file).href));
    },
  },
};

export async function bundleCli(): Promise<void> {
  rmSync(OUTPUT, { recursive: true, force: true });
  const entries = globSync(ENTRIES, { cwd: SOURCE }).filter((file) => !file.split(path.sep).includes('browser'));
  await build({
    input: Object.fromEntries(entries.map((file) => [file.replace(/\.ts$/, ''), path.join(SOURCE, file)])),
    platform: 'node',
    external: EXTERNAL,
    plugins: [keepLocations],
    output: { dir: OUTPUT, chunkFileNames: 'chunks/[name]-[hash].js', comments: false },
  });
  // Without a package.json of its own, each import would parse the large one of the project.
  copyFileSync(path.join(SOURCE, 'package.json'), path.join(OUTPUT, 'package.json'));
}

if (import.meta.main) await bundleCli();
