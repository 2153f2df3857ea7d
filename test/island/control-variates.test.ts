import { describe, expect, it } from 'vitest';
import type { Batch } from '../../src/data/batches.ts';
import { pack, unpack } from '../../src/exchange/outer/fragments/fragments.ts';
import { contributionOf, mergeFragment } from '../../src/exchange/outer/merge.ts';
import { freshFragment } from '../../src/exchange/outer/outer-optimizer.ts';
import { STRATEGIES } from '../../src/exchange/outer/strategies.ts';
import { ControlVariates } from '../../src/island/features/scaffold/control-variates.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { fragmentsOf } from '../../src/ml/layout/layout.ts';
import type { MlpConfig } from '../../src/ml/models/mlp.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';

/** y = w x + b, with scalar w and b. */
const model: MlpConfig = { architecture: 'mlp', inputs: 1, hidden: [], outputs: 1, task: 'regression' };
const RATE = 0.05;
const STEPS = 20;
const settings = STRATEGIES.scaffold({ islands: 2, steps: 1, inner: 'sgd' });
const [fragment] = fragmentsOf(model, settings);

/** A site with rows (x, t) and (−x, −t). Its optimum is w = t / x, b = 0, and its curvature grows with x. */
interface Site {
  readonly x: number;
  readonly t: number;
}
const SITES: readonly Site[] = [
  { x: 1, t: 1 },
  { x: 2, t: -4 },
];
/** Gradient of the mean of (w x − t)². */
const gradient = ({ x, t }: Site, w: number): number => 2 * x * (w * x - t);
const batchOf = ({ x, t }: Site): Batch => ({
  input: Float32Array.of(x, -x),
  shape: [2, 1],
  targets: Float32Array.of(t, -t),
  targetShape: [2, 1],
  weights: Float32Array.of(1, 1),
  count: 2,
});

/** w after each round of real trainers, whose updates are merged as a coordinator merges them. */
async function rounds(count: number, corrected: boolean, runtime = nodeRuntime()): Promise<readonly number[]> {
  const initial = new Map([
    ['0.weight', Float32Array.of(3)],
    ['0.bias', Float32Array.of(0)],
  ]);
  const islands = await Promise.all(
    SITES.map(async (site) => ({
      batch: batchOf(site),
      variates: new ControlVariates(pack(fragment!, initial), (from, to) => RATE * (to - from)),
      trainer: await Trainer.create(
        {
          runtime,
          model,
          optimizer: { kind: 'sgd', rate: RATE, momentum: 0, nesterov: false, weightDecay: 0, corrected },
          schedule: { shape: 'constant', warmUpSteps: 0, totalSteps: 1, finalShare: 1 },
          batchSize: 2,
          clipNorm: 1e9,
          threads: 1,
        },
        initial,
      ),
    })),
  );
  let global = freshFragment(pack(fragment!, initial), settings);
  const found: number[] = [];
  for (let round = 1; round <= count; round++) {
    const contributions = [];
    for (const { trainer, batch, variates } of islands) {
      for (let i = 0; i < STEPS; i++) await trainer.step(batch);
      const reached = pack(fragment!, await trainer.read(['0.weight', '0.bias']));
      const own = corrected ? variates.handIn(reached, trainer.steps) : reached;
      contributions.push(
        contributionOf(
          own.map((value, i) => global.parameters[i]! - value),
          1,
        ),
      );
    }
    global = mergeFragment(fragment!, global, contributions, { ...settings, normBound: 1e9 }).merged;
    found.push(unpack(fragment!, global.parameters).get('0.weight')![0]!);
    for (const { trainer, variates } of islands) {
      await trainer.write(unpack(fragment!, global.parameters));
      variates.goOn(global.parameters, trainer.steps);
      if (variates.correction !== null) await trainer.correct(unpack(fragment!, variates.correction));
    }
  }
  for (const { trainer } of islands) await trainer.release();
  return found;
}

/** The paper's algorithm 1 with option II, line by line, for one number and in double precision. */
function scaffold(count: number): readonly number[] {
  let [x, c] = [3, 0];
  const own = SITES.map(() => 0);
  return Array.from({ length: count }, () => {
    const moved = SITES.map((site, i) => {
      let y = x;
      for (let k = 0; k < STEPS; k++) y -= RATE * (gradient(site, y) - own[i]! + c);
      const next = own[i]! - c + (x - y) / (STEPS * RATE);
      const delta = { y: y - x, c: next - own[i]! };
      own[i] = next;
      return delta;
    });
    x += (moved[0]!.y + moved[1]!.y) / 2;
    c += (moved[0]!.c + moved[1]!.c) / 2;
    return x;
  });
}

describe('SCAFFOLD', () => {
  it('follows the paper’s algorithm without transmitting control variates', async () => {
    const expected = scaffold(6);
    // A device with separate memory needs each correction copied to it.
    for (const sharedMemory of [true, false]) {
      const found = await rounds(6, true, { ...nodeRuntime(), sharedMemory });
      found.forEach((w, i) => {
        expect(w).toBeCloseTo(expected[i]!, 4);
      });
    }
    expect(Math.abs(expected[5]! - expected[0]!)).toBeGreaterThan(0.1);
  });

  it('converges to the joint optimum on non-IID data, which FedAvg misses by a known amount', async () => {
    // Curvatures 2 x² weigh the islands' own optima, 1 and −2.
    const joint = (2 * 1 + 8 * -2) / (2 + 8);
    // In one round, an island covers 1 − (1 − ηa)ᴷ of the distance to its own optimum.
    const [mild, sharp] = [1 - (1 - 2 * RATE) ** STEPS, 1 - (1 - 8 * RATE) ** STEPS] as const;
    const averaged = (mild * 1 + sharp * -2) / (mild + sharp);
    expect((await rounds(60, true)).at(-1)).toBeCloseTo(joint, 3);
    expect((await rounds(60, false)).at(-1)).toBeCloseTo(averaged, 3);
    expect(averaged - joint).toBeGreaterThan(0.8);
  });
});

/** Sites with the loss a/2 (w − b)² and no engine, for testing membership changes. */
class Sites {
  global = Float32Array.of(0);
  step = 0;
  readonly #sites: { readonly a: number; readonly b: number; readonly variates: ControlVariates }[] = [];
  readonly #share: number;

  constructor(share = 1) {
    this.#share = share;
  }

  join(a: number, b: number): void {
    const variates = new ControlVariates(this.global, (from, to) => 0.1 * (to - from), this.#share);
    variates.begin(this.step);
    this.#sites.push({ a, b, variates });
  }

  leave(): void {
    this.#sites.pop();
  }

  /** @param merged selects the sites whose updates are merged @param steps the round length */
  round(merged: (site: number) => boolean = () => true, steps = STEPS): void {
    const handedIn = this.#sites.flatMap(({ a, b, variates }, site) => {
      if (!merged(site)) return [];
      const w = this.global.slice();
      const added = variates.correction?.[0] ?? 0;
      for (let k = 0; k < steps; k++) w[0]! -= 0.1 * (a * (w[0]! - b) + added);
      return [variates.handIn(w, this.step + steps)[0]!];
    });
    this.step += steps;
    this.global = Float32Array.of(handedIn.reduce((sum, w) => sum + w, 0) / handedIn.length);
    for (const { variates } of this.#sites) variates.goOn(this.global, this.step);
  }

  get optimum(): number {
    const weight = this.#sites.reduce((sum, { a }) => sum + a, 0);
    return this.#sites.reduce((sum, { a, b }) => sum + a * b, 0) / weight;
  }
}

describe('SCAFFOLD with changing membership', () => {
  const three = (share = 1): Sites => {
    const sites = new Sites(share);
    for (const [a, b] of [[0.5, 0] as const, [1.5, 1] as const, [2.5, 4] as const]) sites.join(a, b);
    return sites;
  };

  it('includes a late joiner in the optimum', () => {
    const sites = three();
    for (let i = 0; i < 5; i++) sites.round();
    sites.join(1, -5);
    for (let i = 0; i < 60; i++) sites.round();
    expect(sites.global[0]).toBeCloseTo(sites.optimum, 3);
  });

  it('removes the influence of an island that has left', () => {
    const sites = three();
    // Its gradient is large at this point. With the paper's rule, the others would correct for it forever.
    for (let i = 0; i < 3; i++) sites.round();
    sites.leave();
    for (let i = 0; i < 60; i++) sites.round();
    expect(sites.global[0]).toBeCloseTo(sites.optimum, 3);
  });

  it('converges after a missed merge or a shortened round', () => {
    const sites = three();
    for (let i = 0; i < 4; i++) sites.round();
    sites.round((site) => site !== 1);
    sites.round(() => true, 3);
    for (let i = 0; i < 60; i++) sites.round();
    expect(sites.global[0]).toBeCloseTo(sites.optimum, 3);
  });

  it('keeps the noise from client sampling small', () => {
    const spread = (share: number): number => {
      const sites = three(share);
      const found = Array.from({ length: 400 }, (_, round) => {
        sites.round((site) => site !== round % 3);
        return sites.global[0]! - sites.optimum;
      });
      return Math.max(...found.slice(200).map(Math.abs));
    };
    expect(spread(2 / 3)).toBeLessThan(spread(1) / 4);
  });
});
