import { describe, expect, it } from 'vitest';
import { type SampledUpdate, StepTrail } from '../../../../../src/coordinator/run/verification/steps/step-trail.ts';
import {
  changedAlike,
  hasOutlier,
  stepBoundOf,
} from '../../../../../src/coordinator/run/verification/steps/weight-bounds.ts';
import { contentHash } from '../../../../../src/exchange/protocol/hash.ts';
import { encodeSample } from '../../../../../src/exchange/protocol/step-checks.ts';
import { seededRandom } from '../../../../../src/util/random.ts';

const TOKENS = 100;
/** All weights have one value here, and a step changes it by 1. */
const at = (value: number, length = 128): Float32Array => new Float32Array(length).fill(value);
const limits = {
  isOneStep: (from: Float32Array, to: Float32Array) => Math.abs(from[0]! - to[0]!) <= 1.001,
  maxTokensPerStep: TOKENS,
};

function island(mayInherit = false, roundSteps?: number) {
  const trail = new StepTrail(limits, mayInherit, roundSteps);
  const state = { version: 0, roundSteps: 0, place: 0, dataLead: 0, weight: 0 };
  const send = (version: number, runStep: number, weight: number, dataLead = 0) =>
    trail.onPlace(version, { runStep, sample: at(weight), secret: at(weight, 2_048) }, dataLead);
  send(0, 0, 0);
  return {
    ...{ trail, state, send },
    train(steps: number) {
      for (let i = 0; i < steps; i++) {
        const { weight, ...position } = state;
        const numerics = { engine: 'embedded', precision: 'float32', base: 'none' } as const;
        const hashes = { weights: '', gradients: '', sample: encodeSample(at(weight)) };
        trail.addStep({ kind: 'step', tokens: TOKENS, ...position, ...numerics, ...hashes });
        Object.assign(state, { weight: weight + 1, place: state.place + 1, roundSteps: state.roundSteps + 1 });
      }
    },
    upload: (steps: number, weight: number, more: Partial<SampledUpdate> = {}) =>
      trail.inspect({
        ...{ version: state.version, steps, tokens: steps * TOKENS, hash: 'payload', isWeights: true },
        ...{ sample: at(weight), secret: at(weight, 2_048), ...more },
      }),
  };
}

/** Ten steps are merged into the weight 7, while ten more overlap the merge. */
function afterOverlap(carried: number, weight: number) {
  const one = island();
  one.train(20);
  expect(one.upload(10, 10)).toBeUndefined();
  one.trail.onMerged(10, 10 * TOKENS);
  one.send(1, 10, 7);
  Object.assign(one.state, { version: 1, roundSteps: carried, place: 10 + carried, weight });
  return one;
}

describe('an update', () => {
  it('passes with overlapped steps that are kept in part, in full or not at all', () => {
    for (const [carried, weight] of [
      [10, 13],
      [10, 17],
      [0, 7],
    ] as const) {
      const one = afterOverlap(carried, weight);
      one.train(5);
      expect(one.upload(carried + 5, weight + 5)).toBeUndefined();
    }
    expect(afterOverlap(10, 13).upload(10, 13)).toBeUndefined();
  });

  it('cannot claim steps or tokens that were not committed, or were already merged', () => {
    const one = island();
    one.train(10);
    expect(one.upload(11, 10)).toMatch(/claims 11 steps/);
    expect(one.upload(10, 10, { tokens: 1_001 })).toMatch(/1001 tokens/);
    expect(afterOverlap(11, 7).upload(11, 7)).toMatch(/carries over 11 steps/);
  });

  it('cannot add a direction in a step, at the start, at the end or beside the sample', () => {
    const [within, atEnd] = [island(), island()];
    within.train(5);
    within.state.weight += 3;
    within.train(5);
    expect(within.upload(10, 13)).toMatch(/before step 5 are too far/);
    expect(afterOverlap(10, 20).upload(10, 20)).toMatch(/does not start from the merged weights/);
    expect(afterOverlap(0, 13).upload(0, 13)).toMatch(/does not start from the merged weights/);
    atEnd.train(10);
    expect(atEnd.upload(10, 13)).toMatch(/not the result of its 10 steps/);
    expect(atEnd.upload(10, 10, { secret: at(13, 2_048) })).toMatch(/other weights/);
  });

  it.each([{ place: 2 }, { place: 6 }, { dataLead: -3 }])('cannot choose its data with %j', (change) => {
    const one = island();
    one.train(5);
    Object.assign(one.state, change);
    one.train(5);
    expect(one.upload(10, 10)).toMatch(/data that the host assigned/);
  });

  it('cannot return to the data lead of an earlier round', () => {
    const one = island();
    one.send(1, 0, 0, 50);
    one.state.version = 1;
    one.train(10);
    expect(one.upload(10, 10)).toMatch(/data that the host assigned/);
  });

  it('may arrive after the next round has begun, once, and leaves that round intact', () => {
    const one = island();
    one.train(10);
    one.send(1, 10, 7);
    Object.assign(one.state, { version: 1, roundSteps: 0, weight: 7 });
    one.train(2);
    expect(one.upload(10, 10, { version: 0 })).toBeUndefined();
    one.trail.onMerged(10, 10 * TOKENS);
    expect(one.upload(10, 10, { version: 0 })).toMatch(/not yet merged/);
    one.train(3);
    expect(one.upload(5, 12)).toBeUndefined();
  });

  it('keeps the overlapped steps of an island that waited for its merge while the host restarted', () => {
    const one = island(true, 20);
    expect(one.upload(10, 10)).toBeUndefined();
    one.trail.onMerged(10, 10 * TOKENS);
    one.send(1, 10, 7);
    Object.assign(one.state, { version: 1, roundSteps: 10, place: 20, weight: 13 });
    one.train(5);
    expect(one.upload(15, 18)).toBeUndefined();
  });

  it('claims no more steps after a clean restart of the host than were committed before it', () => {
    const before = island();
    before.train(10);
    expect(island(true, before.trail.roundSteps).upload(10, 10)).toBeUndefined();
    expect(island(true, before.trail.roundSteps).upload(11, 10)).toMatch(/did not commit to/);
  });

  it('gains nothing by committing to the same steps twice', () => {
    const one = island();
    one.train(10);
    Object.assign(one.state, { roundSteps: 0, place: 0, weight: 0 });
    one.train(10);
    expect(one.upload(20, 10)).toMatch(/committed to 10/);
  });

  it('continues a round whose start only an earlier process of the host has seen, once', () => {
    const one = island(true);
    Object.assign(one.state, { roundSteps: 30, place: 30, weight: 30 });
    one.train(2);
    expect(one.upload(32, 32)).toBeUndefined();
    Object.assign(one.state, { roundSteps: 90, place: 90, weight: 90 });
    one.train(2);
    expect(one.upload(92, 92)).toMatch(/carries over 90 steps/);
  });

  it('needs a commitment if it is compressed, whose codec state follows from the previous one', async () => {
    const one = island();
    one.train(10);
    const update = {
      kind: 'update',
      version: 0,
      payload: 'payload',
      change: '',
      sample: encodeSample(at(10)),
    } as const;
    const upload = () => one.upload(10, 10, { isWeights: false });
    one.trail.addUpdate({ ...update, before: 'forged', after: 'a' });
    expect(upload()).toMatch(/not the update that the island committed to/);
    one.trail.addUpdate({ ...update, payload: 'first', before: await contentHash(new Uint8Array(0)), after: 'a' });
    one.trail.addUpdate({ ...update, before: 'a', after: 'b' });
    expect(upload()).toBeUndefined();
  });
});

it('samples of one heavy-tailed distribution are alike, and a frozen or shifted rest is not', () => {
  const random = seededRandom(1);
  const cauchy = (length: number) => Float32Array.from({ length }, () => Math.tan(Math.PI * random.uniform()));
  for (let i = 0; i < 200; i++) expect(changedAlike(cauchy(128), cauchy(2_048))).toBe(true);
  expect(changedAlike(at(0), at(0, 2_048))).toBe(true);
  for (const rest of [at(0, 2_048), cauchy(2_048).map((x) => x + 5), at(Number.NaN, 2_048)])
    expect(changedAlike(cauchy(128), rest)).toBe(false);
});

it('one weight that would make a check overflow is found, and the outliers of trained models are not', () => {
  const withOne = (value: number) => at(0.02, 1_000).with(777, value);
  expect([Number.NaN, Number.POSITIVE_INFINITY, -1e6, 50].map((each) => hasOutlier(withOne(each), at(0.02)))).toEqual([
    true,
    true,
    true,
    false,
  ]);
});

it('a step of Muon is bounded by the root mean square of a semi-orthogonal matrix', () => {
  const adam = { betas: [0.9, 0.95], epsilon: 1e-8, adamRate: 1 } as const;
  const muon = { kind: 'muon', rate: 0.01, momentum: 0.95, weightDecay: 0, ...adam } as const;
  const spec = { name: 'a', shape: [16, 4_096], role: 'matrix', layout: 'out-in', init: { kind: 'zeros' } } as const;
  const isOneStep = stepBoundOf([spec as never], [...Array(128).keys()], muon, 1, 1);
  // 16 orthonormal rows of 4,096 elements have a root mean square of 1/64.
  expect(isOneStep(at(1), at(1 + 0.01 / 64))).toBe(true);
  expect(isOneStep(at(1), at(1 + (6 * 0.01) / 64))).toBe(false);
  expect(isOneStep(at(1), at(Number.NaN))).toBe(false);
  // With 36 islands, the host asks for six times the learning rate.
  const isScaledStep = stepBoundOf([spec as never], [...Array(128).keys()], muon, 1, 6);
  expect([6, 36].map((factor) => isScaledStep(at(1), at(1 + (factor * 0.01) / 64)))).toEqual([true, false]);
});
