import type { Figure } from '../../common/figures.ts';
import type { Section } from '../../common/sections.ts';
import { type Outcome, runToTarget, SELECTION_METHODS } from './run.ts';
import { worldOf } from './world.ts';

/** Target accuracy on held-out images, smoothed over the last merges. */
const TARGET = 0.85;
/**
 * Weeks 4 and 1 of the traces. Our quorum and step count were tuned on weeks 2 and 3, with a different data partition.
 */
const SEEDS = [3, 4, 7, 8];

const DESCRIPTIONS = {
  random: 'ten random clients among those forecast to have energy',
  oort: 'Oort-style selection among the same clients',
  fedzero: 'FedZero-style selection: shortest round for ten clients, highest utility first, with fair participation',
  'fedzero-ours': 'FedZero-style selection with our outer optimizer',
  ours: 'all clients with solar power; merge when ten have finished, including partial work',
} as const satisfies Record<keyof typeof SELECTION_METHODS, string>;

/**
 * FedZero's scenario with real training: the time and energy that 100 clients on surplus solar power need to learn
 * digit classification.
 */
export const fedzero: Section = {
  id: 'fedzero',
  figures: async ({ data, short }) => {
    const seeds = short ? SEEDS.slice(0, 1) : SEEDS;
    const ids = Object.keys(SELECTION_METHODS) as (keyof typeof SELECTION_METHODS)[];
    const outcomes = new Map<string, readonly Outcome[]>();
    for (const id of ids) {
      const each: Outcome[] = [];
      for (const seed of seeds) each.push(await runToTarget(worldOf(data, seed), SELECTION_METHODS[id], TARGET));
      outcomes.set(id, each);
    }
    const mean = (id: string, of: (outcome: Outcome) => number): number =>
      outcomes.get(id)!.reduce((sum, outcome) => sum + of(outcome), 0) / seeds.length;
    const prefix = `energy.fedzero${data === undefined ? '' : '.data'}`;
    const plain = (id: string, value: number, unit: string, note: string): Figure => ({
      id: `${prefix}.${id}`,
      value,
      unit,
      target: null,
      met: null,
      note,
    });
    const hours = (id: string): number => mean(id, (outcome) => outcome.hours);
    const energy = (id: string): number => mean(id, (outcome) => outcome.kWh);
    const over = (id: string, of: (id: string) => number, metric: string): Figure => {
      const value = of('ours') / of(id);
      const note = `ours relative to ${id}: ${metric}`;
      return { id: `${prefix}.over-${id}.${metric}`, value, unit: '×', target: '≤ 1 ×', met: value <= 1, note };
    };
    return [
      ...ids.flatMap((id) => {
        const missed = outcomes.get(id)!.filter(({ reached }) => !reached).length;
        const late = missed === 0 ? '' : `; ${missed} of ${seeds.length} did not reach it within a week`;
        return [
          plain(`${id}.time`, hours(id), 'h', `to ${100 * TARGET} % accuracy: ${DESCRIPTIONS[id]}${late}`),
          plain(`${id}.energy`, energy(id), 'kWh', `${mean(id, ({ rounds }) => rounds).toFixed(0)} merges`),
        ];
      }),
      ...['random', 'oort', 'fedzero'].flatMap((id) => [over(id, hours, 'time'), over(id, energy, 'energy')]),
    ];
  },
};
