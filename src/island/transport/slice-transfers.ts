import pLimit, { type LimitFunction } from 'p-limit';
import { encodedBytes } from '../../exchange/outer/codecs/numbers.ts';
import { type SliceBounds, slicesOf } from '../../exchange/outer/slices.ts';
import type { SendScheduler } from '../../exchange/protocol/channel.ts';
import { codecParts, type NumberCodecName } from '../../exchange/protocol/codec-names.ts';
import type { CoordinatorMessage, IslandMessage } from '../../exchange/protocol/messages.ts';
import { sliceHash, slicesHash } from '../../exchange/protocol/slices.ts';
import { backoffMs } from '../../util/backoff.ts';
import { HelioError } from '../../util/errors.ts';
import type { EncodedSlice, HeldSlice, SlicedUpdate } from '../core/platform.ts';
import { LINK_OVER } from './extension.ts';
import type { AssembledSlices, SliceAssembly, SliceSession } from './slice-session.ts';

type Told<K> = CoordinatorMessage & { readonly kind: K };

/** The platform's HTTP requests for one connection. They reject with {@link SliceRefused} or a network error. */
export interface SliceRequests {
  /** The bytes sent and received so far. */
  readonly bytes: number;
  put(url: string, payload: EncodedSlice['payload'], up: SendScheduler | undefined, signal: AbortSignal): Promise<void>;
  get(url: string, bytes: number, signal: AbortSignal): Promise<Uint8Array<ArrayBuffer>>;
  /** Like `get`, by the rank that holds the slice. */
  getHeld(url: string, slice: HeldSlice, signal: AbortSignal): Promise<void>;
  close(): void;
}

/** A request was answered with an error status or, without `status`, must not be sent. */
export class SliceRefused extends Error {
  readonly status: number | undefined;

  constructor(message: string, status?: number) {
    super(message);
    this.status = status;
  }
}

export interface SliceTransfersOptions {
  readonly requests: SliceRequests;
  readonly session: SliceSession;
  readonly sliceElements: number;
  /** The number of values in each fragment. */
  readonly elements: readonly number[];
  readonly connections: number;
  readonly up: SendScheduler | undefined;
  send(message: IslandMessage): void;
  /** Ends the connection. The island then reconnects, and is sent or asked for what is missing. */
  end(why: string): void;
  measured(direction: 'in' | 'out', bytes: number, busyMs: number): void;
}

const MAX_ATTEMPTS = 6;
const FIRST_RETRY_MS = 200;
/** A connection that ends after this long without one complete slice is better served by frames, which resume sooner. */
const STALLED_MS = 10_000;
/** The host has cancelled the transfer. */
const GONE = 410;
/** S3 answers 403 once a URL has expired, and 400 once the temporary credentials that signed it have. */
const EXPIRED: readonly (number | undefined)[] = [400, 403];

const isTransient = (error: unknown): boolean =>
  !(error instanceof SliceRefused) || [408, 429].includes(error.status ?? 0) || (error.status ?? 0) >= 500;

/** Times a transfer without the gaps in which it waits for the codec or the merge. */
class BusyTime {
  ms = 0;
  bytes = 0;
  #open = 0;
  #sinceMs = 0;

  get isStalled(): boolean {
    return this.bytes === 0 && this.#open > 0 && performance.now() - this.#sinceMs > STALLED_MS;
  }

  async of<T>(bytes: number, request: () => Promise<T>): Promise<T> {
    if (this.#open++ === 0) this.#sinceMs = performance.now();
    try {
      const result = await request();
      this.bytes += bytes;
      return result;
    } finally {
      if (--this.#open === 0) this.ms += performance.now() - this.#sinceMs;
    }
  }
}

interface OpenUpload {
  readonly cancel: AbortController;
  readonly busy: BusyTime;
  /** The host's answer to the latest `upload-begin`. */
  urls: PromiseWithResolvers<readonly (string | null)[]>;
}

interface OpenDownload {
  readonly assembly: SliceAssembly;
  readonly bounds: readonly SliceBounds[];
  readonly codec: NumberCodecName;
  /** The announced hashes, by slice. */
  readonly hashes: Map<number, string>;
  readonly busy: BusyTime;
  readonly done: PromiseWithResolvers<AssembledSlices & { readonly hash: string }>;
  missing: number;
}

/** One connection's side of `protocol/slices.ts`: sends each slice once it is encoded, and fetches each once it is merged. */
export class SliceTransfers {
  readonly #options: SliceTransfersOptions;
  readonly #lanes: { readonly up: LimitFunction; readonly down: LimitFunction };
  readonly #uploads = new Map<string, OpenUpload>();
  readonly #downloads = new Map<number, OpenDownload>();
  readonly #closing = new AbortController();

  constructor(options: SliceTransfersOptions) {
    this.#options = options;
    this.#lanes = { up: pLimit(options.connections), down: pLimit(options.connections) };
  }

  /** Resolves once the update is sent or cancelled, or the connection is lost. Rejects if encoding fails. */
  async upload({ header, slices, signature }: SlicedUpdate): Promise<void> {
    const { send, session, measured } = this.#options;
    const busy = new BusyTime();
    const upload: OpenUpload = { cancel: new AbortController(), busy, urls: Promise.withResolvers() };
    const signal = AbortSignal.any([upload.cancel.signal, this.#closing.signal]);
    if (signal.aborted) return;
    this.#uploads.set(header.upload, upload);
    send(header);
    try {
      await Promise.all(
        slices.map(async (encoding, slice) => {
          const { payload, hash } = await encoding;
          if (await this.#lanes.up(() => this.#put(upload, header, slice, payload, signal)))
            send({ kind: 'upload-slice', upload: header.upload, slice, hash });
        }),
      );
      const signed = await signature;
      if (signal.aborted) return;
      send({ kind: 'upload-end', upload: header.upload, signature: signed, busyMs: busy.ms });
      measured('out', busy.bytes, busy.ms);
      session.succeeded('upload');
    } finally {
      this.#cancel(upload);
      this.#uploads.delete(header.upload);
    }
  }

  /** @returns whether the slice was sent, and is to be reported */
  async #put(
    upload: OpenUpload,
    header: SlicedUpdate['header'],
    slice: number,
    payload: EncodedSlice['payload'],
    signal: AbortSignal,
  ): Promise<boolean> {
    const { requests, up, send } = this.#options;
    for (let attempt = 0; ; attempt++) {
      const { urls } = upload;
      const url = (await urls.promise)[slice];
      if (url == null || signal.aborted) return false;
      try {
        await upload.busy.of(payload.length, () => requests.put(url, payload, up, signal));
        return true;
      } catch (error) {
        if (error instanceof HelioError) throw error;
        const status = error instanceof SliceRefused ? error.status : undefined;
        if (status === GONE) this.#cancel(upload);
        if (signal.aborted) return false;
        const isExpired = EXPIRED.includes(status) && attempt < MAX_ATTEMPTS - 1;
        if (isExpired && upload.urls === urls) {
          upload.urls = Promise.withResolvers();
          send(header);
        } else if (!isExpired && !(await this.#mayRetry('upload', error, attempt))) return false;
      }
    }
  }

  #cancel(upload: OpenUpload): void {
    upload.cancel.abort();
    upload.urls.resolve([]);
  }

  onUrls({ upload: id, urls }: Told<'upload-urls'>): void {
    const upload = this.#uploads.get(id);
    if (upload !== undefined && urls.length === 0) this.#cancel(upload);
    upload?.urls.resolve(urls);
  }

  /**
   * Starts a download, which rejects with {@link LINK_OVER} if the connection ends first.
   * @throws HelioError HELIO-4004 unless it is a fragment of this run in a number codec
   */
  begin({ download: id, content }: Told<'download-begin'>): OpenDownload['done']['promise'] {
    const { session, sliceElements, elements } = this.#options;
    if (content.kind !== 'merged' && content.kind !== 'global') throw invalid(`it is of the kind ${content.kind}`);
    const codec = content.kind === 'global' || content.form === 'parameters' ? 'f32' : content.codec;
    const length = elements[content.fragment];
    if (length === undefined) throw invalid(`there is no fragment ${content.fragment}`);
    if (codecParts(codec).kind !== 'numbers') throw invalid(`the codec ${codec} has no slices`);
    if (this.#downloads.has(id)) throw invalid(`the number ${id} is in use`);
    const bounds = slicesOf(length, sliceElements);
    const done: OpenDownload['done'] = Promise.withResolvers();
    this.#downloads.set(id, {
      assembly: session.assemble(content, length),
      bounds,
      codec: codec as NumberCodecName,
      hashes: new Map(),
      busy: new BusyTime(),
      done,
      missing: bounds.length,
    });
    return done.promise;
  }

  /** @throws HelioError HELIO-4004 for a slice that is unknown or repeated */
  onSlice(message: Told<'download-slice'>): void {
    const { download: id, slice, hash } = message;
    const download = this.#downloads.get(id);
    if (download?.bounds[slice] === undefined || download.hashes.has(slice))
      throw invalid(`slice ${slice} of download ${id} is not expected`);
    download.hashes.set(slice, hash);
    this.#fetch(download, message).catch(download.done.reject);
  }

  async #fetch(download: OpenDownload, { download: id, slice, url, hash }: Told<'download-slice'>): Promise<void> {
    const { requests, send, session, measured } = this.#options;
    const { assembly, bounds, codec, hashes, busy, done } = download;
    const range = bounds[slice]!;
    const { signal } = this.#closing;
    const bytes = encodedBytes(codec, range.end - range.begin);
    const get = async (): Promise<void> => {
      if ('held' in assembly) return busy.of(bytes, () => requests.getHeld(url, assembly.held(range, hash), signal));
      const payload = await busy.of(bytes, () => requests.get(url, bytes, signal));
      if ((await sliceHash(payload)) !== hash) throw new Error('a slice does not match its hash');
      if (!signal.aborted) assembly.add(range, hash, payload);
    };
    if ('held' in assembly) await assembly.isPrepared;
    if (!assembly.has(range, hash)) await this.#lanes.down(() => this.#retried(get));
    if (signal.aborted) return;
    if (--download.missing > 0) return;
    this.#downloads.delete(id);
    send({ kind: 'download-end', download: id, bytes: busy.bytes, busyMs: busy.ms });
    measured('in', busy.bytes, busy.ms);
    session.succeeded('download');
    done.resolve({ ...assembly.finish(), hash: await slicesHash(bounds.map((_, each) => hashes.get(each)!)) });
  }

  /** Repeats a download until it succeeds or the connection is over. */
  async #retried(get: () => Promise<void>): Promise<void> {
    for (let attempt = 0; !this.#closing.signal.aborted; attempt++) {
      try {
        return await get();
      } catch (error) {
        if (error instanceof HelioError) throw error;
        if (!(await this.#mayRetry('download', error, attempt))) return;
      }
    }
  }

  /** Waits for the next attempt, or ends the connection. */
  async #mayRetry(transfer: 'upload' | 'download', error: unknown, attempt: number): Promise<boolean> {
    const isLast = !isTransient(error) || attempt >= MAX_ATTEMPTS - 1;
    // The first failure is usually a kept-alive connection that the server has closed. Before the island gives up, a
    // host that is shutting down has time to close the WebSocket, so that this does not count as a failure of slices.
    const waitMs = isLast ? 1_000 : attempt === 0 ? 0 : backoffMs(attempt - 1, FIRST_RETRY_MS);
    await new Promise((resolve) => setTimeout(resolve, this.#closing.signal.aborted ? 0 : waitMs));
    if (this.#closing.signal.aborted) return false;
    if (!isLast) return true;
    const why = `a slice's ${transfer} failed: ${error instanceof Error ? error.message : String(error)}`;
    this.#options.session.failed(transfer, why);
    this.#abandon();
    this.#options.end(why);
    return false;
  }

  /** Call it when the connection has closed. */
  close(): void {
    if (this.#closing.signal.aborted) return;
    const { session } = this.#options;
    const why = 'the connection keeps ending before a slice is complete';
    if ([...this.#uploads.values()].some(({ busy }) => busy.isStalled)) session.failed('upload', why);
    if ([...this.#downloads.values()].some(({ busy }) => busy.isStalled)) session.failed('download', why);
    this.#abandon();
  }

  #abandon(): void {
    this.#closing.abort();
    this.#options.requests.close();
    for (const upload of this.#uploads.values()) this.#cancel(upload);
    for (const { assembly, done } of this.#downloads.values()) {
      assembly.abandon();
      done.reject(LINK_OVER);
    }
    this.#downloads.clear();
  }
}

const invalid = (detail: string): HelioError =>
  new HelioError(
    'HELIO-4004',
    `A sliced download is invalid: ${detail}.`,
    'The connection is closed; the island reconnects automatically.',
  );
