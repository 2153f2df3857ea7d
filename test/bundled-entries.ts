/**
 * With TEST_CLI, source modules start their threads and child processes from the bundle (scripts/build/bundle.mjs),
 * which loads in a fraction of the time. The tests of the launchers start the sources.
 */
import processes from 'node:child_process';
import { existsSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import './reused-threads.ts';
import threads, { type WorkerOptions } from 'node:worker_threads';

const SOURCE = new URL('../src/', import.meta.url).href;

function bundled(entry: string | URL, cli: string): string | URL {
  if (!(entry instanceof URL) || !entry.href.startsWith(SOURCE)) return entry;
  const file = path.resolve(cli, '../..', entry.href.slice(SOURCE.length).replace(/\.ts$/, '.js'));
  return existsSync(file) ? pathToFileURL(file) : entry;
}

const cli = process.env.TEST_CLI;
if (cli !== undefined) {
  const { fork } = processes;
  processes.fork = (entry, ...rest: unknown[]) => Reflect.apply(fork, processes, [bundled(entry, cli), ...rest]);
  threads.Worker = class extends threads.Worker {
    constructor(entry: string | URL, options?: WorkerOptions) {
      super(bundled(entry, cli), options);
    }
  };
  syncBuiltinESMExports();
}
