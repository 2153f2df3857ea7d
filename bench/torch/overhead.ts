import { type Figure, median } from '../common/figures.ts';
import { hosted, program, pythonIsland, ranksOf } from './hosted.ts';

/** Output of python/bench/overhead.py. */
interface Overhead {
  /** Fraction of time spent in the island's hooks, excluding merges. */
  readonly betweenShare: number;
  /** Time that training was blocked at each merge. */
  readonly mergesS: readonly number[];
  readonly insidePerS: number;
  readonly alonePerS: number;
}

const MAX_SHARE = 0.01;

/**
 * Overhead that the island adds to a user's training loop: one process and two FSDP2 ranks, with frequent and rare
 * merges.
 */
export async function overhead(python: string, short: boolean): Promise<readonly Figure[]> {
  const figures: Figure[] = [];
  for (const ranks of [1, 2]) {
    for (const innerSteps of [20, 100]) {
      console.error(`overhead: ${ranks} rank(s), a merge every ${innerSteps} steps …`);
      const steps = innerSteps === 100 ? (short ? 100 : 200) : short ? 40 : 120;
      const run = { model: { architecture: 'external' }, islands: 1, outer: { innerSteps }, stop: { steps } };
      const { said } = await hosted(run, async (invitation, folder) => [
        pythonIsland(python, [...ranksOf(ranks), program('overhead')], { invitation, folder }),
      ]);
      const found = JSON.parse(said[0]!) as Overhead;
      const id = `torch.overhead.${ranks}-rank${ranks === 1 ? '' : 's'}.h${innerSteps}`;
      figures.push(
        {
          id: `${id}.between-merges`,
          value: 100 * found.betweenShare,
          unit: '% of the time',
          target: `≤ ${100 * MAX_SHARE} %`,
          met: found.betweenShare <= MAX_SHARE,
          note: `in the hooks of the island; ${steps} steps`,
        },
        {
          id: `${id}.merge`,
          value: median(found.mergesS),
          unit: 's',
          target: null,
          met: null,
          note: `training blocked per merge, median of ${found.mergesS.length} merges`,
        },
        {
          id: `${id}.speed`,
          value: found.insidePerS / found.alonePerS,
          unit: '×',
          target: null,
          met: null,
          note: `between merges ${found.insidePerS.toFixed(1)} steps/s vs. ${found.alonePerS.toFixed(1)} without a run, medians of alternating runs`,
        },
      );
    }
  }
  return figures;
}
