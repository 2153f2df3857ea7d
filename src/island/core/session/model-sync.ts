import type { Fragment } from '../../../exchange/outer/fragments/fragments.ts';
import type { NumberCodecName } from '../../../exchange/protocol/codec-names.ts';
import type { Content, EncodedFragment } from '../../../exchange/protocol/frame.ts';
import type { FragmentClock } from '../fragment-clock.ts';
import type { EncodedSlice, Incoming, SlicedUpdate } from '../platform.ts';
import type { IslandEffect, Merged, Welcome } from '../state.ts';
import type { SessionContext } from './context.ts';
import type { UploadPlan } from './feature.ts';
import { Outbox, type Outgoing, type UpdateId } from './outbox.ts';

export type Effect<K extends IslandEffect['kind']> = IslandEffect & { readonly kind: K };
export type Contribute = Effect<'contribute'>;
export type WithEncoding = UploadPlan & Required<Pick<UploadPlan, 'encoded'>>;
export type ModelContent = Content & { readonly kind: 'global' | 'merged' };
export type Download = Incoming & { readonly kind: 'received' };

export interface EncodedSlices extends Pick<EncodedFragment, 'form' | 'codec'> {
  readonly slices: readonly Promise<EncodedSlice>[];
}

/** An update that is being encoded. `signed` resolves when it is complete. */
interface PreparedUpload {
  readonly signed: Promise<unknown>;
  send(): Promise<void>;
}

/** An update that is encoded sooner needs no report. */
const FIRST_REPORT_MS = 250;
const REPORT_MS = 1_000;

/**
 * The I/O of a round: uploads a fragment's update (`contribute`), decodes the merged fragment (`decode`) and loads it
 * into the trainer (`take`). Encoding, transfers and decoding overlap with training.
 *
 * This class signs and uploads. A subclass holds the global model and the codec state: `FragmentSync` in this process,
 * and `OwnerSync` on the ranks of a training loop.
 */
export abstract class ModelSync {
  protected readonly context: SessionContext;
  protected readonly outbox: Outbox;
  /** Set if the connection takes updates in slices of this size. */
  #sliceElements: number | undefined;

  constructor(context: SessionContext) {
    this.context = context;
    this.outbox = new Outbox(context.platform.identity);
  }

  /** Called once the trainer is prepared, with the model that it has. */
  abstract begin(fragments: readonly Fragment[]): Promise<void>;
  /** A download begins. It is announced only if its slices wait for that (`SliceAssembly.held`). */
  announce?(content: ModelContent): void;
  /** Holds a downloaded fragment until the state machine decides what it is for. */
  abstract store(content: ModelContent, download: Download): void | Promise<void>;
  /** The content hash of a fragment's latest version. */
  abstract hashOf(fragment: number): Promise<string>;
  /** Snapshots a fragment for a later upload. */
  abstract read(fragment: number): Promise<void>;
  /** Decodes a merged fragment in the background, for {@link applyDecoded}. */
  abstract decode(content: Merged): void;
  abstract get hasDecoded(): boolean;
  /** Passes the decoded fragments to the state machine. Call between steps. */
  abstract applyDecoded(): Promise<void>;
  /** Loads a fragment's latest global parameters into the trainer. */
  abstract take(effect: Effect<'take'>): Promise<void>;
  /** Changes the versions that the codec refers to. */
  abstract setVersion(effect: Effect<'rebase' | 'show' | 'reset'>): Promise<void>;
  /** Saves the trainer's checkpoint with the codec state. */
  abstract save(checkpoint: string | null, clocks: readonly FragmentClock[]): Promise<void>;
  /** Restores the trainer's checkpoint. @returns its clocks, if the run has not advanced */
  abstract restore(checkpoint: string | null, loadsCodecState: boolean): Promise<readonly FragmentClock[] | null>;

  /** Whether to upload the next update in slices, if the connection can. */
  protected abstract get prefersSlices(): boolean;
  /** Both take the snapshot, unless the round has one, and start to encode it. */
  protected abstract encodeWhole(effect: Contribute): Promise<WithEncoding>;
  protected abstract encodeSlices(effect: Contribute, sliceElements: number): Promise<EncodedSlices>;

  onWelcome({ beginnings, uploads, manifest }: Welcome): void {
    this.outbox.welcomed(beginnings, uploads);
    this.#sliceElements = this.context.connection.upload === undefined ? undefined : manifest.sliceElements;
  }

  /** Snapshots a fragment at this step boundary, then encodes, signs and uploads the update in the background. */
  async contribute(effect: Contribute): Promise<void> {
    const context = this.context;
    const { content } = effect;
    const { fragment, round } = content;
    const { run, outer } = context.state.work!;
    const id: UpdateId = { fragment, round, session: effect.masked?.sum.session };
    // Skip an update already in flight, except with carry-over, which counts carried steps from a new snapshot.
    if (!outer.carryOver && this.outbox.isLeaving(id)) return;
    const partial = this.outbox.underWay(content, id.session);
    if (partial !== undefined) return this.#enqueue(id, () => this.#upload(partial.outgoing, partial.from));
    const partialSlices = this.outbox.slicesUnderWay(content);
    if (partialSlices !== undefined) return this.#enqueue(id, () => this.#uploadSlices(partialSlices));

    context.platform.privacy?.beforeUpload(run);
    const stopReports = this.#reportEncoding(fragment);
    try {
      const { signed, send } = await (this.#sliceElements === undefined || !this.prefersSlices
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
      this.context.send({ kind: 'encoding', fragment });
      timer = setTimeout(report, REPORT_MS);
    };
    let timer = setTimeout(report, FIRST_REPORT_MS);
    return () => clearTimeout(timer);
  }

  async #prepareWhole(effect: Contribute, { session }: UpdateId): Promise<PreparedUpload> {
    const { run } = this.context.state.work!;
    const plan = await this.encodeWhole(effect);
    const signed = this.outbox.sign(run, effect.content, plan.encoded, session);
    const send = async (): Promise<void> => {
      const outgoing = await signed;
      plan.beforeUpload?.(outgoing.hash);
      await this.#upload(outgoing, 0);
    };
    return { signed, send };
  }

  /** The upload begins at once, and each slice leaves when it is encoded. Verified and masked updates are never sliced. */
  async #prepareSlices(effect: Contribute, sliceElements: number): Promise<PreparedUpload> {
    const { fragment, version, round, steps, tokens } = effect.content;
    const { form, codec, slices } = await this.encodeSlices(effect, sliceElements);
    const fields = { fragment, version, round, steps, tokens, form, codec: codec as NumberCodecName };
    const update = this.outbox.signSlices(this.context.state.work!.run, fields, slices);
    return { signed: update.signature, send: () => this.#uploadSlices(update) };
  }

  #enqueue(id: UpdateId, send: () => Promise<void>): void {
    this.context.inBackground(() => this.outbox.leave(id, send));
  }

  async #upload(outgoing: Outgoing, from: number): Promise<void> {
    const { state, connection } = this.context;
    // If the connection was lost, the coordinator pulls the update again after the reconnection.
    if (state.link !== 'joined') return;
    await this.context.traced('upload', 'contribution', () => connection.transfer(outgoing, from));
  }

  async #uploadSlices(update: SlicedUpdate): Promise<void> {
    const { state, connection } = this.context;
    if (state.link !== 'joined') return;
    await this.context.traced('upload', 'contribution', () => connection.upload!(update));
  }
}
