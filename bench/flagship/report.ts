import type { Figure } from '../common/figures.ts';
import { PRINTED } from '../common/printed-phrases.ts';
import type { Outcome } from './islands.ts';
import { CHANGING_ISLANDS, TURNS } from './scenarios.ts';

const MAX_ENERGY_RATIO = 1.15;
const MAX_LOSS_GAP_PERCENT = 0.5;

const figure = (id: string, value: number, unit: string, note: string): Figure => ({
  id: `flagship.${id}`,
  ...{ value, unit, target: null, met: null, note },
});

/** A merge also lists the islands that had not finished a step. */
const contributorsOf = (merge: Outcome['merges'][number]): string[] =>
  Object.keys(merge).filter((island) => merge[island]! > 0);

const islandsOf = ({ merges }: Outcome): number => new Set(merges.flatMap(contributorsOf)).size;

/** @param isJudged false for the short form, in which starting the islands takes longer than training */
export function handOverFigures(alone: Outcome, passed: Outcome, isJudged: boolean): readonly Figure[] {
  if (islandsOf(passed) !== TURNS) throw new Error(`${islandsOf(passed)} islands had steps merged, not ${TURNS}`);
  const atMost = (max: number, measured: Figure): Figure =>
    isJudged ? { ...measured, target: `≤ ${max}`, met: measured.value <= max } : measured;
  const repeated = `the kill repeats ${(100 * (passed.tokens / alone.tokens - 1)).toFixed(0)} % of ${alone.tokens} tokens`;
  const cpu = `${passed.cpuS.toFixed(0)} s and ${alone.cpuS.toFixed(0)} s for ${alone.steps} steps, with the host; ${repeated}`;
  const losses = `${passed.loss.toFixed(5)} and ${alone.loss.toFixed(5)} nats/token; one seed`;
  const notices = passed.notices.filter((sentence) => sentence.includes(PRINTED.lostOptimizerState.phrase));
  return [
    atMost(MAX_ENERGY_RATIO, figure('energy-ratio', passed.cpuS / alone.cpuS, '×', cpu)),
    atMost(
      MAX_LOSS_GAP_PERCENT,
      figure('handover-loss-gap', 100 * (passed.loss / alone.loss - 1), '%', [losses, ...notices].join('; ')),
    ),
  ];
}

const lossText = ({ loss, bestStep }: Outcome): string =>
  `${loss.toFixed(4)}${bestStep === undefined ? '' : ` at step ${bestStep}`}`;

/** @param pairs for each seed, the run on one island and that on changing islands */
export function changingFigure(id: string, pairs: readonly (readonly [Outcome, Outcome])[]): Figure {
  for (const [, changing] of pairs)
    if (islandsOf(changing) !== CHANGING_ISLANDS)
      throw new Error(`${islandsOf(changing)} islands had steps merged, not ${CHANGING_ISLANDS}`);
  const sumOf = (side: 0 | 1): number => pairs.reduce((sum, pair) => sum + pair[side].loss, 0);
  const seeds = pairs.map(([alone, changing]) => {
    const sizes = changing.merges.map((merge) => contributorsOf(merge).length).join('');
    return `${lossText(changing)} against ${lossText(alone)}, islands by merge ${sizes}`;
  });
  const note = `validation loss after ${pairs[0]![0].steps} steps; ${seeds.join('; ')}`;
  return figure(`${id}.loss-gap`, 100 * (sumOf(1) / sumOf(0) - 1), '%', note);
}
