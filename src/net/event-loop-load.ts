import { type EventLoopUtilization, performance } from 'node:perf_hooks';

/** Measures event loop utilization, including time in which other processes kept this one from running. */
export class EventLoopLoad {
  #before: EventLoopUtilization = performance.eventLoopUtilization();

  /** Utilization since the last call, from 0 to 1. */
  share(): number {
    const now = performance.eventLoopUtilization();
    const { utilization } = performance.eventLoopUtilization(now, this.#before);
    this.#before = now;
    return utilization;
  }
}
