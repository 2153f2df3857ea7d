import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import { slicesOf } from '../../../exchange/outer/slices.ts';
import { decodeFloats, type EncodedFragment } from '../../../exchange/protocol/frame.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { sliceHash } from '../../../exchange/protocol/slices.ts';
import { type Floats, hold, isStored, release, retain } from '../../../util/floats.ts';
import type { FragmentClock } from '../fragment-clock.ts';
import { formatOf } from '../fragment-exchange.ts';
import { isNewerVersion } from '../rounds.ts';
import type { Merged } from '../state.ts';
import { isWanted } from '../state-machine.ts';
import type { KeptProgress, StagingTrainer } from '../trainer-interface.ts';
import { malformedMessage } from '../transition.ts';
import type { SessionContext } from './context.ts';
import type { SessionHooks, UploadPlan } from './feature.ts';
import {
  type Contribute,
  type Download,
  type Effect,
  type EncodedSlices,
  type ModelContent,
  ModelSync,
  type WithEncoding,
} from './model-sync.ts';
import { StagedTransfers } from './staged-transfers.ts';

/** On a slower uplink, parallel slices gain nothing, and a lost connection would cost minutes of upload. */
const MIN_SLICED_BITS_PER_S = 1e7;

const keyOf = ({ fragment, version }: Pick<Merged, 'fragment' | 'version'>): string => `${fragment}:${version}`;

/** A snapshot for a second holder. One in memory is copied, because encoding transfers its buffer. */
const share = (snapshot: Floats): Floats => (isStored(snapshot) ? retain(snapshot) : snapshot.slice());

/**
 * Holds the global model in this process, and the codec state in its exchange thread. With a staging trainer, the
 * transfers to and from its engine, which then holds the snapshots, also overlap with training.
 */
export class FragmentSync extends ModelSync {
  readonly #features: readonly SessionHooks[];
  /** For overlap and carry-over: per fragment, the last snapshot and the global parameters last applied. */
  readonly #snapshots: Floats[] = [];
  readonly #applied: Floats[] = [];
  /** Downloaded merged fragments, by fragment and version, until they are decoded. A number names slices. */
  readonly #payloads = new Map<string, EncodedFragment['payload'] | number>();
  /** Decoded merged fragments that wait for the end of the current step. */
  readonly #decoded: { readonly content: Merged; readonly parameters: Floats }[] = [];
  #staged: StagedTransfers | undefined;

  constructor(context: SessionContext, features: readonly SessionHooks[]) {
    super(context);
    this.#features = features;
  }

  async begin(fragments: readonly Fragment[]): Promise<void> {
    const { trainer, exchange, newest, state } = this.context;
    const { outer } = state.work!;
    await exchange.prepare(fragments, outer, [...newest]);
    if (outer.carryOver) for (const [fragment, global] of newest.entries()) hold(this.#applied, fragment, global);
    if (await trainer.canStage?.()) this.#staged = new StagedTransfers(trainer as StagingTrainer);
  }

  hashOf(fragment: number): Promise<string> {
    return contentHash(this.context.globalBytes(fragment));
  }

  async setVersion(effect: Effect<'rebase' | 'show' | 'reset'>): Promise<void> {
    const { exchange, newest } = this.context;
    // The codec must have every update so far before their base changes.
    await this.#staged?.drained;
    if (effect.kind === 'rebase') return exchange.rebase(effect.fragment, effect.version);
    const { fragment, version, round } = effect.content;
    if (effect.kind === 'show') return exchange.show(fragment, version, newest[fragment]!, round);
    return exchange.reset(fragment, newest[fragment]!, round);
  }

  async save(checkpoint: string | null, clocks: readonly FragmentClock[]): Promise<void> {
    const { trainer, exchange, longTask } = this.context;
    const codecState = await exchange.save();
    await longTask(trainer.save(checkpoint, clocks, codecState).finally(() => codecState.residuals.forEach(release)));
  }

  async restore(checkpoint: string | null, loadsCodecState: boolean): Promise<readonly FragmentClock[] | null> {
    const { trainer, exchange, state } = this.context;
    const versions = state.clocks.map(({ version }) => version);
    const saved = await trainer.restore(checkpoint, versions);
    try {
      if (saved !== null && loadsCodecState) await exchange.load(saved.exchange);
    } finally {
      saved?.exchange.residuals.forEach(release);
    }
    return saved?.clocks ?? null;
  }

  protected get prefersSlices(): boolean {
    const { exchange, state } = this.context;
    const isSlow = (state.thin?.upBitsPerS ?? Number.POSITIVE_INFINITY) < MIN_SLICED_BITS_PER_S;
    return exchange.contributeSlices !== undefined && !isSlow;
  }

  get hasDecoded(): boolean {
    return this.#decoded.length > 0;
  }

  async read(fragment: number): Promise<void> {
    for (const feature of this.#features) await feature.onSnapshot?.();
    const staged = this.#staged;
    if (staged !== undefined) {
      const [seconds] = await this.context.timed('copy', () => staged.capture(fragment));
      return this.context.counters.took('exchangeS', seconds);
    }
    this.#keepSnapshot(fragment, await this.context.coldSnapshot(fragment));
  }

  #keepSnapshot(fragment: number, snapshot: Floats): void {
    release(this.#snapshots[fragment]);
    this.#snapshots[fragment] = snapshot;
  }

  protected async encodeSlices(effect: Contribute, sliceElements: number): Promise<EncodedSlices> {
    const context = this.context;
    const { content, thrifty } = effect;
    const { fragment, round } = content;
    const encode = async (own: Floats) => {
      const { slices, done } = context.exchange.contributeSlices!(fragment, own, round, thrifty, sliceElements);
      context.inBackground(() => context.traced('exchange', 'pack', () => done).finally(() => release(own)));
      return slices;
    };
    const own = await this.#snapshotFor(effect);
    const { length } = context.newest[fragment]!;
    const encoding = own === undefined ? this.#staged!.withSnapshot(fragment, length, encode) : encode(own);
    const slices = slicesOf(length, sliceElements).map(async (_, slice) => {
      const payload = await (await encoding)[slice]!;
      return { payload, hash: await sliceHash(payload) };
    });
    return { ...formatOf(context.state.work!.outer, thrifty), slices };
  }

  /**
   * Takes the snapshot, unless the round has one.
   * @returns the snapshot, which the caller releases; undefined if the trainer's staging area holds it
   */
  async #snapshotFor({ content: { fragment }, stepsSinceRead }: Contribute): Promise<Floats | undefined> {
    if (this.#staged !== undefined) return void (stepsSinceRead === null && (await this.read(fragment)));
    if (stepsSinceRead !== null) return share(this.#snapshots[fragment]!);
    const own = await this.context.coldSnapshot(fragment);
    if (this.context.state.work!.outer.carryOver) this.#keepSnapshot(fragment, share(own));
    return own;
  }

  protected async encodeWhole(effect: Contribute): Promise<WithEncoding> {
    const context = this.context;
    const { content, thrifty } = effect;
    const { fragment, round } = content;
    const encode = (own: Floats): Promise<EncodedFragment> =>
      context.traced('exchange', 'pack', () => {
        let encoded: Promise<EncodedFragment> | undefined;
        for (const feature of this.#features) encoded ??= feature.encode?.(effect, own);
        return encoded ?? context.exchange.contribute(fragment, own, round, thrifty);
      });
    const own = await this.#snapshotFor(effect);
    if (own === undefined)
      return { encoded: this.#staged!.withSnapshot(fragment, context.newest[fragment]!.length, encode) };
    let plan: UploadPlan | undefined;
    for (const feature of this.#features) plan ??= await feature.planUpload?.(effect, own);
    return { ...plan, encoded: (plan?.encoded ?? encode(own)).finally(() => release(own)) };
  }

  store(content: ModelContent, { payload, slices, sink }: Download): void {
    if (content.kind === 'global') {
      const { state, newest } = this.context;
      const stored = sink?.takeFloats?.();
      if (isWanted(state, content)) hold(newest, content.fragment, stored ?? decodeFloats(payload));
      return release(stored);
    }
    const { fragment, sameAs } = content;
    const merged = sameAs === undefined ? (slices ?? payload) : this.outbox.payloadOf(fragment, sameAs);
    if (merged === undefined) throw malformedMessage('referred to an update that this island has not uploaded');
    this.#payloads.set(keyOf(content), merged);
  }

  decode(content: Merged): void {
    const { exchange, connection } = this.context;
    const { fragment, version, round, form, codec } = content;
    const payload = this.#payloads.get(keyOf(content))!;
    this.#payloads.delete(keyOf(content));
    this.context.inBackground(async () => {
      if (this.#staged !== undefined) await this.#staged.drained;
      const decode = (): Promise<Floats> =>
        typeof payload === 'number'
          ? exchange.receiveSlices!(payload, fragment, version, round)
          : exchange.receive(fragment, version, { form, codec, payload }, round);
      const parameters = await this.context.traced('exchange', 'open', decode);
      const staged = this.#staged;
      if (staged !== undefined)
        await this.context.traced('exchange', 'stage', () => staged.stage(fragment, parameters));
      this.#decoded.push({ content, parameters });
      connection.wake();
    });
  }

  async applyDecoded(): Promise<void> {
    for (let next = this.#decoded.shift(); next !== undefined; next = this.#decoded.shift()) {
      const { content, parameters } = next;
      if (isNewerVersion(this.context.state, content)) {
        hold(this.context.newest, content.fragment, parameters);
        this.outbox.merged(content.fragment);
      }
      release(parameters);
      await this.context.dispatch({ kind: 'opened', content });
    }
  }

  async take(effect: Effect<'take'>): Promise<void> {
    const { newest, counters } = this.context;
    const { fragment, keep } = effect;
    const [seconds] = await this.context.timed('take', () => this.#load(effect));
    counters.took('exchangeS', seconds);
    const isForEvaluation = keep.kind === 'share' && keep.share === 1;
    if (this.context.state.work!.outer.carryOver && !isForEvaluation) hold(this.#applied, fragment, newest[fragment]!);
  }

  async #load({ fragment, keep, place }: Effect<'take'>): Promise<void> {
    const { trainer, newest } = this.context;
    const [parameters, staged] = [newest[fragment]!, this.#staged];
    const id = staged?.idOf(parameters);
    if (id !== undefined && (keep.kind === 'share' || keep.from === 'handing-in'))
      return staged!.trainer.takeStaged(fragment, id, keep, place);
    const snapshot = (): Floats | Promise<Floats> =>
      staged?.withSnapshot(fragment, parameters.length, async (own) => own) ?? this.#snapshots[fragment]!;
    const kept: KeptProgress =
      keep.kind === 'share'
        ? keep
        : { ...keep, from: keep.from === 'receipt' ? this.#applied[fragment]! : await snapshot() };
    return trainer.take(fragment, parameters, kept, place);
  }
}
