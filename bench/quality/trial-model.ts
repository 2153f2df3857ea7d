/**
 * The tensors of a benchmark trial, for the simulator's drivers. Unlike `simulate/learning`, each island has its own
 * trainer.
 */

import type { GlobalModel } from '../../src/api/simulate/world/coordinator-driver.ts';
import type { LocalModel } from '../../src/api/simulate/world/island-driver.ts';
import { Aggregation } from '../../src/coordinator/aggregation/aggregation.ts';
import type { BatchSource } from '../../src/data/batches.ts';
import { type Fragment, pack, unpack } from '../../src/exchange/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../src/exchange/outer/settings.ts';
import type { EncodedFragment } from '../../src/exchange/protocol/frame.ts';
import { FragmentExchange } from '../../src/island/core/fragment-exchange.ts';
import type { IslandEffect } from '../../src/island/core/state.ts';
import type { Trainer } from '../../src/ml/training/trainer.ts';
import { writeKeeping } from '../../src/ml/training/training-engine.ts';

export interface TrialModelOptions {
  readonly outer: OuterSettings;
  readonly fragments: readonly Fragment[];
  readonly initial: ReadonlyMap<string, Float32Array>;
  readonly trainers: readonly Trainer[];
  readonly sources: readonly BatchSource[];
}

type TrialIsland = LocalModel & { steps: number; tokens: number };

export class TrialModel implements GlobalModel {
  readonly islands: readonly TrialIsland[];
  broadcastBytes = 0;
  /** Resolves when all queued work is done. */
  idle: Promise<unknown> = Promise.resolve();
  readonly #options: TrialModelOptions;
  readonly #aggregation: Aggregation;
  /** The broadcast that produced each version of a fragment. */
  readonly #broadcasts = new WeakMap<Float32Array, EncodedFragment>();
  readonly #newest: Float32Array[];

  constructor(options: TrialModelOptions) {
    const { fragments, outer, initial, trainers } = options;
    this.#options = options;
    this.#aggregation = new Aggregation(fragments, outer, { parameters: initial });
    this.#newest = fragments.map((fragment) => pack(fragment, initial));
    this.islands = trainers.map((_, index) => this.#island(index));
  }

  get parameters(): ReadonlyMap<string, Float32Array> {
    return this.#aggregation.state().parameters;
  }

  newest: GlobalModel['newest'] = (fragment) => this.#newest[fragment]!;

  /** Rejects no update for its norm, so that trials compare the averaging rules alone. */
  keep: GlobalModel['keep'] = (fragment, island, encoded) => ({
    ...this.#aggregation.contribute(fragment, island, encoded),
    kept: true,
  });

  merge: GlobalModel['merge'] = ({ fragment, weights, waiting, receivers, rates }) => {
    const { encoded } = this.#aggregation.merge(fragment, weights, waiting, rates);
    this.#newest[fragment] = this.#aggregation.array('parameters', fragment).slice();
    this.#broadcasts.set(this.#newest[fragment], { ...encoded, payload: encoded.payload.slice() });
    this.broadcastBytes += receivers.length * encoded.payload.length;
  };

  settle: GlobalModel['settle'] = () => this.#aggregation.settle();

  /** All islands share one queue, so their work runs in the order of the events. */
  #enqueue<T>(work: () => T | Promise<T>): Promise<T> {
    const done = this.idle.then(work);
    this.idle = done;
    return done;
  }

  #island(index: number): TrialIsland {
    const { fragments, outer, trainers, sources } = this.#options;
    const [trainer, source] = [trainers[index]!, sources[index]!];
    const exchange = new FragmentExchange(fragments, outer, this.#newest);
    // By fragment: the latest two global versions, and the last upload.
    const [newest, previous] = [[...this.#newest], [...this.#newest]];
    const uploaded: Promise<Float32Array>[] = [];

    const read = (fragment: number): Promise<Float32Array> =>
      this.#enqueue(async () => {
        const { elements, tensors } = fragments[fragment]!;
        const own = new Float32Array(elements);
        const names = tensors.map(({ name }) => name);
        await trainer.read(names, own);
        return own;
      });

    type Values = Float32Array | Promise<Float32Array>;
    type Kept = { kind: 'share'; share: number } | { kind: 'moved'; from: Values; scale?: number };
    const write = (fragment: number, to: Values, keep: Kept, place: number) =>
      void this.#enqueue(async () => {
        const layout = fragments[fragment]!;
        const kept = keep.kind === 'share' ? keep : { ...keep, from: unpack(layout, await keep.from) };
        await writeKeeping(trainer, unpack(layout, await to), kept);
        trainer.moveTo(place);
      });

    const perform = (effect: IslandEffect): void => {
      switch (effect.kind) {
        case 'take': {
          const { fragment, keep, place } = effect;
          const kept =
            keep.kind === 'share'
              ? keep
              : { ...keep, from: (keep.from === 'receipt' ? previous : uploaded)[fragment]! };
          return write(fragment, newest[fragment]!, kept, place);
        }
        case 'rebase':
          return void this.#enqueue(() => exchange.rebase(effect.fragment, effect.version));
        case 'read':
          uploaded[effect.fragment] = read(effect.fragment);
          return;
        default:
          return;
      }
    };

    const island: TrialIsland = {
      newest,
      perform,
      steps: 0,
      tokens: 0,
      assign: () => {},
      step: (place) => {
        const batch = source(place);
        void this.#enqueue(() => trainer.step(batch));
        island.steps++;
        island.tokens += batch.count;
        return batch.count;
      },
      open: ({ fragment, version, round }, parameters) => {
        [previous[fragment], newest[fragment]] = [newest[fragment]!, parameters];
        void this.#enqueue(() => exchange.receive(fragment, version, this.#broadcasts.get(parameters)!, round));
      },
      handIn: ({ content: { fragment, round }, stepsSinceRead, thrifty }) => {
        if (stepsSinceRead === null) uploaded[fragment] = read(fragment);
        const own = uploaded[fragment]!;
        return this.#enqueue(async () => exchange.contribute(fragment, (await own).slice(), round, thrifty));
      },
    };
    return island;
  }
}
