import pLimit, { type LimitFunction } from 'p-limit';
import { malformed } from '../../exchange/outer/codecs/codec.ts';
import { cutNumbers, encodedBytes } from '../../exchange/outer/codecs/numbers.ts';
import { type CodecName, codecParts, type NumberCodecName } from '../../exchange/protocol/codec-names.ts';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import { freeIfUnshared } from '../../util/floats.ts';
import { requireCodec } from './accepted-codecs.ts';
import type { UpdateNorm } from './aggregation.ts';
import type { Encoding, TakenSlice, TakeRequest } from './slice-calls.ts';
import { eachSlice, type OwnedSlice, type SliceMap } from './slice-map.ts';
import type { TransientBlobs } from './transient-blobs.ts';
import type { Turns } from './turns.ts';
import type { WorkerPlace } from './worker-place.ts';

/** An update that arrives slice by slice. It outlasts merges. Once it is dropped, its calls return undefined. */
export interface SlicedUpload {
  /**
   * Validates and keeps a slice, in place of an earlier one.
   *
   * @param source the payload, or the name of an upload of `BlobStore.transfers`, which is then deleted
   * @returns the payload's SHA-256
   * @throws HelioError as `Aggregation.contribute`
   */
  take(slice: number, source: { readonly bytes: Uint8Array } | { readonly name: string }): Promise<string | undefined>;
  /** Makes it the island's pending update, unless its norm is too large. @throws HelioError HELIO-4004 if incomplete */
  complete(island: string, maxNorm: number): Promise<UpdateNorm | undefined>;
  /** Does nothing after {@link complete}. */
  drop(): void;
}

type Source = TakeRequest['source'];

export interface Upload extends Encoding {
  readonly fragment: number;
  /** The size of the whole payload. */
  readonly bytes: number;
  /** Whether its slices are written to the blob store as they arrive. */
  readonly isStored: boolean;
  readonly slices: Map<number, TakenSlice & { readonly key: number }>;
}

/** Summed in the order of the slices, whatever order they arrived in. */
export function squaresOfUpload({ slices }: Upload): number {
  let squares = 0;
  for (let slice = 0; slice < slices.size; slice++) squares += slices.get(slice)!.squares;
  return squares;
}

/** The codec of a payload that can be cut into slices. */
export const numbersOf = ({ form, codec }: Encoding): NumberCodecName =>
  form === 'parameters' ? 'f32' : codecParts(codec).numbers;

export interface UploadsOptions {
  readonly map: SliceMap;
  readonly turns: Turns;
  readonly transient: TransientBlobs;
  /** Whether lost workers are replaced, and then need a payload again. */
  readonly isDistributed: boolean;
  readonly accepted: readonly CodecName[];
  /** @param bytes the size of all uploads to the fragment, with the new one */
  readonly isStored: (fragment: number, bytes: number) => boolean;
}

/** The updates that the workers hold. The coordinator knows only their norms and the names of their slices. */
export class Uploads {
  readonly #options: UploadsOptions;
  readonly #open = new Set<Upload>();
  /** By fragment and island. */
  readonly #pending: readonly Map<string, Upload>[];
  /** By fragment: the size of the open and pending uploads. */
  readonly #bytes: number[];
  /** Bounds the slices that a worker holds while the store is slow. */
  readonly #limiters: ReadonlyMap<WorkerPlace, LimitFunction>;
  #keys = 0;

  constructor(options: UploadsOptions) {
    this.#options = options;
    this.#pending = options.map.fragments.map(() => new Map());
    this.#bytes = options.map.fragments.map(() => 0);
    this.#limiters = new Map(options.map.places.map((place) => [place, pLimit(2 * place.lanes)]));
  }

  /** @throws HelioError HELIO-4004 if the run does not accept the codec */
  begin(fragment: number, { form, codec }: Encoding): SlicedUpload {
    const { map, turns, transient } = this.#options;
    const numbers = numbersOf({ form, codec });
    const upload = this.#begin(fragment, { form, codec }, encodedBytes(numbers, map.fragments[fragment]!.elements));
    let isComplete = false;
    return {
      take: (slice, source) =>
        turns.shared(async () => {
          const owner = map.of(fragment)[slice];
          if (owner === undefined) throw malformed(`it has no slice ${slice}`);
          const bytes = encodedBytes(numbers, owner.end - owner.begin);
          try {
            const read = (): Source => ('name' in source ? { name: source.name, bytes } : new Uint8Array(source.bytes));
            return (await this.#take(upload, owner, read, true))?.hash;
          } finally {
            if ('name' in source) transient.deleteUpload(source.name);
          }
        }),
      complete: (island, maxNorm) => {
        isComplete = true;
        return turns.shared(async () => this.#complete(upload, island, maxNorm));
      },
      drop: () => void (!isComplete && this.#open.delete(upload) && this.#free(upload)),
    };
  }

  /** Takes a whole update, and frees its payload. Call it in a turn. */
  async contribute(fragment: number, island: string, encoded: EncodedFragment, maxNorm: number): Promise<UpdateNorm> {
    const { form, codec, payload } = encoded;
    const { map, isDistributed } = this.#options;
    const slices = map.of(fragment);
    const { elements } = map.fragments[fragment]!;
    const upload = this.#begin(fragment, { form, codec }, payload.length);
    try {
      if (slices.length === 1)
        await this.#take(upload, slices[0]!, () => (isDistributed ? new Uint8Array(payload) : payload));
      else {
        const numbers = numbersOf(encoded);
        const bytes = encodedBytes(numbers, elements);
        if (payload.length !== bytes)
          throw malformed(`it has ${payload.length} bytes, but ${elements} elements in ${numbers} need ${bytes}`);
        await eachSlice(slices, (owner) =>
          this.#take(upload, owner, () => cutNumbers(numbers, elements, payload, owner.begin, owner.end)),
        );
        freeIfUnshared(payload);
      }
    } catch (error) {
      if (this.#open.delete(upload)) this.#free(upload);
      throw error;
    }
    return this.#complete(upload, island, maxNorm) ?? { length: 0, kept: false };
  }

  pending(fragment: number, island: string): Upload {
    const upload = this.#pending[fragment]!.get(island);
    if (upload === undefined) throw new Error(`The merge of fragment ${fragment} has no update of ${island}.`);
    return upload;
  }

  /** Leaves an upload's blobs to the log, whose own references then decide when they are deleted. */
  leaveToLog({ slices }: Upload): void {
    for (const [slice, { blob: _, ...taken }] of slices) slices.set(slice, taken);
  }

  /** Drops a fragment's pending updates, except those of `later`. */
  keepOnly(fragment: number, later: readonly string[]): void {
    const kept = new Set(later);
    const dropped = [...this.#pending[fragment]!].filter(([island]) => !kept.has(island));
    for (const [island] of dropped) this.#pending[fragment]!.delete(island);
    this.#freeAll(dropped.map(([, upload]) => upload));
  }

  dropAll(): void {
    this.#freeAll([...this.#open]);
    this.#open.clear();
    for (const fragment of this.#pending.keys()) this.keepOnly(fragment, []);
  }

  #begin(fragment: number, encoding: Encoding, bytes: number): Upload {
    requireCodec(this.#options.accepted, encoding.codec);
    this.#bytes[fragment]! += bytes;
    const isStored = this.#options.isStored(fragment, this.#bytes[fragment]!);
    const upload: Upload = { ...encoding, fragment, bytes, isStored, slices: new Map() };
    this.#open.add(upload);
    return upload;
  }

  /** @param read is called for each attempt; its payload is transferred to the worker */
  async #take(
    upload: Upload,
    { place, unit, slice }: OwnedSlice,
    read: () => Source,
    isHashed = false,
  ): Promise<TakenSlice | undefined> {
    if (!this.#open.has(upload)) return undefined;
    const { form, codec, isStored } = upload;
    const key = this.#keys++;
    const call = (): Promise<TakenSlice> =>
      place.callWith('take', () => {
        const source = read();
        return [[{ unit, key, form, codec, source, isHashed, isStored }], 'name' in source ? [] : [source.buffer]];
      });
    const limit = this.#limiters.get(place)!;
    // A worker reports its threads only once it has connected.
    limit.concurrency = 2 * place.lanes;
    const taken = { ...(await limit(call)), key };
    const isOpen = this.#open.has(upload);
    const unused = isOpen ? upload.slices.get(slice) : taken;
    if (isOpen) upload.slices.set(slice, taken);
    if (unused !== undefined) place.release([unused.key]);
    if (unused?.blob !== undefined) this.#options.transient.delete(unused.blob);
    return isOpen ? taken : undefined;
  }

  #complete(upload: Upload, island: string, maxNorm: number): UpdateNorm | undefined {
    if (!this.#open.delete(upload)) return undefined;
    const count = this.#options.map.of(upload.fragment).length;
    if (upload.slices.size < count) {
      this.#free(upload);
      throw malformed(`it has ${upload.slices.size} of ${count} slices`);
    }
    const length = Math.sqrt(squaresOfUpload(upload));
    const kept = length <= maxNorm;
    const pending = this.#pending[upload.fragment]!;
    const unused = kept ? pending.get(island) : upload;
    if (kept) pending.set(island, upload);
    if (unused !== undefined) this.#free(unused);
    return { length, kept };
  }

  #free(upload: Upload): void {
    this.#freeAll([upload]);
  }

  #freeAll(uploads: readonly Upload[]): void {
    const { map, transient } = this.#options;
    for (const { fragment, bytes } of uploads) this.#bytes[fragment]! -= bytes;
    const taken = uploads.flatMap(({ fragment, slices }) =>
      [...slices].map(([slice, { key, blob }]) => ({ place: map.of(fragment)[slice]!.place, key, blob })),
    );
    for (const [place, own] of Map.groupBy(taken, (each) => each.place)) place.release(own.map(({ key }) => key));
    for (const { blob } of taken) if (blob !== undefined) transient.delete(blob);
  }
}
