/**
 * Reports the CPU time and memory of a pool's process (`process-pool.ts`), whose main thread may be busy for any time.
 * It also ends that process if the parent is gone.
 */
import { writeSync } from 'node:fs';

const INTERVAL_MS = 200;
/** The pipe that the parent reads. */
const DESCRIPTOR = 3;

setInterval(() => {
  const { user, system } = process.cpuUsage();
  try {
    writeSync(DESCRIPTOR, `${(user + system) / 1e6} ${process.memoryUsage.rss()}\n`);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') process.kill(process.pid, 'SIGKILL');
  }
}, INTERVAL_MS);
