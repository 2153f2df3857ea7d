/**
 * The real CLI, with its site's clock in the hands of the test that forked it.
 *
 * The clock starts at SITE_CLOCK_MS and stands still. Each message sets it to a later time; the island then polls its
 * meters and evcc over HTTP, decides, and replies with its decision. The connection to the host keeps real time.
 */
import { AsyncLocalStorage } from 'node:async_hooks';
import { Evcc } from '../../src/energy/sources/evcc.ts';
import { Governor } from '../../src/island/features/energy/governor.ts';
import { MeterSet } from '../../src/meters/meter-set.ts';

let nowMs = Number(process.env.SITE_CLOCK_MS);
Date.now = () => nowMs;

// Only the meters see the test's time on the monotonic clock, by which their readings age.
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
// In real time the meters are polled many times between two steps of this clock, so no decision may come before the poll.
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
