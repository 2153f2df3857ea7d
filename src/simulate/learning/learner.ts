import type { BatchList, BatchSource } from '../../data/batches.ts';
import { FragmentExchange } from '../../island/core/fragment-exchange.ts';
import type { IslandEffect, Keep, Merged } from '../../island/core/state.ts';
import type { KeptProgress } from '../../island/core/trainer-interface.ts';
import type { LocalTrainer, SimulatedIslandState } from '../../island/trainer/local-trainer.ts';
import type { Fragment } from '../../outer/fragments.ts';
import { upCodecsOf } from '../../outer/up-codecs.ts';
import type { EncodedFragment } from '../../protocol/frame.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { SharedTrainer } from './shared-trainer.ts';

/** What a client trains on, and what the run holds out; both are there at once. */
export interface ClientData {
  readonly batches: BatchSource;
  readonly heldOut: BatchList;
}

/** What is the same for all learners of a run. */
export interface Lessons {
  readonly job: Job;
  readonly fragments: readonly Fragment[];
  readonly trainer: SharedTrainer;
  /** What measures the model; it may be the same. */
  readonly examiner: SharedTrainer;
  /** Of an island that has trained nothing yet. */
  readonly fresh: SimulatedIslandState;
  /** Of an island's own order, by its name. */
  readonly seeds: ReadonlyMap<string, number>;
  /** @param shard as the coordinator has dealt it out @param seed of the order */
  dataOf(shard: number, seed: number): ClientData;
}

/** What an island did that nobody has computed yet. */
type Deed =
  | { readonly kind: 'steps'; readonly count: number }
  | {
      readonly kind: 'take';
      readonly fragment: number;
      readonly parameters: Float32Array;
      readonly kept: KeptProgress | { readonly kind: 'moved'; readonly from: Promise<Float32Array> };
      readonly place: number;
    };

type Take = Deed & { readonly kind: 'take' };

interface Stay {
  readonly own: SimulatedIslandState;
  /** The global parameters that it took last: what it measures, and what FedProx pulls it to. */
  readonly taken: readonly Float32Array[];
}

/**
 * The numbers of a simulated island: what a session (`island/runtime.ts`) does for a real one. Its machine decides when it steps, takes and hands in; that is noted here, and
 * computed when somebody wants to know where it led. What nobody asks for is never computed.
 */
export class Learner {
  readonly #lessons: Lessons;
  readonly #seed: number;
  #data: ClientData | undefined;
  /** Global parameters of each fragment, as its machine has them in its own `newest`. All who have a version share its numbers. */
  readonly newest: Float32Array[] = [];
  readonly #taken: Float32Array[] = [];
  readonly #received: Float32Array[] = [];
  readonly #handedIn: Promise<Float32Array>[] = [];
  #deeds: Deed[] = [];
  /** Where it was before them. */
  #state: Stay | Promise<Stay>;
  #exchange: Promise<FragmentExchange> | undefined;

  constructor(lessons: Lessons, name: string) {
    this.#lessons = lessons;
    this.#seed = lessons.seeds.get(name)!;
    this.#state = { own: lessons.fresh, taken: [] };
  }

  /** It is told which part of the data it trains on. */
  assign(shard: number): void {
    this.#data = this.#lessons.dataOf(shard, this.#seed);
  }

  /** It takes a step. @returns tokens, or examples, that count in it */
  step(place: number): number {
    const last = this.#deeds.at(-1);
    if (last?.kind === 'steps') this.#deeds[this.#deeds.length - 1] = { kind: 'steps', count: last.count + 1 };
    else this.#deeds.push({ kind: 'steps', count: 1 });
    const { data, batch, inner } = this.#lessons.job;
    // Only of text do prompts and padding not count.
    if (!('paths' in data)) return batch;
    let tokens = 0;
    for (let i = 0; i < inner.microBatches; i++) tokens += this.#data!.batches(place * inner.microBatches + i).count;
    return tokens;
  }

  /** @param place of its machine */
  perform(effect: IslandEffect, place: number): void {
    switch (effect.kind) {
      case 'prepare':
        this.#exchange = this.#isExact ? undefined : Promise.resolve(this.#newExchange());
        for (const { index } of this.#lessons.fragments) this.#take(index, { kind: 'share', share: 0 }, place);
        return;
      case 'take':
        return this.#take(effect.fragment, effect.keep, effect.place);
      case 'read':
        this.#handedIn[effect.fragment] = this.#copy(effect.fragment);
        return;
      case 'rebase':
        return this.#exchanging((exchange) => exchange.rebase(effect.fragment, effect.version));
      case 'show':
        return this.#show(effect.content, this.newest[effect.content.fragment]!);
      case 'reset': {
        const { fragment, round } = effect.content;
        const parameters = this.newest[fragment]!;
        return this.#exchanging((exchange) => exchange.reset(fragment, parameters, round));
      }
      default:
        return;
    }
  }

  /** Has unpacked a merged fragment. @param isNews whether it has none that is newer */
  open(content: Merged, parameters: Float32Array, isNews: boolean): void {
    this.#show(content, parameters);
    if (isNews) this.newest[content.fragment] = parameters;
  }

  #show({ fragment, version, round }: Pick<Merged, 'fragment' | 'version' | 'round'>, parameters: Float32Array): void {
    this.#exchanging((exchange) => exchange.show(fragment, version, parameters, round));
  }

  /** Computes where it is with a fragment, and packs that as a real island does. */
  async handIn({
    content,
    stepsSinceRead,
    thrifty,
  }: IslandEffect & { readonly kind: 'contribute' }): Promise<EncodedFragment> {
    const { fragment, round } = content;
    const own = stepsSinceRead === null ? this.#copy(fragment) : this.#handedIn[fragment]!;
    if (this.#lessons.job.outer.carryOver) this.#handedIn[fragment] = own;
    if (this.#isExact) return this.#newExchange().contribute(fragment, await own, round);
    const packed = Promise.all([this.#exchange!, own]).then(
      ([exchange, numbers]) => [exchange, exchange.contribute(fragment, numbers.slice(), round, thrifty)] as const,
    );
    this.#exchange = packed.then(([exchange]) => exchange);
    return (await packed)[1];
  }

  #take(fragment: number, keep: Keep, place: number): void {
    const parameters = this.newest[fragment]!;
    const trainsOn = onlyMeasures(keep);
    const last = this.#deeds.at(-1);
    // From here on nothing matters of what was before.
    if (this.#isForgetful && !trainsOn) this.#deeds = [];
    // Whoever is asked for measurements alone would keep every version.
    else if (trainsOn && last?.kind === 'take' && last.fragment === fragment && onlyMeasures(last.kept))
      this.#deeds.pop();
    this.#deeds.push({ kind: 'take', fragment, parameters, kept: this.#kept(fragment, keep), place });
    this.#taken[fragment] = parameters;
    if (this.#lessons.job.outer.carryOver && !trainsOn) this.#received[fragment] = parameters;
  }

  #kept(fragment: number, keep: Keep): Take['kept'] {
    if (keep.kind === 'share') return keep;
    return keep.from === 'receipt'
      ? { kind: 'moved', from: this.#received[fragment]! }
      : { kind: 'moved', from: this.#handedIn[fragment]! };
  }

  #copy(fragment: number): Promise<Float32Array> {
    const { trainer } = this.#lessons;
    const [deeds, before, data, taken] = [[...this.#deeds], this.#state, this.#data!, [...this.#taken]];
    const done = trainer.inTurn(async (own) => {
      await resume(own, this.#seed, data, await before);
      for (const deed of deeds) await repeat(own, deed);
      const numbers = await own.snapshot(fragment);
      return { numbers, state: this.#isForgetful ? undefined : { own: await own.leave(), taken } };
    });
    if (!this.#isForgetful) {
      this.#deeds = [];
      this.#state = done.then(({ state }) => state!);
      this.#state.catch(() => {});
    }
    return done.then(({ numbers }) => numbers);
  }

  /** In full precision the parameters themselves are sent, and nothing is kept for the next time; unless its link may be too thin for that. */
  get #isExact(): boolean {
    const { job, fragments } = this.#lessons;
    const { upCodec, maxStaleness } = job.outer;
    return upCodec === 'f32' && maxStaleness === 0 && upCodecsOf(job.outer, fragments).length === 0;
  }

  /** Whether a client that takes global parameters keeps nothing of its own: then ten thousand need no more memory than one. */
  get #isForgetful(): boolean {
    const { inner, outer } = this.#lessons.job;
    return (
      outer.strategy !== 'scaffold' &&
      inner.optimizer === 'sgd' &&
      inner.sgdMomentum === 0 &&
      inner.precision !== 'float16' &&
      outer.fragments === 1 &&
      outer.localShare === 0 &&
      !(outer.carryOver || outer.exactOverlap || outer.oneStepDelay)
    );
  }

  #newExchange(): FragmentExchange {
    const { fragments, job } = this.#lessons;
    return new FragmentExchange(fragments, job.outer, this.newest);
  }

  /** In the order of its decisions, as packing waits for numbers. */
  #exchanging(change: (exchange: FragmentExchange) => void): void {
    this.#exchange = this.#exchange?.then((exchange) => {
      change(exchange);
      return exchange;
    });
  }
}

/** Whether global parameters change nothing of the island's own. */
const onlyMeasures = (kept: Keep | Take['kept']): boolean => kept.kind === 'share' && kept.share === 1;

async function resume(trainer: LocalTrainer, seed: number, data: ClientData, before: Stay): Promise<void> {
  await trainer.become(seed, data, before.own);
  for (const [fragment, parameters] of before.taken.entries())
    await trainer.take(fragment, parameters, { kind: 'share', share: 1 }, before.own.trainer.step);
}

async function repeat(trainer: LocalTrainer, deed: Deed): Promise<void> {
  if (deed.kind === 'take') {
    const { fragment, parameters, kept, place } = deed;
    const own: KeptProgress = kept.kind === 'share' ? kept : { kind: 'moved', from: await kept.from };
    return trainer.take(fragment, parameters, own, place);
  }
  for (let done = 0; done < deed.count; ) if ((await trainer.step()) !== null) done++;
}
