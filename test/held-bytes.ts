import { setTimeout as sleep } from 'node:timers/promises';

/** Bytes held in buffers after garbage collection. Only the `unit` project has `gc()`. */
export async function heldBytes(): Promise<number> {
  await sleep(200);
  globalThis.gc!();
  await sleep(50);
  globalThis.gc!();
  return process.memoryUsage().arrayBuffers;
}
