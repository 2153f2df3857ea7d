import { FAULTS } from '../../test/coordinator/faults/fleets.ts';
import {
  faultyRun,
  hasWarning,
  MAX_FAULTY_GAP,
  referenceLoss,
  soundRun,
} from '../../test/coordinator/faults/outcomes.ts';
import type { Figure } from '../common/figures.ts';

/** Trains a small network in virtual time, with one random fleet per seed: all sound, or with each kind of fault. */

/** @param range a seed, or the first and the last, as in `5000-5069` */
function seedsOf(range: string): readonly number[] {
  const [first = Number.NaN, last = first] = range.split('-').map(Number);
  if (!/^\d+(-\d+)?$/.test(range) || last < first) throw new Error(`--seeds ${range} is no range such as 5000-5069`);
  return Array.from({ length: last - first + 1 }, (_, i) => first + i);
}

interface Run {
  readonly name: string;
  readonly gap: number;
}

const countOf = (id: string, counted: readonly Run[], all: readonly Run[], hasTarget = false): Figure => ({
  ...{ id: `chaos.${id}`, value: counted.length, unit: `of ${all.length} runs`, note: counted[0]?.name ?? '' },
  ...(hasTarget ? { target: '0', met: counted.length === 0 } : { target: null, met: null }),
});

function maxGapOf(id: string, runs: readonly Run[]): Figure {
  const [{ gap = 0, name = '' } = {}] = runs.toSorted((a, b) => b.gap - a.gap);
  return { id: `chaos.${id}`, value: 100 * gap, unit: '%', target: null, met: null, note: name };
}

export async function soundFigures(range = '100000-100499'): Promise<readonly Figure[]> {
  console.error(`sound fleets of seeds ${range} …`);
  const runs: (Run & { harms: readonly string[]; isWarned: boolean; isRolledBack: boolean })[] = [];
  for (const seed of seedsOf(range)) {
    const { gap, harms, outcome } = await soundRun(seed);
    const isRolledBack = outcome.state.rollbacks !== undefined;
    runs.push({ name: `seed ${seed}`, gap, harms, isWarned: hasWarning(outcome), isRolledBack });
  }
  const count = (id: string, counts: (run: (typeof runs)[number]) => boolean): Figure =>
    countOf(`sound.${id}`, runs.filter(counts), runs, id === 'harmed');
  return [
    count('harmed', ({ harms }) => harms.length > 0),
    ...['suspension', 'unfinished', 'missing-loss', 'worse'].map((id) => count(id, ({ harms }) => harms.includes(id))),
    maxGapOf('sound.max-gap', runs),
    count('rolled-back', ({ isRolledBack }) => isRolledBack),
    count('warned', ({ isWarned }) => isWarned),
  ];
}

async function faultyRunsOf(seed: number) {
  const reference = await referenceLoss(seed);
  const runs = [];
  for (const [kind, fault] of Object.entries(FAULTS)) {
    const { fleet, outcome, ...run } = await faultyRun(seed, fault, reference);
    const data = fleet.heldOut === undefined ? 'own-data' : 'host-data';
    runs.push({ ...run, name: `seed ${seed} with ${kind}`, data, isFinished: outcome.state.phase === 'finished' });
  }
  return runs;
}

/** Sites and own loops validate on data that the host cannot see, so they have their own figures. */
export async function faultyFigures(range = '200000-200069'): Promise<readonly Figure[]> {
  console.error(`fleets of seeds ${range} with one faulty island …`);
  const all: Awaited<ReturnType<typeof faultyRunsOf>> = [];
  for (const seed of seedsOf(range)) all.push(...(await faultyRunsOf(seed)));
  return [...Map.groupBy(all, ({ data }) => data)].flatMap(([data, runs]) => {
    const count = (id: string, counted: readonly Run[], hasTarget?: boolean): Figure =>
      countOf(`schedules.${data}.${id}`, counted, runs, hasTarget);
    const worse = runs.filter(({ gap }) => gap > MAX_FAULTY_GAP);
    const unwarned = worse.filter(({ isWarned }) => !isWarned);
    const risen = unwarned.filter(({ hasRisen }) => hasRisen);
    const endsRisen = unwarned.filter((run) => run.endsRisen);
    const [unfinished, suspending] = [runs.filter((run) => !run.isFinished), runs.filter((run) => run.suspendsSound)];
    return [
      count('unfinished', unfinished, true),
      count('suspends-sound', suspending, true),
      count('worse', worse),
      count(
        'twice-as-bad',
        runs.filter(({ gap }) => gap > 1),
      ),
      count('worse-unwarned', unwarned),
      count('worse-unwarned.loss-rose', risen, true),
      count('worse-unwarned.loss-ends-risen', endsRisen, true),
      maxGapOf(`schedules.${data}.max-unwarned-gap`, unwarned),
    ];
  });
}
