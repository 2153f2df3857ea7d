/**
 * A host samples text from a live run's first checkpoint in a new process, which costs more CPU time than a tiny run's
 * training. test/run/checkpoints/live-checkpoints.test.ts tests that process.
 */
import processes from 'node:child_process';
import { syncBuiltinESMExports } from 'node:module';
import { afterAll } from 'vitest';

/** Until the end of the test file, the hosts in this process get a fixed text instead. They still write the snapshot. */
export function useCannedSamples(): void {
  const { execFile } = processes;
  processes.execFile = new Proxy(execFile, {
    apply(_, self, given) {
      const [, args, , callback] = given;
      const isSampler = Array.isArray(args) && args.some((arg) => /sample-process\.[jt]s$/.test(arg));
      return isSampler ? setImmediate(callback, null, '"a sample"') : Reflect.apply(execFile, self, given);
    },
  });
  syncBuiltinESMExports();
  afterAll(() => {
    processes.execFile = execFile;
    syncBuiltinESMExports();
  });
}
