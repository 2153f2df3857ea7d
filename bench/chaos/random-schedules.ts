import { ALL_FAULTS, mayPassAsUnusual, randomRun, unequalSites } from '../../test/coordinator/open-schedules.ts';
import type { Figure } from '../common/figures.ts';
import { MAX_LOSS_GAP_PERCENT } from './one-faulty.ts';

/**
 * Runs the coordinator's state machine in virtual time: for each seed, one random schedule of arrivals with each kind of
 * faulty island. Faults that can pass as unusual data have their own figures, without a target for the loss gap.
 */

function runsOf(seed: number, isFederation: boolean) {
  const sites = isFederation ? unequalSites(seed) : undefined;
  const baseline = randomRun(seed, undefined, sites);
  // Without unequal sites, every third seed is a federation of equal ones.
  if (!isFederation && baseline.settings.evaluation.own === true) return [];
  return Object.entries(ALL_FAULTS).map(([kind, fault]) => {
    const world = randomRun(seed, fault, sites);
    return {
      name: `seed ${seed} with ${kind}`,
      isExempt: mayPassAsUnusual(world, fault),
      isFinished: world.state.phase === 'finished',
      suspendsHonest: world.suspended.some((name) => name.startsWith('honest')),
      gapPercent: 100 * (world.result.trueLoss / baseline.result.trueLoss - 1),
    };
  });
}

function figuresOf(id: string, runs: ReturnType<typeof runsOf>, isExempt: boolean): readonly Figure[] {
  const count = (name: string, counted: typeof runs, hasTarget = true): Figure => ({
    ...{ id: `${id}.${name}`, value: counted.length, unit: `of ${runs.length} runs`, note: counted[0]?.name ?? '' },
    ...(hasTarget ? { target: '0', met: counted.length === 0 } : { target: null, met: null }),
  });
  const byGap = runs.toSorted((a, b) => b.gapPercent - a.gapPercent);
  if (byGap[0] === undefined) return [];
  const [unfinished, suspending] = [runs.filter((run) => !run.isFinished), runs.filter((run) => run.suspendsHonest)];
  const gaps = byGap.filter(({ gapPercent }) => gapPercent > MAX_LOSS_GAP_PERCENT);
  return [
    count('unfinished', unfinished),
    count('suspends-honest', suspending),
    count('loss-gaps', gaps, !isExempt),
    { id: `${id}.max-gap`, value: byGap[0].gapPercent, unit: '%', target: null, met: null, note: byGap[0].name },
  ];
}

/** @param range a seed, or the first and the last, as in `5000-5069` */
export function randomScheduleFigures(range: string): readonly Figure[] {
  const [first = Number.NaN, last = first] = range.split('-').map(Number);
  if (!/^\d+(-\d+)?$/.test(range) || last < first) throw new Error(`--seeds ${range} is no range such as 5000-5069`);
  console.error(`schedules of seeds ${range} …`);
  const seeds = Array.from({ length: last - first + 1 }, (_, i) => first + i);
  return ['shared', 'federation'].flatMap((data) => {
    const runs = seeds.flatMap((seed) => runsOf(seed, data === 'federation'));
    return [false, true].flatMap((isExempt) => {
      const own = runs.filter((run) => run.isExempt === isExempt);
      return figuresOf(`chaos.schedules.${data}${isExempt ? '.wrong-data' : ''}`, own, isExempt);
    });
  });
}
