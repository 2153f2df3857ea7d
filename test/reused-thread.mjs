/** The entry of a pooled thread (reused-threads.ts). For each client, it evaluates the product's entry module again. */
import { parentPort, workerData } from 'node:worker_threads';

const { control, entry } = workerData;
let leases = 0;
let hasStartedThreads = false;
process.on('worker', () => {
  hasStartedThreads = true;
});

// A client's calls wait until its entry module has been evaluated.
const waiting = [];
const keep = (message) => waiting.push(message);
let take = keep;
let listener;
parentPort.on('message', (message) => take(message));
parentPort.on = (_event, given) => {
  listener = given;
};

control.on('message', async (request) => {
  if (request.kind === 'lease') {
    Object.assign(workerData, request.workerData);
    await import(`${entry}?lease=${leases++}`);
    take = listener;
    for (const message of waiting.splice(0)) take(message);
    return;
  }
  take = keep;
  const isIdle = process.getActiveResourcesInfo().every((name) => name === 'MessagePort');
  control.postMessage(isIdle && !hasStartedThreads);
});
