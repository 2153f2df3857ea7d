import type { Socket } from 'node:net';
import { totalmem } from 'node:os';
import { HelioError } from '../../util/errors.ts';
import { bytes } from '../../util/format.ts';
import type { FeatureContext } from './context.ts';
import type { ServerFeature } from './feature.ts';
import type { ServerOptions } from './options.ts';
import type { Peer } from './peer.ts';
import { handsOver, SliceDownloads } from './slice-downloads.ts';
import { SliceLink } from './slice-link.ts';
import { SliceRoutes } from './slice-routes.ts';
import { SliceUploads, UPLOAD_URL_S } from './slice-uploads.ts';

/**
 * The host's side of `protocol/slices.ts`. With remote merge workers and a bucket, islands and workers exchange slices
 * through the bucket, and the coordinator sees only their hashes. Otherwise slices pass through the host's port.
 *
 * - `slice-uploads.ts` passes uploaded slices to the workers, and the complete update to the `UpdateReceiver`.
 * - `slice-downloads.ts` announces the slices that the `EffectExecutor` gets from the workers.
 * - `slice-routes.ts` serves the host's own URLs, and `slice-link.ts` holds each connection's traffic and limits.
 */
export class SlicedExchange {
  readonly routes: SliceRoutes;
  readonly downloads: SliceDownloads;
  readonly #options: ServerOptions;

  constructor(
    options: ServerOptions,
    expectBody: (socket: Socket) => void,
    unsent: (peer: Peer, error: unknown) => void,
  ) {
    this.#options = options;
    this.routes = new SliceRoutes({ run: options.run, up: options.up, expectBody });
    this.downloads = new SliceDownloads(options, this.routes, bucketOf(options), unsent);
  }

  /** The hooks through which the server dispatches to the exchange. */
  hooks(context: Pick<FeatureContext, 'options' | 'peers' | 'updates' | 'state' | 'refuse'>): ServerFeature {
    const options = this.#options;
    const { sliceElements } = options.aggregation;
    const bucket = bucketOf(options);
    const uploads = new SliceUploads(context, this.routes, bucket);
    const sliced = new WeakSet<Peer>();
    let sweptMs = options.nowMs();
    // The next sweep repeats one that fails.
    const sweep = (olderThanMs: number): void => void bucket?.deleteUploads(olderThanMs).catch(() => {});
    return {
      inspectHello(peer, { capabilities }, isVerified) {
        // Verification reads an update as a whole.
        if (!isVerified && canUseSlices(options, { relay: peer.relay, capabilities })) sliced.add(peer);
        else requireMemoryForWholeFragments(options, 'island');
      },
      onAdmitted(peer) {
        if (sliced.has(peer)) peer.slices = new SliceLink(peer.link!);
      },
      welcome(welcome, { slices }, { name }) {
        if (slices === undefined) return welcome;
        const manifest = { ...welcome.manifest, sliceElements: sliceElements! };
        return { ...welcome, manifest, uploads: uploads.namesOf(name) };
      },
      messages: {
        'upload-begin': (peer, island, message) => uploads.begin(peer, island, message),
        'upload-slice': (peer, _, message) => uploads.slice(peer, message),
        'upload-end': (peer, _, message) => uploads.end(peer, message),
        'download-end': (peer, _, message) => this.downloads.end(peer, message),
      },
      onSocketClosed: (peer) => peer.slices && this.downloads.close(peer),
      onRunEnded: () => sweep(0),
      tick() {
        uploads.expire();
        if (options.nowMs() - sweptMs < SWEEP_MS) return;
        sweptMs = options.nowMs();
        sweep(1_000 * UPLOAD_URL_S);
      },
      close: () => {
        uploads.dropAll();
        this.downloads.close();
        this.downloads.dropCurrent();
      },
    };
  }
}

const SWEEP_MS = 600_000;

const bucketOf = ({ aggregation, blobs }: ServerOptions) => (aggregation.isRemote ? blobs.transfers : undefined);

/** A relay holds whole updates. An island that hands over in float32 is spared the download of its own update. */
const canUseSlices = ({ aggregation, settings }: ServerOptions, peer: Pick<Peer, 'capabilities' | 'relay'>): boolean =>
  aggregation.sliceElements !== undefined &&
  peer.capabilities.includes('slices') &&
  peer.relay === undefined &&
  !(handsOver(settings, peer) && settings.outer.upCodec === 'f32');

/**
 * A whole fragment passes through the coordinator's memory in each direction. With remote merge workers, nothing else
 * has checked that it fits.
 *
 * @throws HelioError HELIO-4006 if it does not
 */
export function requireMemoryForWholeFragments({ aggregation }: ServerOptions, client: 'island' | 'relay'): void {
  if (!aggregation.isRemote || aggregation.sliceElements === undefined) return;
  const fragmentBytes = Math.max(...aggregation.mostBytes);
  if (2 * fragmentBytes <= Math.min(totalmem(), process.constrainedMemory() || totalmem())) return;
  throw new HelioError(
    'HELIO-4006',
    `This ${client} exchanges whole fragments of up to ${bytes(fragmentBytes)}, for which the host has too little memory.`,
    "Join without a relay, with the host's version of Heliotrope, from a machine that can reach the host's bucket.",
  );
}
