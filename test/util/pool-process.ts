/** The calls of process-pool.test.ts. */
import { existsSync } from 'node:fs';
import { answerPool } from '../../src/util/pool-worker.ts';
import { SettingError } from '../../src/util/setting-error.ts';

const kept: unknown[] = [];

answerPool({
  pid: () => process.pid,
  variable: (name: string) => process.env[name],
  /** Blocks the process until the file exists, without computing. */
  block(file: string) {
    while (!existsSync(file)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
  },
  compute() {
    for (;;);
  },
  fillBuffers() {
    for (;;) {
      if (kept.length < 20) kept.push(Buffer.alloc(2 ** 23, 1));
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10);
    }
  },
  /** One native call, which no thread's heap limit would survive. */
  fillHeap: () => JSON.parse(`[${'{},'.repeat(4e6)}0]`).length,
  refuse() {
    throw new SettingError(['seed'], 'The seed is odd.', 'Choose another.');
  },
});
