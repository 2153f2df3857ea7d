import { createHash, randomBytes } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { malformed, notFinite } from '../../exchange/outer/codecs/codec.ts';
import { allFinite } from '../../exchange/outer/registry.ts';
import type { OuterRates } from '../../exchange/outer/strategies.ts';
import { PIECE_BYTES } from '../../exchange/protocol/hash.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import { FloatFiles, spillBytes } from '../../util/float-files.ts';
import { floatBytes, freeIfUnshared, freeNow, readInto } from '../../util/floats.ts';
import { type BlobStore, type DirectTransfers, hashOf } from '../store/blobs.ts';
import { Aggregation, type ChunkSum, type MaskedSumInput, type Merged } from './aggregation.ts';
import { sharedFileStorage } from './file-ranges.ts';
import type { ColdStorage } from './global-state.ts';
import type {
  MergedSlice,
  MergeRequest,
  Payload,
  Sending,
  SentPayload,
  SliceUpdate,
  StepRequest,
  StoredPayload,
  TakenSlice,
  TakeRequest,
  WorkerSetup,
} from './slice-calls.ts';
import { encodeSliceFile, valuesInSliceFile } from './slice-file.ts';
import { type KeptPayload, SpillBuffer } from './spill-buffer.ts';
import type { StatePart } from './state-pieces.ts';

/** The part of the run's blob store that a worker uses. `put` may take over the buffer. */
export type WorkerBlobs = Pick<BlobStore, 'put' | 'get'> & {
  readonly transfers?: Pick<DirectTransfers, 'readUpload'> | undefined;
};

export interface SliceWorkerOptions {
  readonly blobs?: WorkerBlobs | undefined;
  /**
   * In a worker process: a local folder for optimizer state and pending updates that do not fit in memory, and the
   * number of values that all its threads own.
   */
  readonly process?: { readonly folder: string; readonly values: number };
}

/** See `MergeLog.slices`. The trailer of a pending upload is random, so that the upload can be deleted on its own. */
const LOG_TRAILER = new TextEncoder().encode('heliotrope log');
const RANDOM_TRAILER_BYTES = 16;

const logsUploads = ({ log }: StepRequest): boolean => log === 'uploads' || log === 'nothing';

/** The bytes in a buffer of their own, which is aligned and can be freed or transferred. */
export const ownBuffer = (bytes: Uint8Array): Payload =>
  bytes.byteLength === bytes.buffer.byteLength ? new Uint8Array(bytes.buffer as ArrayBuffer) : new Uint8Array(bytes);

function concatenate(parts: readonly Uint8Array[], trailer: Uint8Array): Payload {
  const bytes = new Uint8Array(parts.reduce((sum, { length }) => sum + length, trailer.length));
  let at = 0;
  for (const part of [...parts, trailer]) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}

/**
 * A merge worker: the tensors of some slices, and the uploads for them. It follows the coordinator's decisions, and
 * stores nothing but immutable blobs, so it can be lost at any moment. Calls may overlap while they wait for the store;
 * the coordinator orders those that depend on each other.
 */
export class SliceWorker {
  readonly #options: SliceWorkerOptions;
  readonly #files = new FloatFiles();
  readonly #kept = new Map<number, KeptPayload>();
  #buffer = new SpillBuffer(0);
  /** By unit. */
  readonly #slices: Aggregation[] = [];
  #isClosed = false;

  constructor(options: SliceWorkerOptions = {}) {
    this.#options = options;
  }

  /** Calls a method by its name. */
  async call(method: string, args: readonly unknown[]): Promise<unknown> {
    const found: unknown = Object.getOwnPropertyDescriptor(SliceWorker.prototype, method)?.value;
    if (typeof found !== 'function' || method === 'constructor')
      throw new HelioError(
        'HELIO-4006',
        `This merge worker does not know the request ${method}.`,
        'Run the same version of Heliotrope on the host and its workers.',
      );
    return found.apply(this, args);
  }

  /** Frees the worker's files. Calls that are still waiting for the store then fail. */
  close(): void {
    this.#isClosed = true;
    this.#kept.clear();
    this.#buffer.clear();
    this.#files.close();
  }

  /** Allocates the state. A second call drops the uploads, and resets all state but the parameters. */
  async begin(setup: WorkerSetup): Promise<void> {
    const { layouts, settings, steps, bufferBytes } = setup;
    const cold = this.#slices.length === 0 ? this.#openStorage(setup) : undefined;
    const forMasked = (): SpillBuffer => new SpillBuffer(bufferBytes / layouts.length, true);
    this.release([...this.#kept.keys()]);
    for (const [unit, layout] of layouts.entries()) {
      if (this.#isClosed) return;
      if (cold === undefined) this.#of(unit).reset([steps[unit]!]);
      else this.#slices.push(new Aggregation([layout], settings, { steps: [steps[unit]!] }, forMasked, cold));
      // Writing a large state to disk takes long, and a process must keep up its heartbeat.
      await nextTurn();
    }
  }

  /** Validates and keeps one slice of an update. @throws HelioError as `Aggregation.contribute` */
  async take({ unit, key, form, codec, source, isHashed, isStored }: TakeRequest): Promise<TakenSlice> {
    const given = 'name' in source ? await this.#blobs.transfers!.readUpload(source.name, source.bytes) : source;
    if (given === undefined) throw malformed('a slice that the island reported is not in the bucket');
    const payload = ownBuffer(given);
    const measured = this.#of(unit).measure(0, { form, codec, payload });
    if (!isStored) {
      const taken = { ...measured, ...(isHashed && { hash: hashOf(payload) }) };
      this.#keep(key, payload);
      return taken;
    }
    // One pass gives the hashes of the payload and of the blob.
    const trailer = randomBytes(RANDOM_TRAILER_BYTES);
    const sum = createHash('sha256').update(payload);
    const [hash, blob] = [sum.copy().digest('hex'), sum.update(trailer).digest('hex')];
    const bytes = concatenate([payload], trailer);
    this.#keep(key, payload);
    await this.#put(bytes, blob).catch((error: unknown) => {
      this.release([key]);
      throw error;
    });
    return { ...measured, hash, blob };
  }

  release(keys: readonly number[]): void {
    for (const key of keys) {
      this.#kept.get(key)?.release();
      this.#kept.delete(key);
    }
  }

  /** Merges one slice, for the first time or in a replay. */
  merge(request: MergeRequest): Promise<MergedSlice> {
    const { unit, updates, rule } = request;
    return this.#withUpdates(request, () => this.#of(unit).merge(0, updates, [], rule, !logsUploads(request)));
  }

  /** See `Aggregation.mergeReduced`. The weights of the updates are their coefficients. */
  mergeReduced(request: MergeRequest & { readonly rule: OuterRates | undefined }): Promise<MergedSlice> {
    const { unit, updates, rule } = request;
    const others = updates.map(({ island, weight }) => ({ island, scale: weight }));
    return this.#withUpdates(request, () => this.#of(unit).mergeReduced(0, others, [], rule));
  }

  mergeSum(request: StepRequest, sum: MaskedSumInput): Promise<MergedSlice> {
    return this.#finish(request, this.#of(request.unit).mergeSum(0, sum));
  }

  contributeMasked(unit: number, session: string, island: string, payload: Payload): void {
    this.#of(unit).contributeMasked(0, session, island, payload);
  }

  takeChunk(unit: number, sum: ChunkSum): boolean {
    return this.#of(unit).takeChunk(0, sum);
  }

  dropChunks(unit: number): void {
    this.#of(unit).dropChunks(0);
  }

  /** Replays an outer step from Δ. */
  async follow(
    unit: number,
    delta: Payload | StoredPayload,
    rates: OuterRates | undefined,
    isCopy: boolean,
  ): Promise<void> {
    const bytes = 'blob' in delta ? rangeIn(await this.#get(delta.blob), delta) : ownBuffer(delta);
    const values = new Float32Array(bytes.buffer, bytes.byteOffset, bytes.length / 4);
    if (isCopy) this.#of(unit).followCopy(0, values);
    else this.#of(unit).follow(0, values, rates);
    freeNow(bytes);
  }

  settle(unit: number): void {
    this.#of(unit).settle();
  }

  elements(unit: number, part: StatePart): number {
    return this.#of(unit).part(part, 0).length;
  }

  place(unit: number, part: StatePart, offset: number, data: Float32Array): void {
    this.#of(unit).part(part, 0).set(data, offset);
    freeIfUnshared(data);
  }

  /** @throws HelioError HELIO-2002 if `mustBeFinite`, and a value is not */
  read(unit: number, part: StatePart, begin: number, end: number, mustBeFinite: boolean): Float32Array {
    const copy = new Float32Array(end - begin);
    readInto(this.#of(unit).part(part, 0), copy, begin);
    if (mustBeFinite && !allFinite(copy)) throw notFinite();
    return copy;
  }

  sample(unit: number, indices: readonly number[]): Float32Array {
    const parameters = this.#of(unit).array('parameters', 0);
    return Float32Array.from(indices, (index) => parameters[index]!);
  }

  /** The slice's parameters themselves, which a thread transfers. */
  takeParameters(unit: number): Float32Array {
    return this.#of(unit).array('parameters', 0);
  }

  /** The slice's float32 parameters, for a joining island. */
  current(unit: number, sending: Sending): Promise<SentPayload> {
    return this.#send(this.#of(unit).whole(0).payload, sending);
  }

  /** The SHA-256 of each piece of the slice's parameters, joined (`protocol/hash.ts`). */
  pieceDigests(unit: number): Uint8Array {
    const bytes = floatBytes(this.#of(unit).part('parameters', 0));
    const digests = new Uint8Array(32 * Math.ceil(bytes.length / PIECE_BYTES));
    for (let at = 0; at < bytes.length; at += PIECE_BYTES) {
      const piece = bytes.subarray(at, at + PIECE_BYTES);
      digests.set(createHash('sha256').update(piece).digest(), (32 * at) / PIECE_BYTES);
    }
    return digests;
  }

  /** Writes one part of a slice for a checkpoint. @returns the blob's name */
  save(unit: number, part: StatePart): Promise<string> {
    return this.#put(encodeSliceFile(this.#of(unit).fragments[0]!, this.#of(unit).part(part, 0)));
  }

  /** The inverse of {@link save}. @returns false if the blob holds other tensors */
  async load(unit: number, part: StatePart, blob: string): Promise<boolean> {
    const file = await this.#get(blob);
    const values = valuesInSliceFile(this.#of(unit).fragments[0]!, file);
    if (values !== undefined) this.#of(unit).part(part, 0).set(values, 0);
    freeNow(file);
    return values !== undefined;
  }

  /** An `Aggregation` whose one fragment is the slice. */
  #of(unit: number): Aggregation {
    if (this.#isClosed) throw new Error('The merge worker is closed.');
    return this.#slices[unit]!;
  }

  #openStorage({ layouts, bufferBytes, disk }: WorkerSetup): ColdStorage {
    const elements = layouts.reduce((sum, layout) => sum + layout.elements, 0);
    const largestSliced = Math.max(0, ...new Set(layouts.map(({ within }) => within?.elements ?? 0)));
    const share = this.#options.process;
    const folder = share?.folder ?? disk?.folder;
    // The temporary folder may be in memory, and too small for the updates of a sliced model.
    const spillFolder = share !== undefined || largestSliced > 0 ? folder : undefined;
    if (spillFolder !== undefined) makeFolder(spillFolder);
    this.#buffer = new SpillBuffer(bufferBytes, true, spillFolder);
    if (folder === undefined) return (length) => new Float32Array(length);
    const onDisk = sharedFileStorage({ folder, table: this.#files.table }, elements);
    // A process has its machine to itself. The coordinator's threads go by the size of the whole fragment.
    const isLarge = (length: number): boolean =>
      share !== undefined
        ? 4 * share.values >= spillBytes(process.env, true)
        : 4 * (largestSliced || length) >= disk!.minBytes;
    return (length) => (isLarge(length) ? onDisk(length) : new Float32Array(length));
  }

  get #blobs(): WorkerBlobs {
    return this.#options.blobs!;
  }

  #keep(key: number, payload: Payload): void {
    this.#kept.set(key, this.#buffer.keep(payload));
  }

  async #get(blob: string): Promise<Payload> {
    return ownBuffer(await this.#blobs.get(blob));
  }

  /** Stores and frees the bytes. @returns the blob's name */
  async #put(bytes: Payload, blob = hashOf(bytes)): Promise<string> {
    await this.#blobs.put(blob, bytes);
    freeNow(bytes);
    return blob;
  }

  async #withUpdates(request: MergeRequest, merge: () => Merged): Promise<MergedSlice> {
    const { unit, updates, log } = request;
    const fetched = new Map<SliceUpdate, KeptPayload>();
    try {
      await this.#fetch(updates, fetched);
      const kept = updates.map((update) => fetched.get(update) ?? this.#kept.get(update.key!)!);
      // Logged uploads are smaller than Δ, so they may all be in memory at once.
      const copies: Payload[] = [];
      const payloads = kept.map(({ read, isOnDisk }) => {
        if (!isOnDisk || !logsUploads(request)) return read;
        const copy = read().slice();
        copies.push(copy);
        return () => copy;
      });
      for (const [i, { island, form, codec, squares }] of updates.entries())
        this.#of(unit).add(0, island, { form, codec, squares, payload: payloads[i]! });
      const merged = merge();
      const uploads = log === 'uploads' ? payloads.map((read) => read()) : undefined;
      const logged = uploads && concatenate(uploads, LOG_TRAILER);
      for (const copy of copies) freeNow(copy);
      return await this.#finish(request, merged, logged);
    } finally {
      for (const payload of fetched.values()) payload.release();
    }
  }

  /** Reads the updates that this worker did not receive itself. */
  async #fetch(updates: readonly SliceUpdate[], fetched: Map<SliceUpdate, KeptPayload>): Promise<void> {
    const missing = updates.filter(({ key }) => key === undefined || !this.#kept.has(key));
    for (const [blob, inBlob] of Map.groupBy(missing, ({ stored }) => stored?.blob)) {
      if (blob === undefined)
        throw new HelioError(
          'HELIO-2001',
          `A merge thread ended, and the update of ${inBlob[0]!.island} was lost with it.`,
          'Check free memory with `heliotrope doctor`, then resume the run.',
        );
      const bytes = await this.#get(blob);
      for (const update of inBlob) fetched.set(update, this.#buffer.keep(rangeIn(bytes, update.stored!).slice()));
      freeNow(bytes);
    }
  }

  async #finish({ unit, log, sending }: StepRequest, merged: Merged, uploads?: Payload): Promise<MergedSlice> {
    const { encoded, delta: values, ...statistics } = merged;
    const steps = this.#of(unit).version(0);
    const delta = new Uint8Array(values.buffer as ArrayBuffer);
    if (log === 'returned-delta')
      return { ...statistics, steps, delta, logged: hashOf(delta), ...(await this.#send(encoded.payload, sending)) };
    const kept = log === 'whole-delta' ? delta : log === 'delta' ? concatenate([delta], LOG_TRAILER) : uploads;
    if (kept !== delta) freeNow(delta);
    const [logged, sent] = await Promise.all([kept && this.#put(kept), this.#send(encoded.payload, sending)]);
    return { ...statistics, steps, ...(logged !== undefined && { logged }), ...sent };
  }

  async #send(payload: Payload, { asBytes, isHashed, asBlob }: Sending): Promise<SentPayload> {
    const hash = isHashed || asBlob ? hashOf(payload) : undefined;
    if (asBlob) await this.#put(asBytes ? payload.slice() : payload, hash);
    if (!asBytes) freeNow(payload);
    return { ...(hash !== undefined && { hash }), ...(asBytes && { payload }) };
  }
}

function rangeIn(bytes: Payload, { blob, offset, bytes: length }: StoredPayload): Payload {
  if (offset + length <= bytes.length) return bytes.subarray(offset, offset + length);
  throw new HelioError(
    'HELIO-3001',
    `Blob ${blob} of the run's log has ${bytes.length} bytes, but its merge needs ${offset + length}.`,
    'Restore the run from a copy.',
  );
}
