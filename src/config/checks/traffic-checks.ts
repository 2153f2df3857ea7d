import { whyOff } from '../../combinations/lookup.ts';
import type { Fragment } from '../../outer/fragments/fragments.ts';
import { maxRoundsOf, maxRoundTrafficBytes } from '../../outer/traffic.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { bytes } from '../../util/format.ts';
import { enforce } from './rule.ts';

/** The first round ends before the schedule can follow the cap. */
const MIN_ROUNDS = 2;

/** @throws HelioError HELIO-1001 if the run cannot keep `outer.maxTrafficGB` */
export function checkTrafficCap(job: Job, fragments: readonly Fragment[]): void {
  const { outer, stop } = job;
  if (outer.maxTrafficGB === undefined) return;
  const [keys, setting] = [['outer.maxTrafficGB'], `outer.maxTrafficGB ${outer.maxTrafficGB}`];
  const roundBytes = maxRoundTrafficBytes(outer, fragments);
  enforce([
    {
      broken: outer.schedule !== 'measured' || whyOff('measured-schedule', job) !== undefined,
      keys,
      what: `${setting} needs the measured schedule, but this run's rounds have a fixed length.`,
      remedy: 'Remove it, and raise outer.innerSteps instead. `heliotrope train --dry-run` shows the traffic.',
    },
    {
      broken: isEndless(stop.steps) && (stop.tokens ?? stop.minutes) === undefined,
      keys,
      what: `${setting} is spread over the whole run, but the run has no known length.`,
      remedy: 'Set stop.steps, stop.epochs, stop.tokens or stop.minutes.',
    },
    {
      broken: maxRoundsOf(outer, fragments)! < MIN_ROUNDS,
      keys,
      what: `${setting} pays for fewer than ${MIN_ROUNDS} merges of ${bytes(roundBytes)} each.`,
      remedy: `Set it to at least ${Number((1.1e-9 * MIN_ROUNDS * roundBytes).toPrecision(2))}; a good result needs some tens of merges.`,
    },
  ]);
}
