import {
  countStateParts,
  isLongRun,
  SMALL_STATE_BYTES,
  type StatePart,
  statePartBytes,
} from '../../../exchange/protocol/hand-over.ts';
import { HelioError } from '../../../util/errors.ts';
import { diskIntervalMs } from '../../core/lifecycle/intervals.ts';
import type { Peer } from '../../server/peer.ts';
import type { OptimizerStateStore } from './server-state-store.ts';

/** How long the host waits for an upload of `bytes`: a fixed time for the island's current step, plus 1 Mbit/s. */
export const uploadTimeoutMs = (bytes: number): number => 300_000 + bytes / 125;

/** Backups may occupy the island's uplink for this share of the time. */
const MAX_BACKUP_SHARE = { shortRun: 0.05, longRun: 0.005 };
/** In a short run, a state that uploads faster is backed up at every merge. */
const QUICK_UPLOAD_MS = 10_000;

/** The time from the start of one backup to the next. */
export function backupIntervalMs(bytes: number, uploadMs: number, runSteps: number): number {
  if (bytes <= SMALL_STATE_BYTES) return 0;
  if (isLongRun(runSteps)) return Math.max(uploadMs / MAX_BACKUP_SHARE.longRun, diskIntervalMs(bytes));
  return uploadMs <= QUICK_UPLOAD_MS ? 0 : uploadMs / MAX_BACKUP_SHARE.shortRun;
}

interface Upload {
  readonly peer: Peer;
  readonly transfer: number;
  readonly merges: number;
  readonly sinceMs: number;
  readonly timer: NodeJS.Timeout;
  readonly ended: PromiseWithResolvers<void>;
  /** The size that the first part declared, and the number of parts that have begun. */
  bytes: number | undefined;
  begun: number;
  readonly parts: Map<number, Promise<string>>;
}

export interface UploadsContext {
  readonly store: OptimizerStateStore;
  readonly maxBytes: number;
  readonly runSteps: number;
  nowMs(): number;
  nextTransfer(): number;
  failed(island: string, reason: string): void;
}

/** Requests optimizer states, one at a time, and accepts only the parts of that request. */
export class StateUploads {
  readonly #context: UploadsContext;
  #upload: Upload | undefined;
  #nextBackupMs = Number.NEGATIVE_INFINITY;

  constructor(context: UploadsContext) {
    this.#context = context;
  }

  get isBackupDue(): boolean {
    return this.#upload === undefined && this.#context.nowMs() >= this.#nextBackupMs;
  }

  /**
   * Resolves when the state after `merges` merges is stored, or has failed to arrive.
   * @param keep asks the island to store the state on its own disk instead. {@link abandon} then ends the request.
   */
  request(peer: Peer, merges: number, keep = false): Promise<void> {
    if (this.#upload?.merges === merges && !keep) return this.#upload.ended.promise;
    this.abandon();
    const { nextTransfer, nowMs, maxBytes } = this.#context;
    const transfer = nextTransfer();
    const timer = setTimeout(
      () => this.fail(peer, transfer, 'the upload timed out'),
      uploadTimeoutMs(maxBytes),
    ).unref();
    const ended = Promise.withResolvers<void>();
    this.#upload = {
      peer,
      transfer,
      merges,
      sinceMs: nowMs(),
      timer,
      ended,
      bytes: undefined,
      begun: 0,
      parts: new Map(),
    };
    peer.channel.send({ kind: 'send-optimizer', transfer, ...(keep && { keep }) });
    return ended.promise;
  }

  /** @throws HelioError HELIO-4004 for a part that is out of order, or of too large a state */
  accepts(peer: Peer, { transfer, index, bytes }: StatePart): boolean {
    const upload = this.#uploadOf(peer, transfer);
    if (upload === undefined) return false;
    upload.bytes ??= bytes;
    if (bytes > this.#context.maxBytes)
      throw malformed(`has ${bytes} bytes, and the limit is ${this.#context.maxBytes}`);
    if (bytes !== upload.bytes || index !== upload.begun++ || index >= countStateParts(bytes))
      throw malformed(`has an unexpected part ${index}`);
    return true;
  }

  /** @throws HelioError HELIO-4004 for a part of the wrong size */
  receive(peer: Peer, { transfer, index, bytes }: StatePart, payload: Uint8Array): void {
    const upload = this.#uploadOf(peer, transfer);
    if (upload === undefined) return;
    if (payload.length !== statePartBytes(bytes, index)) throw malformed(`has a part of ${payload.length} bytes`);
    const { store, runSteps, nowMs, failed } = this.#context;
    const { parts, merges, sinceMs } = upload;
    parts.set(index, store.putPart(payload));
    if (parts.size < countStateParts(bytes)) return;
    this.#end(upload);
    this.#nextBackupMs = sinceMs + backupIntervalMs(bytes, nowMs() - sinceMs, runSteps);
    const ordered = Array.from({ length: parts.size }, (_, i) => parts.get(i)!);
    store
      .commit({ island: peer.name!, key: peer.key, merges, bytes }, ordered)
      .catch((error: unknown) => failed(peer.name!, error instanceof HelioError ? error.what : String(error)))
      .finally(upload.ended.resolve);
  }

  fail(peer: Peer, transfer: number, reason: string): void {
    if (this.#uploadOf(peer, transfer) === undefined) return;
    this.abandon();
    this.#context.failed(peer.name!, reason);
  }

  /** Resolves when no upload is in progress. */
  async idle(): Promise<void> {
    await this.#upload?.ended.promise;
  }

  /** Gives up the upload in progress, or only one from `island`. The previous state stays stored. */
  abandon(island?: string): void {
    const upload = this.#upload;
    if (upload === undefined || (island !== undefined && upload.peer.name !== island)) return;
    this.#end(upload);
    this.#context.store.discard([...upload.parts.values()]);
    upload.ended.resolve();
  }

  #end({ timer }: Upload): void {
    clearTimeout(timer);
    this.#upload = undefined;
  }

  #uploadOf(peer: Peer, transfer: number): Upload | undefined {
    return this.#upload?.peer === peer && this.#upload.transfer === transfer ? this.#upload : undefined;
  }
}

const malformed = (problem: string): HelioError =>
  new HelioError('HELIO-4004', `The uploaded optimizer state ${problem}.`, 'Install a released version of Heliotrope.');
