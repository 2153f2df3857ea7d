/**
 * Islands whose steps take longer without using the CPU, as on a GPU. A run without an end trains while its test waits
 * for a timer or for another process, and each of its islands would otherwise keep a core busy.
 */
import { syncBuiltinESMExports } from 'node:module';
import threads, { type WorkerOptions } from 'node:worker_threads';

const PRELOAD = `--import=${new URL('./delay-steps.mjs', import.meta.url)}`;

/** The environment for one command and the islands that it starts. */
export const SLOW_STEPS = { NODE_OPTIONS: `${process.env.NODE_OPTIONS ?? ''} ${PRELOAD}` } as const;

/** Applies to all islands that this process runs or starts until the end of the test file. */
export function slowDownSteps(): void {
  Object.assign(process.env, SLOW_STEPS);
  threads.Worker = class extends threads.Worker {
    constructor(entry: string | URL, options?: WorkerOptions) {
      super(entry, { ...options, execArgv: ['--disable-warning=ExperimentalWarning', PRELOAD] });
    }
  };
  syncBuiltinESMExports();
}
