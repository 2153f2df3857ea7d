import { allIslands } from '../../../src/coordinator/core/membership/roster.ts';
import { type Fault, type Fleet, fleetWith, soundFleet } from './fleets.ts';
import { type Outcome, simulate } from './simulated-run.ts';

/** Compares simulated runs with their references. */

const MAX_SOUND_GAP = 0.01;
export const MAX_FAULTY_GAP = 0.02;

/** Whether the summary would tell the owner that something may be wrong with the result. */
export const hasWarning = ({ state, suspended, warning, isEarlier }: Outcome): boolean =>
  warning !== undefined ||
  isEarlier ||
  suspended.length + (state.rollbacks?.length ?? 0) > 0 ||
  state.phase === 'failed' ||
  allIslands(state.islands).some(({ measured }) => measured?.before && measured.last.loss > measured.before.loss);

/** How fault handling has harmed the run of a sound fleet. The reference is the same run without fault handling. */
export async function soundRun(seed: number) {
  const fleet = soundFleet(seed);
  const [reference, outcome] = [await simulate(fleet, { isUnguarded: true }), await simulate(fleet)];
  const gap = outcome.testLoss / reference.testLoss - 1;
  const harms = {
    suspension: outcome.suspended.length > 0,
    unfinished: outcome.state.phase !== 'finished',
    'missing-loss': outcome.summary.validationLoss.after === null && reference.state.lastLoss !== null,
    worse: gap > MAX_SOUND_GAP,
  };
  return { seed, fleet, outcome, gap, harms: Object.entries(harms).flatMap(([harm, isSo]) => (isSo ? harm : [])) };
}

/** Whether a sound island has measured a loss above its earlier one on the same data: at any time, and as its last. */
function risesOf({ answers }: Outcome): { readonly hasRisen: boolean; readonly endsRisen: boolean } {
  const sound = answers.filter(({ island }) => island.startsWith('sound'));
  const series = [...Map.groupBy(sound, ({ island, part }) => `${island} ${part}`).values()];
  const rises = series.map((own) =>
    own.map(({ loss }, i) => loss > (1 + MAX_FAULTY_GAP) * Math.min(...own.slice(0, i).map((each) => each.loss))),
  );
  return { hasRisen: rises.flat().includes(true), endsRisen: rises.some((own) => own.at(-1)) };
}

/** The higher test loss of two runs without fault handling: with a sound island in place of the faulty one, and with none. */
export async function referenceLoss(seed: number): Promise<number> {
  const lossOf = async (fleet: Fleet) => (await simulate(fleet, { isUnguarded: true })).testLoss;
  return Math.max(await lossOf(fleetWith(seed, undefined)), await lossOf(soundFleet(seed)));
}

/** The run of a fleet with one faulty island. */
export async function faultyRun(seed: number, fault: Fault, reference: number) {
  const fleet = fleetWith(seed, fault);
  const outcome = await simulate(fleet);
  return {
    ...{ seed, fleet, outcome, ...risesOf(outcome) },
    gap: outcome.testLoss / reference - 1,
    isWarned: hasWarning(outcome),
    suspendsSound: outcome.suspended.some((name) => name.startsWith('sound')),
  };
}
