import path from 'node:path';
import { AVERAGINGS } from '../../src/outer/average.ts';
import { OUTER_OPTIMIZERS } from '../../src/outer/outer-optimizer.ts';
import type { OuterSettings } from '../../src/outer/settings.ts';
import { STRATEGIES } from '../../src/outer/strategies.ts';
import { type Figure, publish } from '../figures.ts';
import { Results, runTrials } from './pool.ts';
import type { Trial } from './trial.ts';
import { auto, base } from './trials.ts';

const STEPS = 400;
const SEEDS = [1, 2] as const;
/** Rounds that everybody can be late in. */
const ROUND = { innerSteps: 20, graceS: 60 } as const;

type Rule = Partial<Pick<OuterSettings, 'averaging' | 'optimizer'>>;

/** What stands: the plain mean, and where islands lie also the rule that holds best (section `attacks`). */
const USUAL: Readonly<Record<string, Rule>> = { mean: {} };
const AGAINST_LIES: typeof USUAL = { ...USUAL, 'multi-krum': { averaging: 'multi-krum' } };

/** How a run can be disturbed; the rule has to hold in all of them. */
const DISTURBED: Readonly<Record<string, (rule: Rule) => Omit<Trial, 'seed'>>> = {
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

/** A rule of averaging or an outer optimizer beside the one that runs have by default, wherever islands are late, lost, unlike each other or lying. Some minutes. */
export async function compareRule(name: string, json: string | undefined): Promise<boolean> {
  const startedAt = new Date();
  const rule = ruleOf(name);
  if (rule === undefined) {
    console.error(
      `There is no rule ${name}. --rule takes one of ${[...AVERAGINGS.names, ...OUTER_OPTIMIZERS.names].join(', ')}.`,
    );
    return false;
  }
  if (AVERAGINGS.names.includes(name) && OUTER_OPTIMIZERS.names.includes(name)) {
    console.error(`${name} is the name of a rule of averaging and of an outer optimizer. Give one of them another.`);
    return false;
  }
  const results = new Results(path.resolve(import.meta.dirname, '../../runs/quality/results.jsonl'));
  const compared = Object.entries(DISTURBED).flatMap(([what, trial]) => {
    const others = trial({}).attack === undefined ? USUAL : AGAINST_LIES;
    return Object.entries(others).map(([beside, other]) => ({ what, beside, own: trial(rule), usual: trial(other) }));
  });
  const seeded = (trial: Omit<Trial, 'seed'>): readonly Trial[] => SEEDS.map((seed) => ({ ...trial, seed }));
  // The rule that is asked about may have been rewritten since the last time: its results are never kept.
  const ownLosses = new Map<string, number>();
  const owns = new Map(compared.flatMap(({ own }) => seeded(own)).map((trial) => [JSON.stringify(trial), trial]));
  const standing = compared.flatMap(({ usual }) => seeded(usual)).filter((trial) => results.of(trial) === undefined);
  const open = [...owns.values(), ...standing];
  let done = 0;
  let isWhole = true;
  await runTrials(open, (trial, outcome) => {
    console.error(`${++done} of ${open.length} runs`);
    if ('error' in outcome) {
      isWhole = false;
      console.error(outcome.error);
    } else if (standing.includes(trial)) results.keep(trial, outcome);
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
    `Below zero ${name} is better. Losses are means of ${SEEDS.length} seeds, which differ by about 0.5 %.`,
  );
  return isWhole;
}

function ruleOf(name: string): Rule | undefined {
  if (AVERAGINGS.names.includes(name)) return { averaging: name };
  return OUTER_OPTIMIZERS.names.includes(name) ? { optimizer: name, ...ratesOf(name) } : undefined;
}

/** Those that a strategy of the papers has; otherwise the default's. */
function ratesOf(optimizer: string): Partial<OuterSettings> {
  const shape = { islands: 4, steps: STEPS, inner: 'muon' } as const;
  const paper = Object.values(STRATEGIES)
    .map((strategy) => strategy(shape))
    .find((outer) => outer.optimizer === optimizer);
  if (paper === undefined || optimizer === 'nesterov') return {};
  const { rate, momentum, momentumPeriod } = paper;
  return { rate, momentum, momentumPeriod };
}
