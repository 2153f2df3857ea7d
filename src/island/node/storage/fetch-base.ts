import { setTimeout as sleep } from 'node:timers/promises';
import type { BaseOffer, HubSource } from '../../../exchange/protocol/base-offer.ts';
import type { BaseQuantization } from '../../../ml/pytorch/engine-choice.ts';
import { HelioError } from '../../../util/errors.ts';
import { bytes as bytesText } from '../../../util/format.ts';
import { MAX_BASE_BYTES } from '../../transport/download-limits.ts';
import type { BaseFile, BaseFiles } from './base-file.ts';

/** Gets as much of a run's base as possible without the host, which then sends only the rest. */

const LOG_INTERVAL_MS = 60_000;
const PAUSE_POLL_MS = 1_000;

export interface FetchBaseOptions {
  /** The bytes from an offset on; undefined if the host is the better source. */
  readonly fromHub: (source: HubSource, from: number) => AsyncIterable<Uint8Array> | undefined;
  /** Opens the host's own file of the base, if the island may read it. */
  readonly fromDisk?: ((offer: BaseOffer) => BaseFile | undefined) | undefined;
  /** The only form in which the base is needed. Default: as it is sent. */
  readonly quantization?: BaseQuantization | undefined;
  /** Whether the owner's rules forbid downloads for now. */
  readonly isPaused: () => boolean;
  readonly onBytes?: ((bytes: number) => void) | undefined;
  readonly log: (sentence: string) => void;
  readonly signal: AbortSignal;
}

/** @throws HelioError HELIO-3002 if the disk cannot hold the base */
export async function fetchBase(bases: BaseFiles, offer: BaseOffer, options: FetchBaseOptions): Promise<void> {
  const { fromHub, isPaused, onBytes, log, signal } = options;
  // The transfer itself reports a size above the limit.
  if (offer.bytes > MAX_BASE_BYTES) return;
  // The engine quantizes it while it loads, which is faster than writing a quantized copy.
  const onDisk = options.fromDisk?.(offer);
  if (onDisk !== undefined) return bases.useLocal(offer, onDisk);
  const file = await bases.expect(offer, signal, options.quantization);
  if (file === undefined) return;
  let at = file.heldBytes;
  if (at > 0) log(`resuming the download of the base model at ${bytesText(at)} of ${bytesText(offer.bytes)}`);
  if (at === offer.bytes) return;
  const local = bases.cachedOriginal(offer, at);
  if (bases.format !== undefined)
    log(`quantizing the ${local ? 'cached base model' : 'base model as it arrives,'} to ${bases.format}`);
  const pieces = local ?? (offer.hub && fromHub(offer.hub, at));
  if (pieces === undefined) return;
  if (!local) log(`downloading the base model (${bytesText(offer.bytes)}) from the Hugging Face Hub`);
  let loggedMs = performance.now();
  try {
    for await (const piece of pieces) {
      signal.throwIfAborted();
      if (!local) onBytes?.(piece.length);
      if (at + piece.length > offer.bytes) return;
      file.set(piece, at);
      at += piece.length;
      while (isPaused()) await sleep(PAUSE_POLL_MS, undefined, { signal });
      if (performance.now() - loggedMs < LOG_INTERVAL_MS) continue;
      loggedMs = performance.now();
      log(`${local ? 'quantized' : 'downloaded'} ${bytesText(at)} of ${bytesText(offer.bytes)}`);
    }
  } catch (error) {
    if (local && !signal.aborted) {
      log(`using the cached base model as it is: ${error instanceof HelioError ? error.what : String(error)}`);
      return bases.useOriginal();
    }
    if (!(error instanceof HelioError) || !['HELIO-3001', 'HELIO-4009'].includes(error.code)) throw error;
    log(`the host sends ${at === 0 ? '' : 'the rest of '}the base model, because the Hub does not: ${error.what}`);
  }
}
