import type { Batch, BatchList, BatchSource } from '../../../data/batches.ts';
import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { isFragmented, keepsLocalParameters } from '../../../exchange/outer/round-properties.ts';
import { upCodecsOf } from '../../../exchange/outer/up-codecs.ts';
import type { EncodedFragment } from '../../../exchange/protocol/frame.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { RangePosition } from '../../../island/core/assigned-work.ts';
import { FragmentExchange } from '../../../island/core/fragment-exchange.ts';
import type { IslandEffect, Keep, Merged } from '../../../island/core/state.ts';
import type { KeptProgress } from '../../../island/core/trainer-interface.ts';
import type { LocalTrainer, SimulatedIslandState } from '../../../island/trainer/local-trainer.ts';
import type { SharedTrainer } from './shared-trainer.ts';

/** A client's training batches and the run's validation batches. */
export type ClientData = { readonly heldOut: BatchList } & (
  | { readonly batches: BatchSource; readonly tokensPerStep?: undefined }
  /** Batches that are built on demand. A step then counts as their mean number of scored tokens. */
  | { readonly batches: (number: number) => Promise<Batch>; readonly tokensPerStep: number }
);

/** Resources shared by all learners of a run. */
export interface LearningContext {
  readonly job: Job;
  readonly fragments: readonly Fragment[];
  readonly trainer: SharedTrainer;
  /** The trainer used for evaluation; may be the same as `trainer`. */
  readonly examiner: SharedTrainer;
  /** The initial parameters and optimizer state of a simulated island. */
  readonly fresh: SimulatedIslandState;
  /** Seed of each island's data order, by island name. */
  readonly seeds: ReadonlyMap<string, number>;
  /** @param shard assigned by the coordinator @param seed of the data order */
  dataOf(shard: number, seed: number): ClientData;
  /** The number of examples by which a shard is weighted, if the run has `outer.weightByExamples`. */
  readonly examplesOf?: ((shard: number) => number | undefined) | undefined;
}

/** An operation that is recorded but not yet computed. */
type Operation =
  | {
      readonly kind: 'steps';
      readonly count: number;
      readonly dataLead: number;
      readonly assigned: RangePosition | undefined;
    }
  | {
      readonly kind: 'take';
      readonly fragment: number;
      readonly parameters: Float32Array;
      readonly kept:
        | KeptProgress
        | { readonly kind: 'moved'; readonly from: Promise<Float32Array>; readonly scale?: number };
      readonly place: number;
    };

type Take = Operation & { readonly kind: 'take' };

interface Snapshot {
  readonly own: SimulatedIslandState;
  /** The global parameters that the island last applied: used for evaluation and as the FedProx anchor. */
  readonly taken: readonly Float32Array[];
}

/**
 * The tensors of a simulated island; the counterpart of `island/runtime.ts`. Training is lazy: steps and merges are
 * recorded, then replayed on the shared trainer when an update is needed. Steps that reach no update are never
 * computed.
 */
export class Learner {
  readonly #context: LearningContext;
  readonly #seed: number;
  #data: ClientData | undefined;
  /** The number of training examples that the island reports, if the run asks for it. */
  examples: number | undefined;
  /** Latest global parameters by fragment, as in the state machine. Islands share one array per version. */
  readonly newest: Float32Array[] = [];
  readonly #taken: Float32Array[] = [];
  readonly #received: Float32Array[] = [];
  readonly #uploaded: Promise<Float32Array>[] = [];
  #pending: Operation[] = [];
  /** The island's training state before the operations that are still queued. */
  #state: Snapshot | Promise<Snapshot>;
  #exchange: Promise<FragmentExchange> | undefined;

  constructor(lessons: LearningContext, name: string) {
    this.#context = lessons;
    this.#seed = lessons.seeds.get(name)!;
    this.#state = { own: lessons.fresh, taken: [] };
  }

  /** Assigns the island's data shard. */
  assign(shard: number): void {
    this.#data = this.#context.dataOf(shard, this.#seed);
    this.examples = this.#context.examplesOf?.(shard);
  }

  /** The training state that went into the island's last update. */
  async state(): Promise<SimulatedIslandState> {
    return (await this.#state).own;
  }

  /** Begins with the optimizer state of another island. Call it before the first step. */
  adoptOptimizer(donor: Promise<SimulatedIslandState>): void {
    const { fresh } = this.#context;
    this.#state = donor.then(({ trainer: { age, moments } }) => ({
      own: { ...fresh, trainer: { ...fresh.trainer, age, moments } },
      taken: [],
    }));
  }

  /** Records one inner step. @returns the number of scored tokens or examples */
  step(place: number, dataLead = 0, assigned?: RangePosition): number {
    const last = this.#pending.at(-1);
    if (last?.kind === 'steps' && last.dataLead === dataLead && last.assigned?.ranges === assigned?.ranges)
      this.#pending[this.#pending.length - 1] = { ...last, count: last.count + 1 };
    else this.#pending.push({ kind: 'steps', count: 1, dataLead, assigned });
    const { data, batch, inner } = this.#context.job;
    // Only text has tokens that do not count toward the loss (prompts and padding).
    if (!('paths' in data)) return batch;
    const own = this.#data!;
    if (own.tokensPerStep !== undefined) return own.tokensPerStep;
    let tokens = 0;
    for (let i = 0; i < inner.microBatches; i++)
      tokens += own.batches((place + dataLead) * inner.microBatches + i).count;
    return tokens;
  }

  /** @param place the state machine's position in the learning rate schedule */
  perform(effect: IslandEffect, place: number): void {
    switch (effect.kind) {
      case 'prepare':
        this.#exchange = this.#isExact ? undefined : Promise.resolve(this.#newExchange());
        for (const { index } of this.#context.fragments) this.#take(index, { kind: 'share', share: 0 }, place);
        return;
      case 'take':
        return this.#take(effect.fragment, effect.keep, effect.place);
      case 'read':
        this.#uploaded[effect.fragment] = this.#copy(effect.fragment);
        return;
      case 'rebase':
        return this.#updateExchange((exchange) => exchange.rebase(effect.fragment, effect.version));
      case 'show':
        return this.#show(effect.content, this.newest[effect.content.fragment]!);
      case 'reset': {
        const { fragment, round } = effect.content;
        const parameters = this.newest[fragment]!;
        return this.#updateExchange((exchange) => exchange.reset(fragment, parameters, round));
      }
      default:
        return;
    }
  }

  /** Receives a decoded merged fragment. @param isNews whether it is the latest version that the island has */
  open(content: Merged, parameters: Float32Array, isNews: boolean): void {
    this.#show(content, parameters);
    if (isNews) this.newest[content.fragment] = parameters;
  }

  #show({ fragment, version, round }: Pick<Merged, 'fragment' | 'version' | 'round'>, parameters: Float32Array): void {
    this.#updateExchange((exchange) => exchange.show(fragment, version, parameters, round));
  }

  /** Computes the local parameters of a fragment and encodes the update as a real island does. */
  async handIn({
    content,
    stepsSinceRead,
    thrifty,
  }: IslandEffect & { readonly kind: 'contribute' }): Promise<EncodedFragment> {
    const { fragment, round } = content;
    const own = stepsSinceRead === null ? this.#copy(fragment) : this.#uploaded[fragment]!;
    if (this.#context.job.outer.carryOver) this.#uploaded[fragment] = own;
    if (this.#isExact) return this.#newExchange().contribute(fragment, await own, round);
    const packed = Promise.all([this.#exchange!, own]).then(
      ([exchange, numbers]) => [exchange, exchange.contribute(fragment, numbers.slice(), round, thrifty)] as const,
    );
    this.#exchange = packed.then(([exchange]) => exchange);
    return (await packed)[1];
  }

  #take(fragment: number, keep: Keep, place: number): void {
    const parameters = this.newest[fragment]!;
    const trainsOn = isEvaluationOnly(keep);
    const last = this.#pending.at(-1);
    // Loading global parameters overwrites all local state here, so earlier queued operations can be dropped.
    if (this.#isStateless && !trainsOn) this.#pending = [];
    // Replace the previous evaluation-only load, or an island that only evaluates would retain every version.
    else if (trainsOn && last?.kind === 'take' && last.fragment === fragment && isEvaluationOnly(last.kept))
      this.#pending.pop();
    this.#pending.push({ kind: 'take', fragment, parameters, kept: this.#kept(fragment, keep), place });
    this.#taken[fragment] = parameters;
    if (this.#context.job.outer.carryOver && !trainsOn) this.#received[fragment] = parameters;
  }

  #kept(fragment: number, keep: Keep): Take['kept'] {
    if (keep.kind === 'share') return keep;
    return keep.from === 'receipt'
      ? { ...keep, from: this.#received[fragment]! }
      : { ...keep, from: this.#uploaded[fragment]! };
  }

  #copy(fragment: number): Promise<Float32Array> {
    const { trainer } = this.#context;
    const [operations, before, data, taken] = [[...this.#pending], this.#state, this.#data!, [...this.#taken]];
    const done = trainer.inTurn(async (own) => {
      await resume(own, this.#seed, data, await before);
      for (const operation of operations) await replay(own, operation);
      const numbers = await own.snapshot(fragment);
      return { numbers, state: this.#isStateless ? undefined : { own: await own.leave(), taken } };
    });
    if (!this.#isStateless) {
      this.#pending = [];
      this.#state = done.then(({ state }) => state!);
      this.#state.catch(() => {});
    }
    return done.then(({ numbers }) => numbers);
  }

  /** Whether uploads are stateless: f32 parameters, with no error feedback and no fallback codec for slow links. */
  get #isExact(): boolean {
    const { job, fragments } = this.#context;
    const { upCodec, maxStaleness } = job.outer;
    return upCodec === 'f32' && maxStaleness === 0 && upCodecsOf(job.outer, fragments).length === 0;
  }

  /** Whether global parameters overwrite all local state, so that memory does not grow with the client count. */
  get #isStateless(): boolean {
    const { inner, outer } = this.#context.job;
    return (
      outer.strategy !== 'scaffold' &&
      inner.optimizer === 'sgd' &&
      inner.sgdMomentum === 0 &&
      inner.precision !== 'float16' &&
      !isFragmented(outer) &&
      !keepsLocalParameters(outer) &&
      !outer.adaptiveOverlap &&
      outer.schedule !== 'measured'
    );
  }

  #newExchange(): FragmentExchange {
    const { fragments, job } = this.#context;
    return new FragmentExchange(fragments, job.outer, this.newest);
  }

  /** Queues a change of the codec state behind pending asynchronous encodings. */
  #updateExchange(change: (exchange: FragmentExchange) => void): void {
    this.#exchange = this.#exchange?.then((exchange) => {
      change(exchange);
      return exchange;
    });
  }
}

/** Whether the global parameters are only for evaluation and leave the local ones unchanged. */
const isEvaluationOnly = (kept: Keep | Take['kept']): boolean => kept.kind === 'share' && kept.share === 1;

async function resume(trainer: LocalTrainer, seed: number, data: ClientData, before: Snapshot): Promise<void> {
  await trainer.become(seed, data, before.own);
  for (const [fragment, parameters] of before.taken.entries())
    await trainer.take(fragment, parameters, { kind: 'share', share: 1 }, before.own.trainer.step);
}

async function replay(trainer: LocalTrainer, operation: Operation): Promise<void> {
  if (operation.kind === 'take') {
    const { fragment, parameters, kept, place } = operation;
    const own: KeptProgress = kept.kind === 'share' ? kept : { ...kept, from: await kept.from };
    return trainer.take(fragment, parameters, own, place);
  }
  const { count, dataLead, assigned } = operation;
  for (let done = 0; done < count;)
    if ((await trainer.step(dataLead, false, assigned && { ...assigned, steps: assigned.steps + done })) !== null)
      done++;
}
