import type { OuterSettings } from '../../src/outer/settings.ts';
import { STRATEGIES, type Strategy } from '../../src/outer/strategies.ts';
import { defaultRuleSections, gapRows } from './default-rule.ts';
import { asynchronous } from './rule.ts';
import { effect, type Row, type Section } from './section.ts';
import type { Attack, Trial } from './trial.ts';
import { auto, base, decoupled, four } from './trials.ts';

/** The benchmark's sections. Row names form figure ids and identify rows in quality.md, so they must stay stable. */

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
    {
      id: 'codecs',
      title: 'Codecs, 4 islands, upload and download',
      baseline: 'f32',
      seeds: [1],
      rows: codecRows(steps, ['f32', 'int4', 'top-1/16+int4', 'low-rank-8+int4']),
    },
    {
      id: 'lost',
      title: 'Lost updates',
      baseline: 'rounds, none lost',
      seeds: [1],
      rows: lostRows(steps, [0.3]),
    },
  ];
}

const codecRows = (steps: number, codecs: readonly OuterSettings['upCodec'][]): readonly Row[] =>
  codecs.map((codec) => ({ name: codec, trial: auto('small', steps, 4, { upCodec: codec, downCodec: codec }) }));

/** Synchronous rounds and decoupled merging use the same H; decoupled islands may run ten steps ahead of a merge. */
const APART = { innerSteps: 20 } as const;
const ahead = { ...APART, overlapSteps: 10, graceS: 0.5 } as const;

function lostRows(steps: number, shares: readonly number[]): readonly Row[] {
  const rounds = (lost: number) => auto('small', steps, 4, { ...APART, graceS: 5 }, { lost });
  const free = (lost: number, outer: Partial<OuterSettings> = {}) => ({
    ...decoupled('small', steps, 4, { ...ahead, ...outer }, { lost }),
    latencyS: 0.25,
  });
  return [
    { name: 'rounds, none lost', trial: rounds(0) },
    { name: 'decoupled, none lost', trial: free(0) },
    ...shares.flatMap((lost) => [
      { name: `rounds, ${100 * lost} % lost`, trial: rounds(lost) },
      { name: `decoupled, ${100 * lost} % lost`, trial: free(lost) },
      { name: `decoupled, ${100 * lost} % lost, carried over`, trial: free(lost, { carryOver: true }) },
    ]),
  ];
}

/** Effectively disables the norm bound, so that only the averaging rules are compared. */
const UNBOUNDED = 1e6;

function attackRows(): readonly Row[] {
  const row = (name: string, averaging: string, normBound: number, attack?: Attack): Row => {
    const trial = auto('small', 400, 8, { ...APART, averaging, normBound });
    return { name, trial: attack === undefined ? trial : { ...trial, attack } };
  };
  return [
    row('nobody lies, mean', 'mean', UNBOUNDED),
    ...(['sign-flip', 'scaling', 'noise'] as const).flatMap((attack) => [
      ...(['mean', 'median', 'trimmed-mean', 'multi-krum', 'geometric-median'] as const).map((averaging) =>
        row(`${attack}, ${averaging}`, averaging, UNBOUNDED, attack),
      ),
      row(`${attack}, mean of lengths bounded to 2 ×`, 'mean', 2, attack),
    ]),
  ];
}

function fullSections(): readonly Section[] {
  return [
    ...defaultRuleSections,
    effect(
      'inner-steps',
      'H: inner steps between two merges (4 islands)',
      [1, 2, 5, 10, 20, 50, 100, 200].map((innerSteps) => ({
        name: `H ${innerSteps}`,
        x: innerSteps,
        trial: four({ innerSteps }),
      })),
      { axis: { label: 'H, inner steps between two merges', logarithmic: true }, baseline: 'H 10' },
    ),
    effect(
      'codecs',
      'Codecs for upload and download, each with its default η and μ (4 islands, H 10)',
      codecRows(400, CODECS),
      { baseline: 'f32' },
    ),
    effect('lost', 'Lost updates (4 islands, 400 steps, H 20)', lostRows(400, [0.1, 0.3, 0.5]), {
      baseline: 'rounds, none lost',
    }),
    effect(
      'unequal',
      'Asynchronous islands with speeds 1 : 2 : 4 : 8 and non-IID data (400 steps, H 20, two seeds)',
      [
        { name: 'mean', trial: asynchronous({}, 'own-documents') },
        { name: 'heloco', trial: asynchronous({ averaging: 'heloco' }, 'own-documents') },
      ],
      { baseline: 'mean', seeds: [1, 2] },
    ),
    effect('attacks', 'Two of eight islands are Byzantine in every merge (400 steps, H 20, one seed)', attackRows(), {
      baseline: 'nobody lies, mean',
      seeds: [1],
    }),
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
    effect(
      'slow-link',
      'One slow uplink in four (H 10, one step per second, 72 kB per int4 update)',
      [
        { name: 'all int4', trial: four({}) },
        { name: 'all sign upwards', trial: four({ upCodec: 'sign' }) },
        ...([200, 100, 40, 20] as const).map((kbitPerS) => ({
          name: `one at ${kbitPerS} kbit/s`,
          trial: four({}, { slowUpBitsPerS: 1_000 * kbitPerS }),
        })),
        { name: 'three islands, int4', trial: auto('small', 400, 3) },
      ],
      { baseline: 'all int4', seeds: [1] },
    ),
  ];
}

const CODECS = [
  'f32',
  'bf16',
  'int8',
  'int4',
  'e3m0',
  'int2',
  'sign',
  'top-1/16+int4',
  'top-1/32+int4',
  'top-1/64+int4',
  'low-rank-16+int4',
  'low-rank-8+int4',
  'low-rank-4+int4',
] as const;
