import { slicesOf } from '../../../exchange/outer/slices.ts';
import type { NumberCodecName } from '../../../exchange/protocol/codec-names.ts';
import type { Content, EncodedFragment } from '../../../exchange/protocol/frame.ts';
import { type Floats, hold, isStored, release, retain } from '../../../util/floats.ts';
import { formatOf } from '../fragment-exchange.ts';
import type { SlicedUpdate } from '../platform.ts';
import { isNewerVersion } from '../rounds.ts';
import type { IslandEffect, Merged, Welcome } from '../state.ts';
import type { KeptProgress, StagingTrainer } from '../trainer-interface.ts';
import { malformedMessage } from '../transition.ts';
import type { SessionContext } from './context.ts';
import type { SessionHooks, UploadPlan } from './feature.ts';
import { Outbox, type Outgoing, type UpdateId } from './outbox.ts';
import { StagedTransfers } from './staged-transfers.ts';

type Contribute = IslandEffect & { readonly kind: 'contribute' };
type WithEncoding = UploadPlan & Required<Pick<UploadPlan, 'encoded'>>;

/** An update that is being encoded. `signed` resolves when it is complete. */
interface PreparedUpload {
  readonly signed: Promise<unknown>;
  send(): Promise<void>;
}

/** An update that is encoded sooner needs no report. */
const FIRST_REPORT_MS = 250;
const REPORT_MS = 1_000;

/** On a slower uplink, parallel slices gain nothing, and a lost connection would cost minutes of upload. */
const MIN_SLICED_BITS_PER_S = 1e7;

const keyOf = ({ fragment, version }: Pick<Merged, 'fragment' | 'version'>): string => `${fragment}:${version}`;

/** A snapshot for a second holder. One in memory is copied, because encoding transfers its buffer. */
const share = (snapshot: Floats): Floats => (isStored(snapshot) ? retain(snapshot) : snapshot.slice());

/**
 * The I/O of a round: uploads a fragment's update (`contribute`), decodes the merged fragment (`decode`) and loads it
 * into the trainer (`take`). Encoding, transfers and decoding overlap with training. With a staging trainer, so do the
 * transfers to and from its engine, which then holds the snapshots.
 */
export class FragmentSync {
  readonly #context: SessionContext;
  readonly #features: readonly SessionHooks[];
  readonly #outbox: Outbox;
  /** For overlap and carry-over: per fragment, the last snapshot and the global parameters last applied. */
  readonly #snapshots: Floats[] = [];
  readonly #applied: Floats[] = [];
  /** Downloaded merged fragments, by fragment and version, until they are decoded. A number names slices. */
  readonly #payloads = new Map<string, EncodedFragment['payload'] | number>();
  /** Decoded merged fragments that wait for the end of the current step. */
  readonly #decoded: { readonly content: Merged; readonly parameters: Floats }[] = [];
  #staged: StagedTransfers | undefined;
  /** Set if updates are uploaded in slices of this size. */
  #sliceElements: number | undefined;

  constructor(context: SessionContext, features: readonly SessionHooks[]) {
    this.#context = context;
    this.#features = features;
    this.#outbox = new Outbox(context.platform.identity);
  }

  onWelcome({ beginnings, uploads, manifest }: Welcome): void {
    const { connection, exchange } = this.#context;
    this.#outbox.welcomed(beginnings, uploads);
    const canSlice = connection.upload !== undefined && exchange.contributeSlices !== undefined;
    this.#sliceElements = canSlice ? manifest.sliceElements : undefined;
  }

  startFrom(parameters: readonly Floats[]): void {
    if (this.#context.state.work!.outer.carryOver)
      for (const [fragment, global] of parameters.entries()) hold(this.#applied, fragment, global);
  }

  /** Call once the trainer is prepared. */
  async useStaging(): Promise<void> {
    const { trainer } = this.#context;
    if (await trainer.canStage?.()) this.#staged = new StagedTransfers(trainer as StagingTrainer);
  }

  /** Resolves when the codec has every update so far. Await it before changing the base or state that they refer to. */
  async drained(): Promise<void> {
    await this.#staged?.drained;
  }

  get hasDecoded(): boolean {
    return this.#decoded.length > 0;
  }

  /** Snapshots a fragment for a later upload. */
  async read(fragment: number): Promise<void> {
    for (const feature of this.#features) await feature.onSnapshot?.();
    const staged = this.#staged;
    if (staged !== undefined) {
      const [seconds] = await this.#context.timed('copy', () => staged.capture(fragment));
      return this.#context.counters.took('exchangeS', seconds);
    }
    this.#keepSnapshot(fragment, await this.#context.coldSnapshot(fragment));
  }

  #keepSnapshot(fragment: number, snapshot: Floats): void {
    release(this.#snapshots[fragment]);
    this.#snapshots[fragment] = snapshot;
  }

  /** Snapshots a fragment at this step boundary, then encodes, signs and uploads the update in the background. */
  async contribute(effect: Contribute): Promise<void> {
    const context = this.#context;
    const { content } = effect;
    const { fragment, round } = content;
    const { run, outer } = context.state.work!;
    const id: UpdateId = { fragment, round, session: effect.masked?.sum.session };
    // Skip an update already in flight, except with carry-over, which counts carried steps from a new snapshot.
    if (!outer.carryOver && this.#outbox.isLeaving(id)) return;
    const partial = this.#outbox.underWay(content, id.session);
    if (partial !== undefined) return this.#enqueue(id, () => this.#upload(partial.outgoing, partial.from));
    const partialSlices = this.#outbox.slicesUnderWay(content);
    if (partialSlices !== undefined) return this.#enqueue(id, () => this.#uploadSlices(partialSlices));

    context.platform.privacy?.beforeUpload(run);
    const isSlow = (context.state.thin?.upBitsPerS ?? Number.POSITIVE_INFINITY) < MIN_SLICED_BITS_PER_S;
    const stopReports = this.#reportEncoding(fragment);
    try {
      const { signed, send } = await (this.#sliceElements === undefined || isSlow
        ? this.#prepareWhole(effect, id)
        : this.#prepareSlices(effect, this.#sliceElements));
      this.#enqueue(id, async () => void (await Promise.all([signed.finally(stopReports), send()])));
    } catch (error) {
      stopReports();
      throw error;
    }
    context.reportProgress();
  }

  /** Keeps the merge waiting while an update is prepared. @returns a function that ends the reports */
  #reportEncoding(fragment: number): () => void {
    const report = (): void => {
      this.#context.send({ kind: 'encoding', fragment });
      timer = setTimeout(report, REPORT_MS);
    };
    let timer = setTimeout(report, FIRST_REPORT_MS);
    return () => clearTimeout(timer);
  }

  async #prepareWhole(effect: Contribute, { session }: UpdateId): Promise<PreparedUpload> {
    const { run } = this.#context.state.work!;
    const plan = await this.#encode(effect);
    const signed = this.#outbox.sign(run, effect.content, plan.encoded, session);
    const send = async (): Promise<void> => {
      const outgoing = await signed;
      plan.beforeUpload?.(outgoing.hash);
      await this.#upload(outgoing, 0);
    };
    return { signed, send };
  }

  /** The upload begins at once, and each slice leaves when it is encoded. Verified and masked updates are never sliced. */
  async #prepareSlices(effect: Contribute, sliceElements: number): Promise<PreparedUpload> {
    const context = this.#context;
    const { content, thrifty } = effect;
    const { fragment, version, round, steps, tokens } = content;
    const { run, outer } = context.state.work!;
    const encode = async (own: Floats) => {
      const { slices, done } = context.exchange.contributeSlices!(fragment, own, round, thrifty, sliceElements);
      context.inBackground(() => context.traced('exchange', 'pack', () => done).finally(() => release(own)));
      return slices;
    };
    const own = await this.#snapshotFor(effect);
    const { length } = context.newest[fragment]!;
    const encoding = own === undefined ? this.#staged!.withSnapshot(fragment, length, encode) : encode(own);
    const payloads = slicesOf(length, sliceElements).map(async (_, slice) => (await encoding)[slice]!);
    const { form, codec } = formatOf(outer, thrifty);
    const fields = { fragment, version, round, steps, tokens, form, codec: codec as NumberCodecName };
    const update = this.#outbox.signSlices(run, fields, payloads);
    return { signed: update.signature, send: () => this.#uploadSlices(update) };
  }

  /**
   * Takes the snapshot, unless the round has one.
   * @returns the snapshot, which the caller releases; undefined if the trainer's staging area holds it
   */
  async #snapshotFor({ content: { fragment }, stepsSinceRead }: Contribute): Promise<Floats | undefined> {
    if (this.#staged !== undefined) return void (stepsSinceRead === null && (await this.read(fragment)));
    if (stepsSinceRead !== null) return share(this.#snapshots[fragment]!);
    const own = await this.#context.coldSnapshot(fragment);
    if (this.#context.state.work!.outer.carryOver) this.#keepSnapshot(fragment, share(own));
    return own;
  }

  /** Starts to encode a whole update. */
  async #encode(effect: Contribute): Promise<WithEncoding> {
    const context = this.#context;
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

  #enqueue(id: UpdateId, send: () => Promise<void>): void {
    this.#context.inBackground(() => this.#outbox.leave(id, send));
  }

  async #upload(outgoing: Outgoing, from: number): Promise<void> {
    const { state, connection } = this.#context;
    // If the connection was lost, the coordinator pulls the update again after the reconnection.
    if (state.link !== 'joined') return;
    await this.#context.traced('upload', 'contribution', () => connection.transfer(outgoing, from));
  }

  async #uploadSlices(update: SlicedUpdate): Promise<void> {
    const { state, connection } = this.#context;
    if (state.link !== 'joined') return;
    await this.#context.traced('upload', 'contribution', () => connection.upload!(update));
  }

  /** Holds a downloaded merged fragment until the state machine asks to decode it. */
  store(content: Content & { readonly kind: 'merged' }, payload: EncodedFragment['payload'] | number): void {
    const { fragment, sameAs } = content;
    const merged = sameAs === undefined ? payload : this.#outbox.payloadOf(fragment, sameAs);
    if (merged === undefined) throw malformedMessage('referred to an update that this island has not uploaded');
    this.#payloads.set(keyOf(content), merged);
  }

  /** Decodes a merged fragment in the background, for {@link applyDecoded}. */
  decode(content: Merged): void {
    const { exchange, connection } = this.#context;
    const { fragment, version, round, form, codec } = content;
    const payload = this.#payloads.get(keyOf(content))!;
    this.#payloads.delete(keyOf(content));
    this.#context.inBackground(async () => {
      if (this.#staged !== undefined) await this.#staged.drained;
      const decode = (): Promise<Floats> =>
        typeof payload === 'number'
          ? exchange.receiveSlices!(payload, fragment, version, round)
          : exchange.receive(fragment, version, { form, codec, payload }, round);
      const parameters = await this.#context.traced('exchange', 'open', decode);
      const staged = this.#staged;
      if (staged !== undefined)
        await this.#context.traced('exchange', 'stage', () => staged.stage(fragment, parameters));
      this.#decoded.push({ content, parameters });
      connection.wake();
    });
  }

  /** Passes the decoded fragments to the state machine. Call between steps. */
  async applyDecoded(): Promise<void> {
    for (let next = this.#decoded.shift(); next !== undefined; next = this.#decoded.shift()) {
      const { content, parameters } = next;
      if (isNewerVersion(this.#context.state, content)) {
        hold(this.#context.newest, content.fragment, parameters);
        this.#outbox.merged(content.fragment);
      }
      release(parameters);
      await this.#context.dispatch({ kind: 'opened', content });
    }
  }

  /** Loads a fragment's latest global parameters into the trainer. */
  async take(effect: IslandEffect & { readonly kind: 'take' }): Promise<void> {
    const { newest, counters } = this.#context;
    const { fragment, keep } = effect;
    const [seconds] = await this.#context.timed('take', () => this.#load(effect));
    counters.took('exchangeS', seconds);
    const isForEvaluation = keep.kind === 'share' && keep.share === 1;
    if (this.#context.state.work!.outer.carryOver && !isForEvaluation) hold(this.#applied, fragment, newest[fragment]!);
  }

  async #load({ fragment, keep, place }: IslandEffect & { readonly kind: 'take' }): Promise<void> {
    const { trainer, newest } = this.#context;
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
