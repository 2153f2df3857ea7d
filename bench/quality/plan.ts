import type { OuterSettings } from '../../src/exchange/outer/settings.ts';
import { STRATEGIES, type Strategy } from '../../src/exchange/outer/strategies.ts';
import { defaultRuleSections, gapRows } from './default-rule.ts';
import { effect, type Section } from './section.ts';
import type { Trial } from './trial.ts';
import { base } from './trials.ts';

/** The benchmark's sections. Row names form figure ids, so they must stay stable. */

const named = (strategy: Strategy, steps: number, outer: Partial<OuterSettings> = {}): Omit<Trial, 'seed'> =>
  base('small', steps, 4, {
    outer: { ...STRATEGIES[strategy]({ islands: 4, steps, inner: 'muon' }), ...outer },
    latencyS: outer.overlapSteps === undefined ? 0 : 1,
  });

export function sections(short: boolean): readonly Section[] {
  return short ? shortSections() : fullSections();
}

function shortSections(): readonly Section[] {
  const steps = 200;
  return [
    {
      id: 'default-200',
      title: 'The default rule: small model, 200 steps, one seed',
      seeds: [1],
      rows: gapRows(['small', steps], [4]),
    },
  ];
}

/** Islands that merge one at a time, at speeds of 1:2:4:8, each with its own novels. */
function asynchronous(averaging: string): Omit<Trial, 'seed'> {
  const preset = STRATEGIES.async({ islands: 4, steps: 400, inner: 'muon' });
  const step = { optimizer: 'nesterov', momentum: 0.3, rate: 0.9, momentumPeriod: 1 } as const;
  const outer = { ...preset, innerSteps: 20, ...step, averaging };
  return base('small', 400, 4, { outer, speeds: [1, 2, 4, 8], shards: 'own-documents' });
}

function fullSections(): readonly Section[] {
  return [
    ...defaultRuleSections,
    effect(
      'unequal',
      'Asynchronous islands with speeds 1 : 2 : 4 : 8 and non-IID data (400 steps, H 20, two seeds)',
      [
        { name: 'mean', trial: asynchronous('mean') },
        { name: 'heloco', trial: asynchronous('heloco') },
      ],
      { baseline: 'mean', seeds: [1, 2] },
    ),
    effect('strategies', 'Strategy presets (4 islands, 400 steps)', [
      ...(
        [
          'data-parallel',
          'fedavg',
          'fedavgm',
          'fedadam',
          'fedyogi',
          'fedprox',
          'diloco',
          'muloco',
          'sparseloco',
          'async',
        ] as const
      ).map((strategy) => ({ name: strategy, trial: named(strategy, 400) })),
      { name: 'streaming', trial: named('streaming', 400, { fragments: 3, overlapSteps: 2 }) },
      { name: 'decoupled', trial: named('decoupled', 400, { overlapSteps: 5 }) },
      { name: 'dilocox', trial: named('dilocox', 400, { overlapSteps: 10 }) },
    ]),
  ];
}
