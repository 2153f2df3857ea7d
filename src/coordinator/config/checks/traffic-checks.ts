import { whyOff } from '../../../exchange/combinations/lookup.ts';
import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { maxRoundsOf, maxTrafficBytes } from '../../../exchange/outer/traffic.ts';
import { isEndless } from '../../../exchange/protocol/run-file/endless.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { bytes } from '../../../util/format.ts';
import { enforce } from './rule.ts';

/** The first round ends before the schedule can follow the cap. */
const MIN_ROUNDS = 2;

/** @throws HelioError HELIO-1001 if the run cannot keep `outer.maxTrafficGB` */
export function checkTrafficCap(job: Job, fragments: readonly Fragment[]): void {
  const { outer, stop } = job;
  if (outer.maxTrafficGB === undefined) return;
  const [keys, setting] = [['outer.maxTrafficGB'], `outer.maxTrafficGB ${outer.maxTrafficGB}`];
  const minRounds = MIN_ROUNDS + outer.startSteps;
  const minBytes = maxTrafficBytes(outer, fragments, minRounds);
  const conflict = whyOff('measured-schedule', { ...job, outer: { ...outer, schedule: 'measured' } });
  enforce([
    {
      broken: conflict !== undefined,
      keys,
      what: `${setting} needs the measured schedule, which is off: ${conflict?.reason}.`,
      remedy: 'Remove the cap, and raise outer.innerSteps to lower the traffic.',
    },
    {
      broken: outer.schedule !== 'measured',
      keys,
      what: `${setting} needs the measured schedule, but this run's rounds have a fixed length.`,
      remedy: 'Set `outer.schedule: measured`. Or remove the cap, and raise outer.innerSteps.',
    },
    {
      broken: isEndless(stop.steps),
      keys,
      what: `${setting} is spread over the whole run, but the run has no known number of steps.`,
      remedy: 'Set stop.totalSteps, stop.steps or stop.epochs.',
    },
    {
      broken: maxRoundsOf(outer, fragments)! < minRounds,
      keys,
      what: `${setting} pays for fewer than the ${minRounds} merges that the run needs, which take ${bytes(minBytes)}.`,
      remedy: `Set it to at least ${Number((1.1e-9 * minBytes).toPrecision(2))}; a good result needs some tens of merges.`,
    },
  ]);
}
