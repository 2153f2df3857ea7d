import { randomBytes } from 'node:crypto';
import { encodedBytes } from '../../exchange/outer/codecs/numbers.ts';
import { slicesOf } from '../../exchange/outer/slices.ts';
import type { IslandMessage } from '../../exchange/protocol/messages.ts';
import { slicesHash, type UploadBegin } from '../../exchange/protocol/slices.ts';
import { HelioError } from '../../util/errors.ts';
import type { SlicedUpload } from '../aggregation/worker-aggregation.ts';
import { acceptsUpload, mayBeAwaited } from '../core/schedule/schedule.ts';
import type { DirectTransfers } from '../store/blobs.ts';
import type { FeatureContext } from './context.ts';
import type { Peer } from './peer.ts';
import type { GrantedUrls, SliceRoutes } from './slice-routes.ts';
import { UploadProgress } from './upload-progress.ts';

type Message<K> = IslandMessage & { readonly kind: K };

type Context = Pick<FeatureContext, 'options' | 'peers' | 'updates' | 'state' | 'refuse'>;

/** The lifetime of an upload's URLs. An object in the bucket that no worker has taken within it is deleted. */
export const UPLOAD_URL_S = 3_600;
/** How long the slices of a broken connection are kept, so that its island can resume. */
const RESUME_MS = 300_000;
/** Limits the `upload-begin` messages per pull, each of which makes the host sign thousands of URLs. */
const MAX_BEGINS = 8;

/** One encoding of an island's update, from `upload-begin` until it is complete or dropped. */
class Upload {
  readonly header: UploadBegin;
  readonly island: string;
  readonly staged: SlicedUpload;
  /** The size of each slice. */
  readonly sizes: readonly number[];
  /** By slice: the hash that its worker computed; undefined if it could not store the slice. */
  readonly taken = new Map<number, Promise<string | undefined>>();
  /** The slices that the island has reported on this connection. */
  readonly reported = new Set<number>();
  /** Names the upload's objects in the bucket. The island cannot choose it, and so cannot reach another's objects. */
  readonly objects = randomBytes(16).toString('hex');
  peer: Peer;
  urls: GrantedUrls | undefined;
  /** When its URLs were issued, and when its connection was last seen open. */
  grantedMs = 0;
  seenMs = 0;
  readonly #progress: UploadProgress;

  constructor(header: UploadBegin, peer: Peer, staged: SlicedUpload, sizes: readonly number[]) {
    this.header = header;
    this.island = peer.name!;
    this.peer = peer;
    this.staged = staged;
    this.sizes = sizes;
    this.#progress = new UploadProgress(sizes);
  }

  get share(): number {
    return this.#progress.share;
  }

  arriving(slice: number, bytes: number): void {
    if (!this.taken.has(slice)) this.#progress.arriving(slice, bytes);
  }

  /** Has a worker validate and store a slice. The first bytes stand, so the island cannot replace them afterwards. */
  take(slice: number, source: Parameters<SlicedUpload['take']>[1], failed: (error: unknown) => void): Promise<unknown> {
    if (!this.taken.has(slice)) {
      this.#progress.arrived(slice);
      const validated = this.staged.take(slice, source).then((hash) => {
        this.#progress.validated(slice);
        return hash;
      });
      this.taken.set(
        slice,
        validated.catch((error: unknown) => void failed(error)),
      );
    }
    return this.taken.get(slice)!;
  }
}

/** Receives updates slice by slice. An island has at most one upload per fragment, and only for a requested update. */
export class SliceUploads {
  readonly #context: Context;
  readonly #routes: SliceRoutes;
  readonly #bucket: DirectTransfers | undefined;
  readonly #uploads = new Map<string, Map<number, Upload>>();
  /** By connection and fragment: the `upload-begin` messages since the latest pull. */
  readonly #begins = new WeakMap<Peer, Map<number, { readonly pull: number; readonly count: number }>>();

  /** @param bucket undefined if slices pass through the host's port */
  constructor(context: Context, routes: SliceRoutes, bucket: DirectTransfers | undefined) {
    this.#context = context;
    this.#routes = routes;
    this.#bucket = bucket;
  }

  /** @throws HelioError HELIO-4004 for a connection without slices, or a fragment or codec that the run lacks */
  async begin(peer: Peer, island: string, header: UploadBegin): Promise<void> {
    const { options, state } = this.#context;
    const { upload: id, fragment } = header;
    if (peer.slices === undefined) throw unexpected('its manifest has no sliceElements');
    if (options.aggregation.fragments[fragment] === undefined) throw unexpected(`there is no fragment ${fragment}`);
    const before = this.#uploads.get(island)?.get(fragment);
    const isSame = before?.header.upload === id;
    if (isSame && JSON.stringify(before.header) !== JSON.stringify(header))
      throw unexpected(`the upload ${id} was begun with other fields`);
    const isWanted = (isSame ? mayBeAwaited : acceptsUpload)(options.settings, state(), { ...header, island });
    const mayBegin = this.#mayBegin(peer, fragment);
    // Several of an island's requests may find their URLs expired. It has been answered.
    if (isSame && isWanted && !mayBegin) return;
    if (!isWanted || !mayBegin) {
      if (isSame) this.#drop(before);
      return peer.channel.sendAtOnce({ kind: 'upload-urls', upload: id, urls: [] });
    }
    if (before !== undefined && !isSame) this.#cancel(before);
    const upload = isSame ? before : this.#open(peer, header);
    this.#attach(upload, peer);
    const urls = await Promise.all(
      upload.sizes.map((bytes, slice) =>
        upload.taken.has(slice)
          ? null
          : (upload.urls?.urlOf(slice) ?? this.#bucket!.uploadUrl(`${upload.objects}-${slice}`, bytes, UPLOAD_URL_S)),
      ),
    ).catch((error: unknown) => this.#failed(upload, error));
    // Not queued, because the answer would wait behind a download by frames.
    if (urls !== undefined && this.#find(peer, id) === upload)
      peer.channel.sendAtOnce({ kind: 'upload-urls', upload: id, urls });
  }

  /** @throws HelioError HELIO-4004 if the slice is unknown, has not arrived, or has another hash */
  async slice(peer: Peer, { upload: id, slice, hash }: Message<'upload-slice'>): Promise<void> {
    const upload = this.#find(peer, id);
    if (upload === undefined) return;
    const bytes = upload.sizes[slice];
    if (bytes === undefined) throw unexpected(`there is no slice ${slice}`);
    // A large update has more slices than the rate limit allows messages.
    if (!upload.reported.has(slice)) peer.limit.refund();
    upload.reported.add(slice);
    if (!upload.taken.has(slice)) {
      if (this.#bucket === undefined) throw unexpected(`slice ${slice} was reported before its PUT`);
      peer.slices!.receivedBytes += bytes;
      void upload.take(slice, { name: `${upload.objects}-${slice}` }, (error) => this.#failed(upload, error));
    }
    const actual = await upload.taken.get(slice);
    if (actual === undefined || actual === hash) return;
    this.#drop(upload);
    throw unexpected(`slice ${slice} does not match its hash`);
  }

  /** @throws HelioError HELIO-4004 if a slice is missing, HELIO-4008 if the signature is wrong */
  async end(peer: Peer, { upload: id, signature, busyMs }: Message<'upload-end'>): Promise<void> {
    const upload = this.#find(peer, id);
    if (upload === undefined) return;
    const { header, sizes, staged, taken, island } = upload;
    try {
      const missing = sizes.findIndex((_, slice) => !taken.has(slice));
      if (missing >= 0) throw unexpected(`slice ${missing} is missing`);
      if (this.#bucket !== undefined && busyMs !== undefined)
        peer.slices!.meter.measured('in', sum([...upload.reported].map((slice) => sizes[slice]!)), busyMs);
      const hashes = await Promise.all(sizes.map((_, slice) => taken.get(slice)!));
      if (!hashes.every((hash) => hash !== undefined)) return;
      const hash = await slicesHash(hashes);
      // The upload may have been cancelled meanwhile, or ended twice.
      if (this.#find(peer, id) !== upload) return;
      this.#forget(upload);
      const signed = { ...header, kind: 'contribution', signature } as const;
      await this.#context.updates
        .receiveSliced(peer, island, signed, hash, (maxNorm) => staged.complete(island, maxNorm))
        .finally(() => staged.drop());
    } catch (error) {
      this.#drop(upload);
      throw error;
    }
  }

  /** Drops the uploads that can no longer be merged. Call it regularly. */
  expire(): void {
    const { options, peers, state } = this.#context;
    const nowMs = options.nowMs();
    for (const upload of this.#all) {
      const { header, island, peer } = upload;
      const isThere = peers.isThere(peer);
      if (isThere) upload.seenMs = nowMs;
      else upload.urls?.revoke();
      const isOver = isThere
        ? !mayBeAwaited(options.settings, state(), { ...header, island })
        : peer.stage === 'refused' || nowMs - upload.seenMs > RESUME_MS;
      if (isOver) this.#cancel(upload);
    }
  }

  /** The uploads that an island can resume. */
  namesOf(island: string): string[] {
    return this.#of(island).map(({ header }) => header.upload);
  }

  dropAll(): void {
    for (const upload of this.#all) this.#drop(upload);
  }

  get #all(): readonly Upload[] {
    return [...this.#uploads.values()].flatMap((own) => [...own.values()]);
  }

  #find(peer: Peer, id: string): Upload | undefined {
    return this.#of(peer.name!).find((upload) => upload.header.upload === id && upload.peer === peer);
  }

  #of(island: string): readonly Upload[] {
    return [...(this.#uploads.get(island)?.values() ?? [])];
  }

  #mayBegin(peer: Peer, fragment: number): boolean {
    const { stage, version } = this.#context.state().fragments[fragment]!;
    const pull = stage.kind === 'pulling' ? stage.sinceMs : version;
    const begins = this.#begins.get(peer) ?? new Map<number, { pull: number; count: number }>();
    const count = begins.get(fragment)?.pull === pull ? begins.get(fragment)!.count + 1 : 1;
    this.#begins.set(peer, begins.set(fragment, { pull, count }));
    return count <= MAX_BEGINS;
  }

  #open(peer: Peer, header: UploadBegin): Upload {
    const { aggregation } = this.#context.options;
    const { fragment, form, codec } = header;
    const sizes = slicesOf(aggregation.fragments[fragment]!.elements, aggregation.sliceElements).map(({ begin, end }) =>
      encodedBytes(form === 'parameters' ? 'f32' : codec, end - begin),
    );
    const upload = new Upload(header, peer, aggregation.beginUpload(fragment, { form, codec }), sizes);
    this.#uploads.set(upload.island, (this.#uploads.get(upload.island) ?? new Map()).set(fragment, upload));
    return upload;
  }

  /** Binds an upload to a connection, and renews its URLs. */
  #attach(upload: Upload, peer: Peer): void {
    const link = peer.slices!;
    const { nowMs } = this.#context.options;
    if (upload.peer !== peer) {
      upload.reported.clear();
      upload.urls?.revoke();
      upload.urls = undefined;
    }
    upload.peer = peer;
    upload.grantedMs = nowMs();
    upload.seenMs = nowMs();
    link.uploads.set(upload.header.fragment, upload);
    if (this.#bucket !== undefined) return;
    upload.urls ??= this.#routes.grant({
      method: 'PUT',
      link,
      isExpired: () => nowMs() - upload.grantedMs > 1_000 * UPLOAD_URL_S,
      bytesOf: (slice) => upload.sizes[slice]!,
      arriving: (slice, bytes) => upload.arriving(slice, bytes),
      put: async (slice, bytes) => void (await upload.take(slice, { bytes }, (error) => this.#failed(upload, error))),
    });
  }

  #failed(upload: Upload, error: unknown): undefined {
    const { peer, island, header } = upload;
    if (this.#find(peer, header.upload) !== upload) return;
    this.#cancel(upload);
    if (!this.#context.updates.leaveOutIfUnstored(peer, island, header, error)) this.#context.refuse(peer, error);
  }

  #cancel(upload: Upload): void {
    this.#drop(upload);
    if (this.#context.peers.isThere(upload.peer))
      upload.peer.channel.sendAtOnce({ kind: 'upload-urls', upload: upload.header.upload, urls: [] });
  }

  #drop(upload: Upload): void {
    this.#forget(upload);
    upload.staged.drop();
  }

  #forget(upload: Upload): void {
    const { island, header, peer } = upload;
    const own = this.#uploads.get(island);
    if (own?.get(header.fragment) !== upload) return;
    own.delete(header.fragment);
    if (own.size === 0) this.#uploads.delete(island);
    peer.slices!.uploads.delete(header.fragment);
    upload.urls?.revoke();
  }
}

function sum(values: Iterable<number>): number {
  let all = 0;
  for (const value of values) all += value;
  return all;
}

const unexpected = (detail: string): HelioError =>
  new HelioError(
    'HELIO-4004',
    `An island's sliced upload is invalid: ${detail}.`,
    'The connection is closed; the island reconnects automatically.',
  );
