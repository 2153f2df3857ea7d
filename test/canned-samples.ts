/**
 * A host samples text from a live run's first checkpoint in a new process, which costs more CPU time than a tiny run's
 * training. With TEST_REUSE_THREADS, hosts in test workers and warm commands get a fixed text instead, unless a test sets
 * TEST_REAL_SAMPLES. They still write the snapshot. Commands in new processes, the soak and the real suite always sample.
 */
import processes from 'node:child_process';
import { syncBuiltinESMExports } from 'node:module';

const isCanned = (args: unknown): boolean =>
  process.env.TEST_REUSE_THREADS === '1' &&
  process.env.TEST_REAL_SAMPLES === undefined &&
  Array.isArray(args) &&
  args.some((arg) => /sample-process\.[jt]s$/.test(arg));

processes.execFile = new Proxy(processes.execFile, {
  apply(execFile, self, given) {
    const [, args, , callback] = given;
    return isCanned(args) ? setImmediate(callback, null, '"a sample"') : Reflect.apply(execFile, self, given);
  },
});
syncBuiltinESMExports();
