/** `plan`, quotes, bids and the guide's table against the PyTorch engine's own planner and preflight. */
import { readFileSync } from 'node:fs';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { disagreements } from '../../bench/gpu-trace/agreement.ts';
import { CARDS_GIB, GRID, MODELS, MXFP4 } from '../../bench/gpu-trace/cases.ts';
import { type Case, Tracer } from '../../bench/gpu-trace/tracer.ts';
import { compactShapes } from '../../src/ml/models/tensor-shapes.ts';
import { IS_SOAK } from '../soak.ts';
import { CAN_TRACE } from './can-trace.ts';
import { forkedPython } from './python.ts';

/** Each length builds the model again. CI takes that of the guide's table, and the longest. */
const CASES = GRID.filter(({ context }) => IS_SOAK || context === 2_048 || context === 16_384);
const ALL_WEIGHTS = { lora: null };
const [QWEN3_8B, DPO] = [{ model: 'qwen3-8b', context: 2_048 }, { beta: 0.1 }];
const OTHER_RUNS: Readonly<Record<string, Case>> = {
  'too little RAM to offload': { ...QWEN3_8B, cardGiB: 12, context: 4_096, hostGB: 5 },
  DPO: { ...QWEN3_8B, cardGiB: 24, changes: { dpo: DPO } },
  RL: { ...QWEN3_8B, cardGiB: 24, changes: { rl: {} } },
  'int8 and dropout': {
    ...QWEN3_8B,
    cardGiB: 8,
    changes: { model: { quantization: 'int8' }, inner: { dropout: 0.1 } },
  },
  'all weights': { model: 'qwen3-0.6b', cardGiB: 8, context: 2_048, changes: { model: ALL_WEIGHTS } },
  'sharded Muon': {
    ...QWEN3_8B,
    cardGiB: 80,
    gpus: 4,
    hostGB: 512,
    changes: { model: ALL_WEIGHTS, inner: { optimizer: 'muon' } },
  },
  'sharded DPO on experts': {
    model: 'qwen3-30b-a3b',
    context: 2_048,
    cardGiB: 80,
    gpus: 8,
    hostGB: 1_024,
    changes: { model: ALL_WEIGHTS, dpo: DPO },
  },
};

describe.skipIf(!CAN_TRACE)('the engine, `plan` and the market', { timeout: 600_000 }, () => {
  let tracer: Tracer;
  beforeAll(() => {
    tracer = new Tracer(forkedPython());
  });
  afterAll(() => tracer.close());
  const planOf = (which: Case) => tracer.trace({ ...which, planOnly: true });

  it.each(Object.entries(OTHER_RUNS))('agree on %s', async (_, which) => {
    expect(disagreements(which, await planOf(which))).toEqual([]);
  });

  // The tracer keeps the last few models that it has built, so the tests of one model follow each other.
  for (const model of Object.keys(MODELS)) {
    it(`agree on ${model} for every card, at several lengths`, async () => {
      for (const which of CASES.filter((each) => each.model === model))
        expect(disagreements(which, await planOf(which)), JSON.stringify(which)).toEqual([]);
    });

    it(`agree with the guide's row for ${model}`, async () => {
      const changes = model === 'gpt-oss-20b' ? MXFP4 : {};
      const cells: string[] = [];
      for (const cardGiB of CARDS_GIB) {
        const { job, streamedLayers, bits } = await planOf({ model, cardGiB, context: 2_048, changes });
        const { config, tensors } = job.model;
        expect(MODELS[model]).toEqual({ config, tensors: tensors && compactShapes(Object.entries(tensors)) });
        const format = { 16: changes === MXFP4 ? 'MXFP4' : 'bfloat16', 8: 'int8', 4: 'NF4' }[bits]!;
        cells.push(streamedLayers > 0 ? 'streamed' : format);
      }
      expect(readFileSync('docs/guides/gpus.md', 'utf8')).toContain(`| ${[model, ...cells].join(' | ')} |`);
    });
  }
});
