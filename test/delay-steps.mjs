/** Preloaded into each thread by slow-steps.ts: a trainer thread waits before it reports a step. */
import { parentPort } from 'node:worker_threads';

const STEP_DELAY_MS = 40;
const never = new Int32Array(new SharedArrayBuffer(4));

if (parentPort !== null) {
  const post = parentPort.postMessage.bind(parentPort);
  parentPort.postMessage = (message, transfer) => {
    if (message?.result?.gradNorm !== undefined) Atomics.wait(never, 0, 0, STEP_DELAY_MS);
    post(message, transfer);
  };
}
