import { describe, expect, it } from 'vitest';
import { floatsOf, floatTensor, scalarTensor } from '../../../src/ml/engine/session.ts';
import type { ParameterSpec } from '../../../src/ml/tensor/parameters.ts';
import { updateAdamw, updateSgd } from '../../../src/ml/training/adamw.ts';
import {
  decayOf,
  type InnerOptimizer,
  type Rule,
  updateGraph,
  updateScalars,
} from '../../../src/ml/training/optimizer.ts';
import { scheduleFactor } from '../../../src/ml/training/schedule.ts';
import { formula, models, reference, relativeError, runOnce, unpackFloats } from '../models/reference.ts';

const adam = { betas: [0.9, 0.95], epsilon: 1e-8, weightDecay: 0.1 } as const;
const muon: InnerOptimizer = { kind: 'muon', rate: 0.02, momentum: 0.95, adamRate: 0.01, ...adam };
const matrix = (shape: readonly number[], more: Partial<ParameterSpec> = {}): ParameterSpec => ({
  name: 'w',
  shape,
  initial: 'zeros',
  role: 'matrix',
  ...more,
});
/** Runs one update at the peak learning rate. */
async function update(
  optimizer: InnerOptimizer,
  rule: Rule,
  shape: readonly number[],
  spec: ParameterSpec,
  arrays: Readonly<Record<string, Float32Array>>,
  age = 1,
) {
  const scalars = updateScalars(optimizer, rule, decayOf(optimizer, spec), 1, 1, age);
  const results = await runOnce(updateGraph(optimizer, rule, shape, spec), {
    ...Object.fromEntries(Object.entries(arrays).map(([name, data]) => [name, floatTensor(data, shape)])),
    ...Object.fromEntries(Object.entries(scalars).map(([name, x]) => [name, scalarTensor(x)])),
  });
  return Object.fromEntries(Object.entries(results).map(([name, tensor]) => [name, floatsOf(tensor)]));
}

describe('Muon', () => {
  it('matches PyTorch on a wide and a tall matrix', async () => {
    for (const { shape, weight, momentum } of reference.muon) {
      const arrays = { parameter: formula(60, 1), momentum: formula(60, 2), gradient: formula(60, 3) };
      const next = await update(muon, 'muon', [1, ...shape], matrix(shape), arrays);
      expect(relativeError(next['next:momentum']!, unpackFloats(momentum))).toBeLessThan(1e-6);
      expect(relativeError(next['next:parameter']!, unpackFloats(weight))).toBeLessThan(1e-4);
    }
  });

  it.each([6, 20])('maps the singular values of a 6 × %i matrix as the quintic iteration does', async (columns) => {
    // The singular values of a diagonal matrix are its entries. The coefficients are those of Jordan et al.
    const values = [3, -2, 1, 0.5, 0.1, 0];
    const quintic = (x: number): number => 3.4445 * x - 4.775 * x ** 3 + 2.0315 * x ** 5;
    const [gradient, expected, zeros] = [0, 0, 0].map(() => new Float32Array(6 * columns));
    for (const [i, value] of values.entries()) {
      gradient![i * columns + i] = value;
      expected![i * columns + i] = -0.5 * quintic(quintic(quintic(value / Math.hypot(...values))));
    }
    const plain: InnerOptimizer = { ...muon, rate: 0.5, momentum: 0, weightDecay: 0 };
    const arrays = { parameter: zeros!, momentum: zeros!, gradient: gradient! };
    const next = await update(plain, 'muon', [1, 6, columns], matrix([6, columns], { layout: 'out-in' }), arrays);
    expect(relativeError(next['next:parameter']!, expected!)).toBeLessThan(1e-5);
  });

  it('gives the same step for batched and single matrices', async () => {
    const parts = [3, 5].map((k) => ({
      parameter: formula(60, 1),
      momentum: formula(60, 2),
      gradient: formula(60, k),
    }));
    const alone = await Promise.all(parts.map((part) => update(muon, 'muon', [1, 6, 10], matrix([6, 10]), part)));
    const stacked = Object.fromEntries(
      ['parameter', 'momentum', 'gradient'].map((kind) => [
        kind,
        Float32Array.from(parts.flatMap((part) => [...part[kind as keyof typeof part]])),
      ]),
    );
    const together = await update(muon, 'muon', [2, 6, 10], matrix([6, 10]), stacked);
    const expected = Float32Array.from(alone.flatMap((next) => [...next['next:parameter']!]));
    expect(relativeError(together['next:parameter']!, expected)).toBeLessThan(1e-5);
  });

  it('orthogonalizes q, k and v separately', async () => {
    const gradient = Float32Array.from({ length: 48 }, (_, i) => Math.sin(i * i));
    const zeros = new Float32Array(48);
    const plain: InnerOptimizer = { ...muon, rate: 1, momentum: 0, weightDecay: 0 };
    const spec = matrix([4, 12], { columnBlocks: 3 });
    const next = await update(plain, 'muon', [1, 4, 12], spec, { parameter: zeros, momentum: zeros, gradient });
    // A nearly orthogonal 4 × 4 block has a squared norm near 4. Orthogonalized as one matrix, all three would total 4.
    for (const block of [0, 1, 2]) {
      const inBlock = (i: number): boolean => Math.floor((i % 12) / 4) === block;
      const squared = next['next:parameter']!.reduce((sum, v, i) => (inBlock(i) ? sum + v * v : sum), 0);
      expect(squared).toBeGreaterThan(2);
      expect(squared).toBeLessThan(6);
    }
  });

  it('scales by √(out / in) in either layout', async () => {
    const gradient = formula(60, 3);
    const zeros = new Float32Array(60);
    const plain: InnerOptimizer = { ...muon, rate: 1, momentum: 0, weightDecay: 0 };
    const norm = async (layout: 'in-out' | 'out-in'): Promise<number> => {
      const arrays = { parameter: zeros, momentum: zeros, gradient };
      const next = await update(plain, 'muon', [1, 6, 10], matrix([6, 10], { layout }), arrays);
      return Math.hypot(...next['next:parameter']!);
    };
    expect((await norm('in-out')) / (await norm('out-in'))).toBeCloseTo(Math.sqrt(10 / 6), 4);
  });
});

describe('fused AdamW', () => {
  const adamw: InnerOptimizer = { kind: 'adamw', rate: 1e-3, ...adam };
  const scalars = updateScalars(adamw, 'adamw', 0.1, 0.5, 0.7, 3);

  it('is bit-identical to the graph for any length', async () => {
    for (const length of [1, 4095, 4096, 12_291]) {
      const wave = (k: number, scale: number) =>
        Float32Array.from({ length }, (_, i) => (i % 11 === k ? 0 : scale * Math.sin(i * 12.9898 * k)));
      const arrays = {
        parameter: wave(1, 1),
        gradient: wave(2, 1e-3),
        mean: wave(3, 1e-3),
        square: wave(4, 1e-3).map((x) => x * x),
      };
      const tensors = Object.entries(arrays).map(([name, data]) => [name, floatTensor(data.slice(), [length])]);
      const results = await runOnce(updateGraph(adamw, 'adamw', [length], matrix([length])), {
        ...Object.fromEntries(tensors),
        ...Object.fromEntries(Object.entries(scalars).map(([name, x]) => [name, scalarTensor(x)])),
      });
      updateAdamw(arrays, adam.betas, scalars);
      for (const kind of ['parameter', 'mean', 'square'] as const)
        expect(arrays[kind]).toEqual(floatsOf(results[`next:${kind}`]!));
    }
  });

  it('flushes decaying moments to zero instead of denormals', () => {
    const one = () => Float32Array.of(1e-37);
    const arrays = { parameter: Float32Array.of(1), gradient: new Float32Array(1), mean: one(), square: one() };
    for (let i = 0; i < 60; i++) updateAdamw(arrays, adam.betas, scalars);
    expect([arrays.mean[0], arrays.square[0]]).toEqual([0, 0]);
  });
});

describe('SGD', () => {
  it.each([
    ['plain', { momentum: 0, nesterov: true }],
    ['with momentum', { momentum: 0.9, nesterov: false }],
    ['with Nesterov momentum and a proximal term', { momentum: 0.9, nesterov: true, proximal: 0.1 }],
    ['with a correction', { momentum: 0, nesterov: true, corrected: true }],
  ])('is bit-identical when fused: %s', async (_, settings) => {
    const sgd: InnerOptimizer = { kind: 'sgd', rate: 0.1, weightDecay: 0.1, ...settings };
    const scalars = updateScalars(sgd, 'sgd', 0.1, 0.5, 0.7, 3);
    const length = 4_099;
    const wave = (k: number, scale: number) =>
      Float32Array.from({ length }, (_, i) => (i % 11 === k ? 0 : scale * Math.sin(i * 12.9898 * k)));
    const arrays = {
      parameter: wave(1, 1),
      gradient: wave(2, 1e-3),
      momentum: wave(3, 1e-3),
      ...('proximal' in settings ? { anchor: wave(4, 1) } : {}),
      ...('corrected' in settings ? { correction: wave(5, 1e-3) } : {}),
    };
    const tensors = Object.entries(arrays).map(([name, data]) => [name, floatTensor(data.slice(), [length])]);
    const results = await runOnce(updateGraph(sgd, 'sgd', [length], matrix([length])), {
      ...Object.fromEntries(tensors),
      ...Object.fromEntries(Object.entries(scalars).map(([name, x]) => [name, scalarTensor(x)])),
    });
    updateSgd(arrays, sgd, scalars);
    for (const kind of settings.momentum === 0 ? (['parameter'] as const) : (['parameter', 'momentum'] as const))
      expect(arrays[kind]).toEqual(floatsOf(results[`next:${kind}`]!));
  });

  it('matches torch.optim.SGD with Nesterov momentum, with decoupled weight decay', async () => {
    const { rate, momentum, weightDecay, parameters } = models.sgd;
    const sgd: InnerOptimizer = { kind: 'sgd', rate, momentum, nesterov: true, weightDecay };
    const wave = (factor: number, k: number) =>
      Float32Array.from({ length: 12 }, (_, i) => 0.2 * (((factor * i + k) % 2) - 1));
    let state: Record<'parameter' | 'momentum', Float32Array> = {
      parameter: wave(0.7, 0),
      momentum: new Float32Array(12),
    };
    for (let k = 0; k < 3; k++) {
      const next = await update(sgd, 'sgd', [12], matrix([12]), { ...state, gradient: wave(0.3, k) });
      state = { parameter: next['next:parameter']!, momentum: next['next:momentum']! };
    }
    expect(relativeError(state.parameter, unpackFloats(parameters))).toBeLessThan(1e-5);
  });
});

describe('weight decay', () => {
  it('exempts biases and norms, or is set per role', () => {
    const spec = (role: ParameterSpec['role']) => matrix([2, 2], { role });
    expect(['matrix', 'embedding', 'kernel', 'vector'].map((r) => decayOf(muon, spec(r as 'matrix')))).toEqual([
      0.1, 0.1, 0.1, 0,
    ]);
    const groups: InnerOptimizer = { ...muon, weightDecay: { matrix: 0.2, vector: 0.3 } };
    expect(['matrix', 'embedding', 'vector'].map((r) => decayOf(groups, spec(r as 'matrix')))).toEqual([0.2, 0, 0.3]);
  });
});

describe('schedule', () => {
  const at = (schedule: Parameters<typeof scheduleFactor>[0], ...steps: readonly number[]): readonly number[] =>
    steps.map((step) => Number(scheduleFactor(schedule, step).toFixed(4)));

  it('warms up linearly, then follows a cosine to the final rate', () => {
    const schedule = { warmUpSteps: 10, totalSteps: 110, finalShare: 0.1 };
    expect(at(schedule, 1, 5, 10, 60, 110, 500)).toEqual([0.1, 0.5, 1, 0.55, 0.1, 0.1]);
  });

  it('constant: stays at the peak after the warm-up', () => {
    const schedule = { shape: 'constant', warmUpSteps: 10, totalSteps: 110, finalShare: 0.1 } as const;
    expect(at(schedule, 5, 11, 110, 500)).toEqual([0.5, 1, 1, 1]);
  });

  it('inverse-time: holds, then decays as 1 / step', () => {
    const schedule = { shape: 'inverse-time', warmUpSteps: 10, totalSteps: 1e9, finalShare: 0.05 } as const;
    expect(at(schedule, 5, 150, 300, 1_500, 150_000)).toEqual([0.5, 1, 0.5, 0.1, 0.001]);
  });

  it('wsd: holds, then decays linearly at the end', () => {
    const schedule = { shape: 'wsd', warmUpSteps: 10, totalSteps: 100, finalShare: 0, decayShare: 0.2 } as const;
    expect(at(schedule, 5, 50, 80, 90, 100, 200)).toEqual([0.5, 1, 1, 0.5, 0, 0]);
  });
});
