/** The real learner on a fake GPU. The reference is the memory of the tensors that PyTorch allocates there. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { disagreements } from '../../bench/gpu-trace/agreement.ts';
import { MXFP4 } from '../../bench/gpu-trace/cases.ts';
import { fits, type Trace, Tracer, tracedBytes } from '../../bench/gpu-trace/tracer.ts';
import { CAN_TRACE } from './can-trace.ts';
import { PYTHON } from './python.ts';

function expectPlanned(trace: Trace): void {
  expect(fits(trace)).toBe(true);
  expect(trace.plannedBytes / tracedBytes(trace)).toBeGreaterThanOrEqual(1);
  expect(trace.plannedBytes / tracedBytes(trace)).toBeLessThanOrEqual(1.2);
}

describe.skipIf(!CAN_TRACE)('on a traced GPU', { timeout: 600_000 }, () => {
  let tracer: Tracer;
  beforeAll(() => {
    tracer = new Tracer(PYTHON!);
  });
  afterAll(() => tracer.close());

  it('Qwen3-8B fits an 8 GB card as quoted', async () => {
    const which = { model: 'qwen3-8b', cardGiB: 8, context: 2_048 };
    const trace = await tracer.trace(which);
    expectPlanned(trace);
    expect(trace).toMatchObject({ bits: 4, streamedLayers: 0 });
    expect(disagreements(which, trace)).toEqual([]);
  });

  it('a base that is larger than the card is streamed, and short traces predict the whole one', async () => {
    const which = { model: 'qwen3-32b', cardGiB: 5.5, context: 2_048, layers: 7 };
    const [short, whole] = [await tracer.trace(which), await tracer.trace({ ...which, whole: true })];
    expectPlanned(whole);
    expect(whole.streamedLayers).toBeGreaterThan(0);
    expect(short.peakBytes / whole.peakBytes).toBeCloseTo(1, 2);
  });

  it('the learner quantizes its base when another program takes memory', async () => {
    const trace = await tracer.trace({
      model: 'qwen3-8b',
      cardGiB: 8,
      context: 512,
      layers: 2,
      whole: true,
      takenGiB: 4,
    });
    expect(fits(trace)).toBe(true);
    // The host waits once per step.
    expect(trace).toMatchObject({ bits: 8, syncs: 1 });
  });

  it('gpt-oss in MXFP4 keeps no attention scores, and reads its routing once per pass', async () => {
    const trace = await tracer.trace({
      model: 'gpt-oss-20b',
      cardGiB: 5.5,
      context: 2_048,
      layers: 1,
      whole: true,
      changes: MXFP4,
    });
    expectPlanned(trace);
    expect(trace.syncs).toBeLessThanOrEqual(4);
  });

  it('Gemma 3 4B fits a 12 GB card at 16,384 tokens, with its checkpoints offloaded', async () => {
    const trace = await tracer.trace({ model: 'gemma-3-4b', cardGiB: 12, context: 16_384 });
    expectPlanned(trace);
    expect(trace.plan).toContain('offloading');
  });

  it('a wide MLP at 16,384 tokens stays within its plan', async () => {
    expectPlanned(await tracer.trace({ model: 'qwen3-32b', cardGiB: 16, context: 16_384 }));
  });

  it('preflight refuses a length that no plan fits', async () => {
    const { refusal } = await tracer.trace({ model: 'llama-3.3-70b', cardGiB: 8, context: 16_384 });
    expect(refusal).toMatch(/needs at least \d+\.\d GB/);
    expect(refusal).not.toMatch(/lora|nf4/);
  });
});
