/**
 * The tensors of a benchmark trial, for the simulator's drivers. Unlike `simulate/learning`, each island has its own
 * trainer, and islands can attack, lose updates or average within regions.
 */

import { Aggregation } from '../../src/coordinator/aggregation/aggregation.ts';
import type { BatchSource } from '../../src/data/batches.ts';
import { FragmentExchange } from '../../src/island/core/fragment-exchange.ts';
import type { IslandEffect, IslandEvent } from '../../src/island/core/state.ts';
import type { Trainer } from '../../src/ml/training/trainer.ts';
import { writeKeeping } from '../../src/ml/training/training-engine.ts';
import { type Fragment, pack, unpack } from '../../src/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../src/outer/settings.ts';
import type { EncodedFragment } from '../../src/protocol/frame.ts';
import type { GlobalModel } from '../../src/simulate/world/coordinator-driver.ts';
import type { LocalModel } from '../../src/simulate/world/island-driver.ts';
import type { Random } from '../../src/util/random.ts';
import type { Attack, Regions } from './trial.ts';

export interface TrialModelOptions {
  readonly outer: OuterSettings;
  readonly fragments: readonly Fragment[];
  readonly initial: ReadonlyMap<string, Float32Array>;
  readonly trainers: readonly Trainer[];
  readonly sources: readonly BatchSource[];
  /** Probability that an update is lost. */
  readonly lost: number;
  /** Performed by the first quarter of the islands. */
  readonly attack: Attack | undefined;
  readonly regions?: Regions | undefined;
  readonly random: Random;
}

type TrialIsland = LocalModel & { steps: number; tokens: number };

/** An island that waits for the others of its region. */
interface Neighbor {
  readonly own: Promise<Float32Array>;
  readonly receive: (mean: Promise<Float32Array>) => void;
}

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
  readonly #lost = new WeakSet<EncodedFragment>();
  /** By region, fragment, version and part. */
  readonly #waiting = new Map<string, readonly Neighbor[]>();

  /** @param dispatch passes an event to an island's state machine, between steps */
  constructor(options: TrialModelOptions, dispatch: (island: number, event: IslandEvent) => void) {
    const { fragments, outer, initial, trainers } = options;
    this.#options = options;
    this.#aggregation = new Aggregation(fragments, outer, { parameters: initial });
    this.#newest = fragments.map((fragment) => pack(fragment, initial));
    this.islands = trainers.map((_, index) => this.#island(index, (event) => dispatch(index, event)));
  }

  get parameters(): ReadonlyMap<string, Float32Array> {
    return this.#aggregation.state().parameters;
  }

  isLost(update: EncodedFragment): boolean {
    return this.#lost.has(update);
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

  /** All islands share one queue, which fixes the order of random draws. */
  #enqueue<T>(work: () => T | Promise<T>): Promise<T> {
    const done = this.idle.then(work);
    this.idle = done;
    return done;
  }

  #island(index: number, dispatch: (event: IslandEvent) => void): TrialIsland {
    const { fragments, outer, trainers, sources, random, lost } = this.#options;
    const [trainer, source] = [trainers[index]!, sources[index]!];
    const exchange = new FragmentExchange(fragments, outer, this.#newest);
    // By fragment: the latest two global versions, the last upload, and the last regional average with its input.
    const [newest, previous] = [[...this.#newest], [...this.#newest]];
    const uploaded: Promise<Float32Array>[] = [];
    const regional: { readonly own: Promise<Float32Array>; readonly mean: Promise<Float32Array> }[] = [];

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
        case 'meet': {
          const { fragment, version, part } = effect.content;
          const own = read(fragment);
          const receive = (mean: Promise<Float32Array>): void => {
            regional[fragment] = { own, mean };
            dispatch({ kind: 'met', fragment, version });
          };
          return this.#averageInRegion(index, `${fragment} ${version} ${part}`, { own, receive });
        }
        case 'average': {
          const { own, mean } = regional[effect.fragment]!;
          return write(effect.fragment, mean, { kind: 'moved', from: own }, effect.place);
        }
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
        const [honest, base] = [uploaded[fragment]!, newest[fragment]!];
        return this.#enqueue(async () => {
          const own = (await honest).slice();
          if (index < trainers.length / 4) this.#attack(own, base);
          const encoded = exchange.contribute(fragment, own, round, thrifty);
          if (random.uniform() < lost) this.#lost.add(encoded);
          return encoded;
        });
      },
    };
    return island;
  }

  /** Waits for all islands of the region, which are equally fast. Averaging takes no time. */
  #averageInRegion(index: number, round: string, neighbor: Neighbor): void {
    const size = this.#options.regions!.islands;
    const key = `${Math.floor(index / size)} ${round}`;
    const present = [...(this.#waiting.get(key) ?? []), neighbor];
    if (present.length < size) return void this.#waiting.set(key, present);
    this.#waiting.delete(key);
    const mean = this.#enqueue(async () => {
      const all = await Promise.all(present.map(({ own }) => own));
      const sum = new Float32Array(all[0]!.length);
      for (const own of all) for (let i = 0; i < sum.length; i++) sum[i]! += own[i]! / size;
      return sum;
    });
    for (const { receive } of present) receive(mean);
  }

  /** Corrupts the local parameters in place. */
  #attack(own: Float32Array, base: Float32Array): void {
    const { attack, random } = this.#options;
    if (attack === undefined) return;
    const rms = Math.sqrt(own.reduce((sum, x, i) => sum + (x - base[i]!) ** 2, 0) / own.length);
    for (let i = 0; i < own.length; i++) {
      if (attack === 'noise') own[i] = own[i]! + 100 * rms * random.normal();
      else own[i] = base[i]! + (attack === 'sign-flip' ? -4 : 100) * (own[i]! - base[i]!);
    }
  }
}
