import { setTimeout as sleep } from 'node:timers/promises';

/** An island learns of the run's end only after its current training step; a longer step is not awaited. */
const FINAL_REPORT_TIMEOUT_MS = 5_000;
const POLL_MS = 20;

/** Resolves when no island with a final report is connected any more, or after a few seconds. */
export async function lastWords(isAnyPending: () => boolean): Promise<void> {
  const untilMs = performance.now() + FINAL_REPORT_TIMEOUT_MS;
  while (isAnyPending() && performance.now() < untilMs) await sleep(POLL_MS);
}
