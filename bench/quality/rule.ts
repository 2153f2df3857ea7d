import path from 'node:path';
import { AVERAGINGS } from '../../src/outer/average.ts';
import { OUTER_OPTIMIZERS } from '../../src/outer/outer-optimizer.ts';
import type { OuterSettings } from '../../src/outer/settings.ts';
import { STRATEGIES } from '../../src/outer/strategies.ts';
import { type Figure, publish } from '../common/figures.ts';
import { Results, runTrials } from './pool.ts';
import type { Trial } from './trial.ts';
import { auto, base } from './trials.ts';

const STEPS = 400;
const SEEDS = [1, 2] as const;
/** A grace period long enough that every island's update is awaited. */
const ROUND = { innerSteps: 20, graceS: 60 } as const;

type Rule = Partial<Pick<OuterSettings, 'averaging' | 'optimizer'>>;

/** Baselines: the plain mean, and under attack also the most robust rule (see section `attacks`). */
const BASELINES: Readonly<Record<string, Rule>> = { mean: {} };
const ROBUST_BASELINES: typeof BASELINES = { ...BASELINES, 'multi-krum': { averaging: 'multi-krum' } };

/** Scenarios in which a rule is tested. */
const SCENARIOS: Readonly<Record<string, (rule: Rule) => Omit<Trial, 'seed'>>> = {
  'nothing wrong': (rule) => auto('small', STEPS, 4, { ...ROUND, ...rule }),
  'a quarter of the updates lost': (rule) => auto('small', STEPS, 4, { ...ROUND, ...rule }, { lost: 0.25 }),
  'each with its own novels': (rule) => auto('small', STEPS, 4, { ...ROUND, ...rule }, { shards: 'own-documents' }),
  'one by one, 1 : 2 : 4 : 8 as fast': (rule) => asynchronous(rule, 'mixed'),
  'one by one, each with its own novels': (rule) => asynchronous(rule, 'own-documents'),
  'two of eight lie': (rule) => auto('small', STEPS, 8, { ...ROUND, normBound: 1e6, ...rule }, { attack: 'sign-flip' }),
};

export function asynchronous(rule: Rule, shards: Trial['shards']): Omit<Trial, 'seed'> {
  const outer = { ...STRATEGIES.async({ islands: 4, steps: STEPS, inner: 'muon' }), innerSteps: 20 };
  const step = { optimizer: 'nesterov', momentum: 0.3, rate: 0.9, momentumPeriod: 1 } as const;
  return base('small', STEPS, 4, { outer: { ...outer, ...step, ...rule }, speeds: [1, 2, 4, 8], shards });
}

/**
 * Compares an averaging rule or outer optimizer with the default under stragglers, lost updates, non-IID data and
 * Byzantine islands. Takes a few minutes.
 */
export async function compareRule(name: string, json: string | undefined): Promise<boolean> {
  const startedAt = new Date();
  const rule = ruleOf(name);
  if (rule === undefined) {
    console.error(
      `Unknown rule ${name}. --rule takes one of ${[...AVERAGINGS.names, ...OUTER_OPTIMIZERS.names].join(', ')}.`,
    );
    return false;
  }
  if (AVERAGINGS.names.includes(name) && OUTER_OPTIMIZERS.names.includes(name)) {
    console.error(`${name} names both an averaging rule and an outer optimizer. Rename one of them.`);
    return false;
  }
  const results = new Results(path.resolve(import.meta.dirname, '../../runs/quality/results.jsonl'));
  const compared = Object.entries(SCENARIOS).flatMap(([what, trial]) => {
    const others = trial({}).attack === undefined ? BASELINES : ROBUST_BASELINES;
    return Object.entries(others).map(([beside, other]) => ({ what, beside, own: trial(rule), usual: trial(other) }));
  });
  const seeded = (trial: Omit<Trial, 'seed'>): readonly Trial[] => SEEDS.map((seed) => ({ ...trial, seed }));
  // Never cache the tested rule's results: its code may have changed since the last run.
  const ownLosses = new Map<string, number>();
  const owns = new Map(compared.flatMap(({ own }) => seeded(own)).map((trial) => [JSON.stringify(trial), trial]));
  const baselineTrials = compared
    .flatMap(({ usual }) => seeded(usual))
    .filter((trial) => results.of(trial) === undefined);
  const pending = [...owns.values(), ...baselineTrials];
  let done = 0;
  let isComplete = true;
  await runTrials(pending, (trial, outcome) => {
    console.error(`${++done} of ${pending.length} runs`);
    if ('error' in outcome) {
      isComplete = false;
      console.error(outcome.error);
    } else if (baselineTrials.includes(trial)) results.keep(trial, outcome);
    else ownLosses.set(JSON.stringify(trial), outcome.validation);
  });
  const meanOf = (trial: Omit<Trial, 'seed'>, lossOf: (trial: Trial) => number | undefined): number =>
    seeded(trial).reduce((sum, each) => sum + (lossOf(each) ?? Number.NaN), 0) / SEEDS.length;
  publish(
    'quality',
    startedAt,
    compared.map(({ what, beside, ...both }): Figure => {
      const own = meanOf(both.own, (trial) => ownLosses.get(JSON.stringify(trial)));
      const usual = meanOf(both.usual, (trial) => results.of(trial)?.validation);
      return {
        id: `quality.${name}.${what.replaceAll(/[^a-z0-9]+/g, '-')}.over-${beside}`,
        value: Number((100 * (own / usual - 1)).toFixed(1)),
        unit: '%',
        target: null,
        met: null,
        note: `loss ${own.toFixed(3)} with ${name}, ${usual.toFixed(3)} with ${beside}`,
      };
    }),
    json,
  );
  console.error(
    `Negative values mean that ${name} is better. Losses are means of ${SEEDS.length} seeds, which differ by about 0.5 %.`,
  );
  return isComplete;
}

function ruleOf(name: string): Rule | undefined {
  if (AVERAGINGS.names.includes(name)) return { averaging: name };
  return OUTER_OPTIMIZERS.names.includes(name) ? { optimizer: name, ...ratesOf(name) } : undefined;
}

/** The settings of the strategy preset that uses this optimizer; otherwise the defaults. */
function ratesOf(optimizer: string): Partial<OuterSettings> {
  const shape = { islands: 4, steps: STEPS, inner: 'muon' } as const;
  const paper = Object.values(STRATEGIES)
    .map((strategy) => strategy(shape))
    .find((outer) => outer.optimizer === optimizer);
  if (paper === undefined || optimizer === 'nesterov') return {};
  const { rate, momentum, momentumPeriod } = paper;
  return { rate, momentum, momentumPeriod };
}
