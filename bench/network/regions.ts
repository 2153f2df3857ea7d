import path from 'node:path';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { Results, runTrials } from '../quality/pool.ts';
import type { Trial, TrialResult } from '../quality/trial.ts';
import { auto } from '../quality/trials.ts';

const STEPS = 200;
const ISLANDS = 8;
/** Islands per relay, which gives two regions. */
const REGION = 4;
/** The default H with int4 updates, and four times that. */
const [SHORT, LONG] = [10, 40];

interface Variant {
  readonly id: string;
  readonly what: string;
  readonly trial: Omit<Trial, 'seed'>;
  /** Whether every island uses the slow inter-region link directly. */
  readonly isFlat: boolean;
}

const flat = (innerSteps: number): Variant => ({
  id: `flat-${innerSteps}`,
  what: `global merge every ${innerSteps} steps, every island over the slow link`,
  trial: auto('small', STEPS, ISLANDS, { innerSteps }),
  isFlat: true,
});
const regional = (merges: number): Variant => ({
  id: `region-${LONG / merges}-${LONG}`,
  what: `regional averaging every ${LONG / merges} steps, global merge every ${LONG}`,
  trial: auto('small', STEPS, ISLANDS, { innerSteps: LONG }, { regions: { islands: REGION, merges } }),
  isFlat: false,
});

const VARIANTS: readonly Variant[] = [flat(SHORT), flat(LONG), regional(2), regional(4), regional(8)];

/**
 * Two regions with fast internal links and a slow link between them. Compares the loss and traffic of frequent regional
 * averaging plus rare global merges with a flat star.
 */
export const regions: Section = {
  id: 'regions',
  figures: async ({ short }) => {
    const seeds = short ? [1] : [1, 2, 3];
    const results = new Results(path.resolve(import.meta.dirname, '../../runs/network/regions.jsonl'));
    const trials = VARIANTS.flatMap(({ trial }) => seeds.map((seed) => ({ ...trial, seed })));
    const pending = trials.filter((trial) => results.of(trial) === undefined);
    await runTrials(pending, (trial, outcome) => {
      if ('error' in outcome) throw new Error(outcome.error);
      results.keep(trial, outcome);
    });
    const mean = ({ trial }: Variant, of: (result: TrialResult) => number): number =>
      seeds.reduce((sum, seed) => sum + of(results.of({ ...trial, seed })!), 0) / seeds.length;
    const [first] = VARIANTS;
    const baselineLoss = mean(first!, ({ test }) => test);
    return VARIANTS.flatMap((variant): readonly Figure[] => {
      const crossings = variant.isFlat ? ISLANDS : ISLANDS / REGION;
      const loss = mean(variant, ({ test }) => test);
      const id = `planet.regions.${variant.id}`;
      const plain = { target: null, met: null, note: variant.what } as const;
      return [
        {
          ...plain,
          id: `${id}.loss`,
          value: 100 * (loss / baselineLoss - 1),
          unit: '%',
          note: `${loss.toFixed(3)} nats/token`,
        },
        {
          ...plain,
          id: `${id}.thin-link`,
          value: (crossings * mean(variant, ({ bytesPerIsland }) => bytesPerIsland)) / 1e6,
          unit: 'MB',
        },
      ];
    });
  },
};
