import path from 'node:path';
import { type OuterSettings, STRATEGIES } from '../../src/outer/settings.ts';
import { AVERAGINGS, OUTER_OPTIMIZERS } from '../../src/protocol/outer-names.ts';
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
  'one by one, 1 : 2 : 4 : 8 as fast': (rule) => asynchronous(rule, 'mixed'),
  'the same, each with its own novels': (rule) => asynchronous(rule, 'own-documents'),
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
    console.error(`There is no rule ${name}. --rule takes one of ${[...AVERAGINGS, ...OUTER_OPTIMIZERS].join(', ')}.`);
    return false;
  }
  const results = new Results(path.resolve(import.meta.dirname, '../../runs/quality/results.jsonl'));
  const compared = Object.entries(DISTURBED).flatMap(([what, trial]) => {
    const standing = trial({}).attack === undefined ? USUAL : AGAINST_LIES;
    return Object.entries(standing).map(([beside, other]) => ({ what, beside, own: trial(rule), usual: trial(other) }));
  });
  const seeded = compared.flatMap(({ own, usual }) =>
    [own, usual].flatMap((each) => SEEDS.map((seed) => ({ ...each, seed }))),
  );
  const trials = [...new Map(seeded.map((trial) => [JSON.stringify(trial), trial])).values()];
  const open = trials.filter((trial) => results.of(trial) === undefined);
  let done = 0;
  await runTrials(open, (trial, outcome) => {
    console.error(`${++done} of ${open.length} runs`);
    if ('error' in outcome) console.error(outcome.error);
    else results.keep(trial, outcome);
  });
  const lossOf = (trial: Omit<Trial, 'seed'>): number =>
    SEEDS.reduce((sum, seed) => sum + (results.of({ ...trial, seed })?.validation ?? Number.NaN), 0) / SEEDS.length;
  publish(
    'quality',
    startedAt,
    compared.map(({ what, beside, ...both }): Figure => {
      const [own, usual] = [lossOf(both.own), lossOf(both.usual)];
      return {
        id: `quality.${name}.${what.replaceAll(/[^a-z0-9]+/g, '-')}.over-${beside}`,
        value: 100 * (own / usual - 1),
        unit: '%',
        target: null,
        met: null,
        note: `${own.toFixed(3)} beside ${usual.toFixed(3)} nats/token of ${beside}: ${what}`,
      };
    }),
    json,
  );
  return true;
}

function ruleOf(name: string): Rule | undefined {
  const averaging = AVERAGINGS.find((each) => each === name);
  if (averaging !== undefined) return { averaging };
  const optimizer = OUTER_OPTIMIZERS.find((each) => each === name);
  return optimizer && { optimizer, ...ratesOf(optimizer) };
}

/** Those that a strategy of the papers has; otherwise the default's. */
function ratesOf(optimizer: OuterSettings['optimizer']): Partial<OuterSettings> {
  const shape = { islands: 4, steps: STEPS, inner: 'muon' } as const;
  const paper = Object.values(STRATEGIES)
    .map((strategy) => strategy(shape))
    .find((outer) => outer.optimizer === optimizer);
  if (paper === undefined || optimizer === 'nesterov') return {};
  const { rate, momentum, momentumPeriod } = paper;
  return { rate, momentum, momentumPeriod };
}
