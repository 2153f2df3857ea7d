import { describe, expect, it } from 'vitest';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { adoptOptimizerState } from '../../src/island/features/hand-over/adopt-state.ts';
import { packHandedState, unpackHandedState } from '../../src/island/features/hand-over/handed-state.ts';
import { packOptimizerState } from '../../src/island/features/hand-over/optimizer-state.ts';
import type { TrainerState } from '../../src/ml/training/trainer.ts';

const jobOf = (more: object) => resolveRunFile(JSON.stringify({ data: 'a.txt', islands: 1, ...more }), 'run.yaml', '.');
const { inner } = jobOf({ inner: { optimizer: 'adamw', betas: [0.9, 0.95] } });

const stateOf = (mean: number, square: number, counters: Partial<TrainerState> = {}): TrainerState => ({
  ...{ step: 70, age: 50, lossScale: 1, goodSteps: 0, parameters: new Map(), ...counters },
  moments: new Map([
    ['w:mean', Float32Array.of(mean)],
    ['w:square', Float32Array.of(square)],
  ]),
});

async function adopted(offered: TrainerState, ifNewer = false): Promise<TrainerState> {
  let own = stateOf(0, 0, { step: 60, age: 20 });
  const load = async (state: TrainerState): Promise<void> => {
    own = state;
  };
  await adoptOptimizerState({ save: async () => own, load }, inner, packOptimizerState(offered), ifNewer);
  return own;
}

describe("another island's optimizer state", () => {
  it('sets neither the position in the schedule nor the loss scale of a float32 run', async () => {
    expect(await adopted(stateOf(0.1, 0.01, { lossScale: 0 }))).toEqual(stateOf(0.1, 0.01, { step: 60 }));
  });

  it('is accepted for the gradients that give AdamW its largest step', async () => {
    let [mean, square] = [0, 0];
    // Cauchy–Schwarz holds with equality if the gradients grow by β₂ / β₁ per step.
    for (let age = -300; age <= 0; age++) {
      const gradient = (0.95 / 0.9) ** age;
      [mean, square] = [0.9 * mean + 0.1 * gradient, 0.95 * square + 0.05 * gradient ** 2];
    }
    expect(await adopted(stateOf(mean, square))).toMatchObject({ age: 50 });
    await expect(adopted(stateOf(1.05 * mean, square))).rejects.toThrow(/too large for its second moment/);
  });

  it.each([
    ['a first moment without a second', stateOf(0.5, 0)],
    ['a value that is not finite', stateOf(Number.NaN, 0.01)],
    ['a fraction of an update', stateOf(0.1, 0.01, { age: 1e-9 })],
    ["another model's size", { ...stateOf(0, 0), moments: new Map() }],
  ])('is rejected with %s', (_, state) => expect(adopted(state)).rejects.toMatchObject({ code: 'HELIO-4004' }));

  it.each([
    [500, 4, 1e-4 / 3],
    // bfloat16 has eight significant bits, and the value is 139.8 / 2²².
    [501, 2, 140 / 2 ** 22],
  ])('of a run of %i steps has %i bytes per value', (steps, bytesPerValue, restored) => {
    const values = 2_200_000;
    const moments = new Map([['w:momentum', new Float32Array(values).fill(1e-4 / 3)]]);
    const bytes = packHandedState({ ...stateOf(0, 0), moments }, steps);
    const state = unpackHandedState(bytes, moments, inner);
    expect([bytes.length, state.age]).toEqual([32 + bytesPerValue * values, 50]);
    expect(state.moments.get('w:momentum')!.at(-1)).toBe(Math.fround(restored));
  });

  it("does not replace a restarted island's newer checkpoint", async () => {
    expect(await adopted(stateOf(0.1, 0.01, { age: 10 }), true)).toMatchObject({ age: 20 });
  });
});

it.each([
  [{}, true],
  [{ islands: 2 }, undefined],
  [{ outer: { innerSteps: 10 } }, undefined],
  [{ data: { paths: 'a.txt', private: true } }, undefined],
  [{ data: { paths: 'a.txt', packing: false }, inner: { differentialPrivacy: { epsilon: 8 } } }, undefined],
])('the default of outer.handOver with %j is %s', (more, expected) => {
  expect(jobOf(more).outer.handOver).toBe(expected);
});
