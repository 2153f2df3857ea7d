/**
 * Runs the real CLI with a site clock that the parent test controls.
 *
 * The clock is frozen at SITE_CLOCK_MS. Each IPC message advances it; the island then polls its meters and evcc over
 * HTTP, decides, and replies with the decision. The connection to the host uses real time.
 */
import '../bundled-entries.ts';
import { AsyncLocalStorage } from 'node:async_hooks';
import { MeterSet } from '../../src/energy/meters/meter-set.ts';
import { Evcc } from '../../src/energy/sources/evcc.ts';
import { Governor } from '../../src/island/features/energy/governor.ts';

let nowMs = Number(process.env.SITE_CLOCK_MS);
Date.now = () => nowMs;

// Only the meters get the fake time from the monotonic clock, which they use to compute the age of readings.
const inMeterSet = new AsyncLocalStorage<true>();
const realNow = performance.now.bind(performance);
performance.now = () => (inMeterSet.getStore() ? nowMs : realNow());

let meters: MeterSet | undefined;
let evcc: Evcc | undefined;
let governor: Governor | undefined;
let isPolling = false;

const { poll, held } = MeterSet.prototype;
MeterSet.prototype.poll = function () {
  meters = this;
  return inMeterSet.run(true, () => poll.call(this));
};
MeterSet.prototype.held = function () {
  return inMeterSet.run(true, () => held.call(this));
};
const pollEvcc = Evcc.prototype.poll;
Evcc.prototype.poll = function () {
  evcc = this;
  return pollEvcc.call(this);
};
// In real time, the meters would be polled many times per step of this clock, so suppress decisions until the poll
// ends.
const { tick } = Governor.prototype;
Governor.prototype.tick = function () {
  if (governor === undefined) process.send!('ready');
  governor = this;
  if (!isPolling) tick.call(this);
};

process.on('message', async (atMs: number) => {
  isPolling = true;
  nowMs = atMs;
  await Promise.all([meters!.poll(), evcc?.poll()]);
  isPolling = false;
  governor!.tick();
  process.send!(governor!.decision);
});
process.channel!.unref();
process.once('disconnect', () => process.exit(1));

await import('../../src/cli/main.ts');
