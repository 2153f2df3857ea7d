import { setTimeout as sleep } from 'node:timers/promises';
import { encodedBytes } from '../../exchange/outer/codecs/numbers.ts';
import { slicesOf } from '../../exchange/outer/slices.ts';
import type { NumberCodecName } from '../../exchange/protocol/codec-names.ts';
import type { Content } from '../../exchange/protocol/frame.ts';
import type { IslandMessage } from '../../exchange/protocol/messages.ts';
import { sliceHash } from '../../exchange/protocol/slices.ts';
import { floatBytes, freeNow, isStored, release, retain } from '../../util/floats.ts';
import { inLanes } from '../aggregation/turns.ts';
import type { SentSlice, SliceListener, WorkerAggregation } from '../aggregation/worker-aggregation.ts';
import type { DirectTransfers } from '../store/blobs.ts';
import type { ServerOptions } from './options.ts';
import type { Peer } from './peer.ts';
import type { GrantedUrls, SliceRoutes } from './slice-routes.ts';

type SlicedContent = Content & { readonly kind: 'merged' | 'global' };
type Options = Pick<ServerOptions, 'aggregation' | 'blobs' | 'nowMs'>;

/** An island that hands over may have the model on its disk, and knows it by the hash of the whole fragment. */
export const handsOver = (settings: ServerOptions['settings'], { capabilities }: Pick<Peer, 'capabilities'>): boolean =>
  settings.handsOver === true && capabilities.includes('hand-over');

/** A slice that is ready to send. */
interface ReadySlice extends Pick<SentSlice, 'slice' | 'hash' | 'release'> {
  /** Absent if the slice is the blob `hash`. */
  readonly read?: (() => Uint8Array) | undefined;
  /** Whether each `read` allocates. */
  readonly isCopied?: boolean;
}

const readySlice = ({ payload, ...slice }: SentSlice): ReadySlice => ({
  ...slice,
  read: payload && (() => payload),
});

/** The slices of one version of a fragment. All its receivers share them, and the last holder releases them. */
class SlicedFragment {
  readonly content: SlicedContent;
  readonly sizes: readonly number[];
  readonly bytes: number;
  readonly ready = new Map<number, ReadySlice>();
  #holders = 1;

  constructor(
    content: SlicedContent,
    { fragments, sliceElements }: Pick<WorkerAggregation, 'fragments' | 'sliceElements'>,
  ) {
    const codec = content.kind === 'global' ? 'f32' : (content.codec as NumberCodecName);
    this.content = content;
    this.sizes = slicesOf(fragments[content.fragment]!.elements, sliceElements).map(({ begin, end }) =>
      encodedBytes(codec, end - begin),
    );
    this.bytes = this.sizes.reduce((sum, bytes) => sum + bytes, 0);
  }

  retain(): void {
    this.#holders++;
  }

  release(): void {
    if (--this.#holders > 0) return;
    for (const slice of this.ready.values()) slice.release();
    this.ready.clear();
  }
}

/** The lifetime of a download's URLs. They may wait behind a base model on a slow link. */
const DOWNLOAD_URL_S = 86_400;
const POLL_MS = 20;
/** At the end of a run, downloads are awaited for as long as they take at 100 Mbit/s. */
const LAST_BYTES_PER_MS = 12_500;
const MAX_LAST_WAIT_MS = 600_000;

/** One island's download, from `download-begin` until `download-end` or the end of its connection. */
interface Download {
  readonly bytes: number;
  readonly sinceMs: number;
  /** Sends the island the URL of a slice. Never rejects. */
  announce(slice: ReadySlice): Promise<void>;
  close(): void;
}

/** A merge on its way to islands. */
export interface Broadcast extends SliceListener {
  /** Adds a receiver, before the first slice. */
  sendTo(peer: Peer): void;
  /** Call it after the last slice, or a failure. */
  end(): void;
}

/** Slices of a snapshot that are read and hashed at once. */
const HASH_LANES = 2;

/** Sends fragments slice by slice, from the host's port or from the bucket. */
export class SliceDownloads {
  readonly #options: Options;
  readonly #routes: SliceRoutes;
  readonly #bucket: DirectTransfers | undefined;
  readonly #unsent: (peer: Peer, error: unknown) => void;
  readonly #open = new Map<number, { readonly peer: Peer; readonly download: Download }>();
  /** The float32 slices of the current versions, for joining islands. */
  readonly #current = new Map<number, SlicedFragment>();
  #begun = 0;

  /**
   * @param bucket undefined if slices pass through the host's port
   * @param unsent closes the connection of an island whose download cannot go on
   */
  constructor(
    options: Options,
    routes: SliceRoutes,
    bucket: DirectTransfers | undefined,
    unsent: (peer: Peer, error: unknown) => void,
  ) {
    this.#options = options;
    this.#routes = routes;
    this.#bucket = bucket;
    this.#unsent = unsent;
  }

  broadcast(content: Content & { readonly kind: 'merged' }): Broadcast {
    const { aggregation } = this.#options;
    const fragment = new SlicedFragment(content, aggregation);
    const downloads: Download[] = [];
    return {
      asBlobs: aggregation.isRemote,
      sendTo: (peer) => void downloads.push(this.#begin(peer, fragment)),
      async onSlice(sent) {
        const slice = readySlice(sent);
        fragment.ready.set(slice.slice, slice);
        await Promise.all(downloads.map((download) => download.announce(slice)));
      },
      end: () => fragment.release(),
    };
  }

  /** Sends a fragment's current parameters. Call it from the effect queue, so that no merge runs meanwhile. */
  async sendCurrent(peer: Peer, content: Content & { readonly kind: 'global' }): Promise<void> {
    const known = this.#current.get(content.fragment);
    const fragment = known ?? new SlicedFragment(content, this.#options.aggregation);
    const download = this.#begin(peer, fragment);
    if (known !== undefined) {
      for (const slice of known.ready.values()) await download.announce(slice);
      return;
    }
    this.#current.set(content.fragment, fragment);
    await this.#readCurrent(content.fragment, (slice) => {
      fragment.ready.set(slice.slice, slice);
      return download.announce(slice);
    });
  }

  /** Forgets the parameters of a fragment that has changed, or of all. Downloads in progress keep them. */
  dropCurrent(fragment?: number): void {
    for (const [index, slices] of this.#current) {
      if (fragment !== undefined && index !== fragment) continue;
      this.#current.delete(index);
      slices.release();
    }
  }

  /** Remote workers store their slices. Those of threads are cut from a snapshot, which is on disk if it is large. */
  async #readCurrent(fragment: number, onSlice: (slice: ReadySlice) => Promise<void>): Promise<void> {
    const { aggregation } = this.#options;
    if (aggregation.isRemote)
      return aggregation.currentSlices(fragment, { asBlobs: true, onSlice: (sent) => onSlice(readySlice(sent)) });
    const snapshot = await aggregation.snapshot(fragment);
    const slices = slicesOf(snapshot.length, aggregation.sliceElements);
    await inLanes(slices.entries(), HASH_LANES, async ([slice, { begin, end }]) => {
      const read = (): Uint8Array => floatBytes(snapshot).subarray(4 * begin, 4 * end);
      const [bytes, isCopied] = [read(), isStored(snapshot)];
      const hash = await sliceHash(bytes);
      if (isCopied) freeNow(bytes);
      retain(snapshot);
      await onSlice({ slice, hash, read, isCopied, release: () => release(snapshot) });
    }).finally(() => release(snapshot));
  }

  /** Every slice must be announced before the island is sent another message from the effect queue. */
  #begin(peer: Peer, fragment: SlicedFragment): Download {
    const [id, link, sinceMs] = [this.#begun++, peer.slices!, this.#options.nowMs()];
    const urls = this.#bucket === undefined ? this.#grant(peer, fragment, sinceMs) : undefined;
    const download: Download = {
      bytes: fragment.bytes,
      sinceMs,
      announce: async ({ slice, hash }) => {
        try {
          const url = urls?.urlOf(slice) ?? (await this.#bucket!.downloadUrl(hash, DOWNLOAD_URL_S));
          if (this.#open.has(id)) peer.channel.send({ kind: 'download-slice', download: id, slice, url, hash });
        } catch (error) {
          if (this.#open.has(id)) this.#unsent(peer, error);
          download.close();
        }
      },
      close: () => {
        if (!this.#open.delete(id)) return;
        link.downloads.delete(download);
        urls?.revoke();
        fragment.release();
      },
    };
    fragment.retain();
    link.downloads.add(download);
    this.#open.set(id, { peer, download });
    peer.channel.send({ kind: 'download-begin', download: id, content: fragment.content });
    // The socket may have closed while the fragment was prepared.
    if (peer.socket.readyState === peer.socket.CLOSED) download.close();
    return download;
  }

  end(peer: Peer, message: IslandMessage & { readonly kind: 'download-end' }): void {
    const open = this.#open.get(message.download);
    if (open?.peer !== peer) return;
    const [link, bytes] = [peer.slices!, Math.min(message.bytes, open.download.bytes)];
    // The host sees no request to the bucket.
    if (this.#bucket !== undefined) link.sentBytes += bytes;
    if (message.busyMs !== undefined) link.meter.measured('out', bytes, message.busyMs);
    open.download.close();
  }

  /** Ends the downloads of one connection, or of all. */
  close(peer?: Peer): void {
    for (const open of this.#open.values()) if (peer === undefined || open.peer === peer) open.download.close();
  }

  /** An island's own loop ends with the last merge, which it can fetch only while the run is served. */
  awaitLastDownloads(heartbeatTimeoutMs: number): Promise<void> {
    const bytes = [...this.#open.values()].reduce((max, { peer }) => Math.max(max, peer.slices!.waitingBytes), 0);
    return this.drained(Math.min(MAX_LAST_WAIT_MS, heartbeatTimeoutMs + bytes / LAST_BYTES_PER_MS));
  }

  /** Resolves when no download is open, or after `maxMs`. */
  async drained(maxMs: number): Promise<void> {
    for (let waitedMs = 0; this.#open.size > 0 && waitedMs < maxMs; waitedMs += POLL_MS) await sleep(POLL_MS);
  }

  #grant(peer: Peer, fragment: SlicedFragment, sinceMs: number): GrantedUrls {
    const { blobs, nowMs } = this.#options;
    return this.#routes.grant({
      method: 'GET',
      link: peer.slices!,
      isExpired: () => nowMs() - sinceMs > 1_000 * DOWNLOAD_URL_S,
      bytesOf: (slice) => fragment.sizes[slice]!,
      async get(slice) {
        const { read, isCopied = false, hash } = fragment.ready.get(slice)!;
        return read === undefined
          ? { bytes: await blobs.get(hash), isCopy: true }
          : { bytes: read(), isCopy: isCopied };
      },
    });
  }
}
