/** The models, rows, honest islands and shortcuts that the benchmark compares. */
import path from 'node:path';
import type { Numerics } from '../../src/ml/training/step-record.ts';
import type { Deviation, Row, Study } from './gradients.ts';
import { type Arithmetic, CACHE } from './workbench.ts';

const times = (count: number, row: Row): Row[] => Array.from({ length: count }, () => row);

/** The tolerances were chosen on this study. */
export const CALIBRATION: Study = {
  ...{ id: 'calibration', base: 'HuggingFaceTB/SmolLM2-135M-Instruct', text: 'austen/persuasion.txt' },
  ...{ layers: 30, context: 256 },
  rows: [
    ...times(6, { tokens: 32, targets: 32 }),
    ...times(3, { tokens: 32, targets: 1 }),
    ...times(2, { tokens: 32, targets: 1, repeats: true }),
    { tokens: 32, targets: 8, repeats: true },
    ...times(5, { tokens: 256, targets: 256 }),
  ],
};

export const LONG_ROW = CALIBRATION.rows.findIndex(({ tokens }) => tokens === CALIBRATION.context);

/** The reported figures come from this one. */
export const TEST: Study = {
  ...{ id: 'test', base: 'distilbert/distilgpt2', text: 'moby-dick/moby-dick.txt', layers: 6, context: 20 },
  rows: Array.from({ length: 200 }, (_, i) =>
    i % 10 === 9
      ? { tokens: 20, targets: 1 + (i % 4), repeats: true }
      : { tokens: 20, targets: [20, 5, 20, 1][i % 4]! },
  ),
};

const longRows = (count: number): Row[] =>
  Array.from({ length: count }, (_, i) => {
    const tokens = [256, 512, 256, 256, 1_024][i % 5]!;
    return { tokens, targets: i % 4 === 3 ? tokens / 4 : tokens };
  });

/** The studies of honest pay. `tiny_moe.py` writes the second base. */
export const LONG_ROWS: Study = { ...CALIBRATION, id: 'long-rows', context: 1_024, rows: longRows(20) };
export const TINY_MOE: Study = {
  ...{ id: 'tiny-moe', base: path.join(CACHE, 'tiny-moe-base'), text: TEST.text, layers: 8, context: 1_024 },
  ...{ rows: [...longRows(30), ...times(15, { tokens: 100, targets: 50 })], hasExperts: true },
};
/** Measured by `trained_moe.py`. It routes each token to 8 of 32 experts. */
export const TRAINED_MOE = { base: 'ibm-granite/granite-3.1-1b-a400m-instruct', rows: 5 } as const;

export interface HonestIsland extends Arithmetic, Deviation {
  readonly id: string;
  /** The host recomputes a quantized base in the island's engine, and another small one in the embedded engine. */
  readonly verifier: Numerics['engine'];
  /** How many of each study's rows it computes. */
  readonly rows: { readonly calibration: number; readonly test: number };
}

const MATH = { BENCH_ATTENTION: 'math' };
const pyTorch = (precision: Numerics['precision'], base: Numerics['base']) =>
  ({ engine: 'pytorch', precision, base, verifier: base === 'none' ? 'embedded' : 'pytorch' }) as const;
const embedded = (base: Numerics['base']) =>
  ({ engine: 'embedded', precision: 'float32', base, verifier: 'embedded' }) as const;
const rows = (calibration: number, test: number) => ({ rows: { calibration, test } });

/** None has the engine, precision, attention and threads of its verifier, unless its weights are nudged. */
export const HONEST: readonly HonestIsland[] = [
  { id: 'pytorch-bfloat16', ...pyTorch('bfloat16', 'none'), ...rows(17, 200) },
  { id: 'pytorch-float32', ...pyTorch('float32', 'none'), ...rows(13, 200) },
  { id: 'embedded-int8', ...embedded('int8'), isNudged: true, ...rows(13, 200) },
  { id: 'pytorch-bfloat16-nf4', ...pyTorch('bfloat16', 'nf4'), ...rows(12, 40) },
  { id: 'pytorch-float32-nf4-math', ...pyTorch('float32', 'nf4'), env: MATH, ...rows(0, 40) },
  { id: 'pytorch-bfloat16-int8-math', ...pyTorch('bfloat16', 'int8'), env: MATH, ...rows(6, 60) },
  { id: 'pytorch-float32-int8-math', ...pyTorch('float32', 'int8'), env: MATH, ...rows(0, 60) },
  { id: 'pytorch-float32-int8-threads', ...pyTorch('float32', 'int8'), threads: 2, ...rows(3, 0) },
  { id: 'embedded-int8-threads', ...embedded('int8'), threads: 2, ...rows(3, 0) },
  { id: 'embedded-float32', ...embedded('none'), isNudged: true, ...rows(0, 200) },
  { id: 'pytorch-float16', ...pyTorch('float16', 'none'), ...rows(0, 5) },
];
