import { whyOff } from '../../combinations/lookup.ts';
import type { Fragment } from '../../outer/fragments/fragments.ts';
import { maxRoundsOf, maxTrafficBytes } from '../../outer/traffic.ts';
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
  const minRounds = MIN_ROUNDS + outer.startSteps;
  const minBytes = maxTrafficBytes(outer, fragments, minRounds);
  enforce([
    {
      broken: outer.schedule !== 'measured' || whyOff('measured-schedule', job) !== undefined,
      keys,
      what: `${setting} needs the measured schedule, but this run's rounds have a fixed length.`,
      remedy:
        'Set `outer.schedule: measured` if the rounds are synchronous. Or remove the cap, and raise outer.innerSteps.',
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
