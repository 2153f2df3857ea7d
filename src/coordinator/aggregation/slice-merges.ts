/** Carries out one merge on all slices of a fragment, and chooses what the log keeps of it. */
import { type Agreement, agreementOf } from '../../exchange/outer/agreement.ts';
import { isBuiltInAveraging } from '../../exchange/outer/average.ts';
import { encodedBytes, pasteNumbers } from '../../exchange/outer/codecs/numbers.ts';
import { mergedCodec, sendsWhole } from '../../exchange/outer/settings.ts';
import type { OuterRates } from '../../exchange/outer/strategies.ts';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import { freeNow } from '../../util/floats.ts';
import { type LoggedMerge, type MergeLog, NO_BLOB } from '../store/merge-log.ts';
import type { AggregationSettings, MaskedSumInput, Weights } from './aggregation.ts';
import { redoOf } from './merge-replay.ts';
import type { Encoding, MergedSlice, Payload, Sending, SentPayload, SliceUpdate, StepRequest } from './slice-calls.ts';
import { eachSlice, type OwnedSlice, type SliceMap } from './slice-map.ts';
import type { TransientBlobs } from './transient-blobs.ts';
import { allEnded } from './turns.ts';
import { numbersOf, squaresOfUpload, type Upload, type Uploads } from './uploads.ts';
import type { Redo } from './worker-place.ts';

export interface MergeResult {
  /** The broadcast. Its payload is empty if the merge was told not to join the slices. */
  readonly encoded: EncodedFragment;
  /** Without a blob store: the float32 pseudo-gradient, which the caller stores as `hash`. Otherwise empty. */
  readonly delta: Uint8Array<ArrayBuffer>;
  /** Set if the merge copied one island's parameters, which take the place of the pseudo-gradient. */
  readonly isCopy?: true;
  readonly hash: string;
  readonly logged: LoggedMerge;
  readonly agreement: Agreement;
  /** The fraction of updates whose norm was within the adaptive clipping bound. */
  readonly within?: number;
}

/** A slice for islands to download. */
export interface SentSlice {
  readonly slice: number;
  /** The payload's SHA-256. */
  readonly hash: string;
  /** Undefined if the payload is the blob `hash`, which is kept until {@link release}. */
  readonly payload: Payload | undefined;
  release(): void;
}

/** The callbacks run in the turn of their call, so they must not wait for another call of the aggregation. */
export interface SliceListener {
  onSlice(slice: SentSlice): Promise<void> | void;
  /** Have the workers write the slices to the blob store. */
  readonly asBlobs?: boolean;
}

export interface MergeOptions extends Partial<SliceListener> {
  /** With a blob store: called once, as soon as the log's blobs are durable, and awaited before the first slice. */
  commit?(logged: LoggedMerge): Promise<unknown>;
  /** Whether the result has the whole broadcast. Default true. */
  readonly joins?: boolean;
}

export interface SliceMergesOptions {
  readonly map: SliceMap;
  readonly uploads: Uploads;
  readonly transient: TransientBlobs;
  readonly settings: AggregationSettings;
  readonly hasBlobs: boolean;
  /** Whether the log holds Δ slice by slice. */
  readonly isDistributed: boolean;
  readonly mayLogUploads: boolean;
}

type Decision = NonNullable<MergeLog['decision']>;

interface Input {
  readonly island: string;
  readonly weight: number;
  readonly squares: number;
  readonly upload: Upload;
}

interface Plan {
  readonly rates?: OuterRates | undefined;
  /** Set if the log keeps the uploads. */
  readonly decision?: Decision | undefined;
  /** Their blobs by slice, if all are stored already. */
  readonly stored?: string[][] | undefined;
}

type MergeSlice = (
  owner: OwnedSlice,
  request: StepRequest,
  redo: (merged: MergedSlice) => Redo,
) => Promise<MergedSlice>;

/** A step along updates of a smaller norm cannot overflow float32, not even in Adam's squares. */
const MAX_SAFE_NORM = 1e15;

const sendingOf = ({ onSlice, asBlobs = false, joins = true }: MergeOptions): Sending => ({
  asBytes: joins || (onSlice !== undefined && !asBlobs),
  isHashed: onSlice !== undefined,
  asBlob: onSlice !== undefined && asBlobs,
});

export class SliceMerges {
  readonly broadcast: Encoding;
  /** Outer steps taken, by fragment. A merge counts once all its slices are done. */
  steps: number[] = [];
  readonly #options: SliceMergesOptions;
  /** The fragments whose latest merge did not log its uploads. */
  readonly #crowded = new Set<number>();
  /** Whether a step may fail. It then precedes its commit, because a failing merge would block every replay. */
  #mayOverflow: boolean;

  constructor(options: SliceMergesOptions) {
    const { settings } = options;
    this.#options = options;
    this.broadcast = { form: sendsWhole(settings) ? 'parameters' : 'update', codec: mergedCodec(settings) };
    this.#mayOverflow = this.broadcast.codec === 'f16';
  }

  /** Whether the next merge will probably log a fragment's uploads, which have `bytes` so far. */
  expectsToLog(fragment: number, bytes: number): boolean {
    return !this.#crowded.has(fragment) && this.#logsUploads(fragment, bytes);
  }

  merge(
    fragment: number,
    weights: Weights,
    rates: OuterRates | undefined,
    options: MergeOptions,
  ): Promise<MergeResult> {
    const { map, uploads } = this.#options;
    const present = weights.filter(({ weight }) => weight > 0);
    const inputs = this.#inputs(fragment, present);
    const decision = this.#decide(fragment, inputs, rates);
    const updates = map.of(fragment).map((owner) => updatesOf(owner, inputs));
    const stored =
      decision !== undefined && inputs.every(({ upload }) => upload.isStored)
        ? updates.map((own) => own.map((update) => update.stored!.blob))
        : undefined;
    // Before the commit, whose outcome may stay unknown.
    if (stored !== undefined) for (const { upload } of inputs) uploads.leaveToLog(upload);
    if (inputs.some(({ squares }) => squares > MAX_SAFE_NORM ** 2)) this.#mayOverflow = true;
    const change = Symbol('merge');
    return this.#run(fragment, { rates, decision, stored }, options, ({ place, slice }, request, redo) =>
      place.change(change, 'merge', [{ ...request, updates: updates[slice]!, rule: rates }], redo),
    );
  }

  /** Like {@link mergeSum}, it needs a whole fragment, whose worker is not replaced. */
  mergeReduced(fragment: number, scales: Weights, rates: OuterRates | undefined): Promise<MergeResult> {
    const inputs = this.#inputs(fragment, scales);
    return this.#run(fragment, { rates }, {}, (owner, request) =>
      owner.place.call('mergeReduced', [{ ...request, updates: updatesOf(owner, inputs), rule: rates }]),
    );
  }

  mergeSum(fragment: number, sum: MaskedSumInput): Promise<MergeResult> {
    return this.#run(fragment, {}, {}, ({ place }, request) => place.call('mergeSum', [request, sum]));
  }

  /** Sends the float32 slices of the current version. */
  current(fragment: number, listener: SliceListener): Promise<void> {
    const sending = sendingOf({ ...listener, joins: false });
    return eachSlice(this.#options.map.of(fragment), async ({ place, unit, slice }) =>
      this.#emit(listener, slice, await place.call('current', [unit, sending])),
    );
  }

  #inputs(fragment: number, weights: Weights): readonly Input[] {
    return weights.map(({ island, weight }) => {
      const upload = this.#options.uploads.pending(fragment, island);
      return { island, weight, squares: squaresOfUpload(upload), upload };
    });
  }

  /** Full parameters are never smaller than Δ, so every logged upload is a difference. */
  #logsUploads(fragment: number, bytes: number): boolean {
    const { map, settings, hasBlobs, mayLogUploads } = this.#options;
    // A plug-in's rule need not give the same average twice.
    const isRepeatable = isBuiltInAveraging(settings.averaging);
    return hasBlobs && mayLogUploads && isRepeatable && bytes < 4 * map.fragments[fragment]!.elements;
  }

  #decide(fragment: number, inputs: readonly Input[], rates: OuterRates | undefined): Decision | undefined {
    const updates = inputs.map(({ upload: { codec, bytes }, weight, squares }) => ({ codec, bytes, weight, squares }));
    const { averaging, faultyShare, normBound } = this.#options.settings;
    const bytes = updates.reduce((sum, update) => sum + update.bytes, 0);
    this.#crowded.delete(fragment);
    if (this.#logsUploads(fragment, bytes)) return { updates, rule: { averaging, faultyShare, normBound, ...rates } };
    this.#crowded.add(fragment);
    return undefined;
  }

  #keptFor({ decision, stored }: Plan): StepRequest['log'] {
    if (decision !== undefined) return stored === undefined ? 'uploads' : 'nothing';
    if (!this.#options.hasBlobs) return 'returned-delta';
    return this.#options.isDistributed ? 'delta' : 'whole-delta';
  }

  #loggedOf(plan: Plan, merged: readonly MergedSlice[]): LoggedMerge {
    const { decision, stored = merged.map(({ logged }) => [logged!]) } = plan;
    const { sliceElements } = this.#options.map;
    const copy = merged[0]?.isCopy && { isCopy: true as const };
    if (decision === undefined && !this.#options.isDistributed) return { blob: merged[0]!.logged!, ...copy };
    const log = {
      ...(sliceElements !== undefined && { sliceElements }),
      slices: stored,
      ...(decision && { decision }),
    };
    return { blob: NO_BLOB, ...copy, log };
  }

  async #run(fragment: number, plan: Plan, options: MergeOptions, mergeSlice: MergeSlice): Promise<MergeResult> {
    const { map, settings, hasBlobs } = this.#options;
    const { rates, decision, stored } = plan;
    const slices = map.of(fragment);
    const { elements } = map.fragments[fragment]!;
    const [log, sending] = [this.#keptFor(plan), sendingOf(options)];
    const numbers = numbersOf(this.broadcast);
    const { joins = true } = options;
    let payload = new Uint8Array(joins && slices.length > 1 ? encodedBytes(numbers, elements) : 0);
    // The stored uploads and the decision determine the result, so its slices can leave as they finish.
    const isEarly = stored !== undefined && slices.length > 1 && !this.#mayOverflow;
    const committed = Promise.resolve(isEarly ? options.commit?.(this.#loggedOf(plan, [])) : undefined);
    const merged: MergedSlice[] = [];
    const merging = eachSlice(slices, async (owner) => {
      const { unit, slice, begin, end } = owner;
      const { payload: bytes, ...done } = await mergeSlice(owner, { unit, log, sending }, ({ logged, isCopy }) =>
        redoOf(owner, stored?.[slice] ?? [logged!], decision, { rates, isCopy: isCopy === true }),
      );
      if (joins && slices.length === 1) payload = bytes!;
      else if (joins) pasteNumbers(numbers, elements, payload, begin, end, bytes!);
      const isSent = options.onSlice !== undefined && !sending.asBlob;
      if (!isSent && bytes !== undefined && bytes !== payload) freeNow(bytes);
      const sent = isSent ? { ...done, payload: bytes! } : done;
      merged[slice] = isEarly ? done : sent;
      if (isEarly) await committed.then(() => this.#emit(options, slice, sent));
    });
    await allEnded([committed, merging]);
    const { steps, agreement, within, delta = new Uint8Array(0) } = merged[0]!;
    this.steps[fragment] = steps;
    const logged = this.#loggedOf(plan, merged);
    if (!isEarly) {
      if (hasBlobs) await options.commit?.(logged);
      for (const [slice, sent] of merged.entries()) await this.#emit(options, slice, sent);
    }
    const shares = merged.map(({ sliceAgreement }) => sliceAgreement);
    return {
      encoded: { ...this.broadcast, payload },
      delta,
      hash: logged.blob,
      logged,
      agreement: shares.length === 1 ? agreement : agreementOf(shares, { ...settings, ...rates }),
      ...(logged.isCopy && { isCopy: true }),
      ...(within !== undefined && { within }),
    };
  }

  async #emit(listener: Partial<SliceListener>, slice: number, { hash, payload }: SentPayload): Promise<void> {
    if (listener.onSlice === undefined) return;
    const release = listener.asBlobs ? this.#options.transient.hold(hash!) : () => {};
    await listener.onSlice({ slice, hash: hash!, payload, release });
  }
}

const updatesOf = ({ slice, layout }: OwnedSlice, inputs: readonly Input[]): readonly SliceUpdate[] =>
  inputs.map(({ island, weight, squares, upload }) => {
    const { key, blob } = upload.slices.get(slice)!;
    const stored =
      blob === undefined ? undefined : { blob, offset: 0, bytes: encodedBytes(numbersOf(upload), layout.elements) };
    return { island, weight, squares, form: upload.form, codec: upload.codec, key, stored };
  });
