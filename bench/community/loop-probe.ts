/**
 * Loaded into the server with `--import`. From the moment that it listens, appends each new longest stall of its main
 * thread to the file that BENCH_STALL_FILE names, so that a killed server loses none.
 */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { appendFileSync } from 'node:fs';
import { isMainThread } from 'node:worker_threads';
import type { Stall } from './loop-delay.ts';

const TICK_MS = 20;
const LISTENS = 'tracing:net.server.listen:asyncEnd';

function now(): Stall {
  const { user, system } = process.threadCpuUsage();
  return { wallS: Number(process.hrtime.bigint()) / 1e9, cpuS: (user + system) / 1e6 };
}

function watch(): void {
  unsubscribe(LISTENS, watch);
  let [last, longestS, suspensions] = [now(), 0, 0];
  // The audit suspends the server, which is no stall of its own. The signal is handled after the overdue timer.
  process.on('SIGCONT', () => suspensions++);
  setInterval(() => {
    const [before, after] = [last, now()];
    const stall: Stall = { wallS: after.wallS - before.wallS - TICK_MS / 1000, cpuS: after.cpuS - before.cpuS };
    last = after;
    if (stall.wallS <= longestS) return;
    const known = suspensions;
    setImmediate(() => {
      if (suspensions > known) return;
      longestS = stall.wallS;
      appendFileSync(process.env.BENCH_STALL_FILE!, `${JSON.stringify(stall)}\n`);
    });
  }, TICK_MS).unref();
}

if (isMainThread && process.argv.includes('serve')) subscribe(LISTENS, watch);
