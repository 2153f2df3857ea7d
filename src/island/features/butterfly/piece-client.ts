import { setTimeout as sleep } from 'node:timers/promises';
import type { BandwidthLimiter } from '../../../exchange/net/bandwidth-limiter.ts';
import {
  cryptPiece,
  type HeldPart,
  type PeerAddress,
  peerToken,
  piecePath,
} from '../../../exchange/protocol/butterfly.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { PEER_STALL_MS, pieceTimeoutMs, stragglerTimeoutMs } from './timeouts.ts';

/** Consecutive attempts without progress before giving up on a peer. */
const MAX_ATTEMPTS = 3;
const RETRY_MS = 200;

export interface PieceRequest {
  readonly hash: string;
  readonly bytes: number;
  readonly from: PeerAddress;
  readonly held?: HeldPart | undefined;
  /** Total bytes of all pieces that are requested concurrently, including this one. */
  readonly atOnce: number;
  /** Whether the peer may still be waiting for the piece itself. If so, its HTTP 503 is retried until the deadline. */
  readonly mayBeLate?: (() => boolean) | undefined;
}

/** The HTTP status that a peer returns while it has not yet received the requested piece. */
const NOT_YET = 503;

/**
 * Downloads a piece from another island, resuming after broken connections.
 * @param host address of the islands on the coordinator's machine
 * @param down download bandwidth limiter, if there is a cap
 * @throws if the download fails or its hash does not match
 */
export async function downloadPiece(
  { hash, bytes, from: { host: own, port, key }, held, atOnce, mayBeLate = () => false }: PieceRequest,
  host: string,
  signal: AbortSignal,
  down?: BandwidthLimiter,
): Promise<Uint8Array<ArrayBuffer>> {
  const piece = new Uint8Array(bytes);
  const hostname = own ?? host;
  const url = `http://${hostname.includes(':') && !hostname.startsWith('[') ? `[${hostname}]` : hostname}:${port}${piecePath(hash, held)}`;
  // AbortSignal.any holds its sources weakly: without this variable, the timeout can be garbage collected between retries.
  const deadline = AbortSignal.timeout(pieceTimeoutMs(atOnce));
  const limit = AbortSignal.any([signal, deadline]);
  const authorization = `Bearer ${await peerToken(key)}`;
  let received = 0;
  for (let tries = 1; ; tries++) {
    // Pieces are encrypted with a block cipher, so a download can resume only at a 16-byte boundary.
    received -= received % 16;
    const before = received;
    try {
      const range = received === 0 ? {} : { range: `bytes=${received}-` };
      for await (const part of read(url, { authorization, ...range }, limit)) {
        if (received + part.length > bytes) throw new Error('the piece is larger than announced');
        piece.set(part, received);
        received += part.length;
        await down?.turn(part.length);
      }
      if (received < bytes) throw new Error(`the download ended after ${received} of ${bytes} bytes`);
      break;
    } catch (error) {
      const isLate = error instanceof Refused && error.status === NOT_YET && mayBeLate();
      if (received >= before + 16 || isLate) tries = 1;
      if (tries === MAX_ATTEMPTS || signal.aborted || deadline.aborted) throw error;
      await sleep(RETRY_MS * tries);
    }
  }
  const opened = await cryptPiece(key, hash, piece);
  if ((await contentHash(opened)) !== hash) throw new Error('the piece does not match its hash');
  return opened;
}

class Refused extends Error {
  readonly status: number;

  constructor(status: number) {
    super(`HTTP ${status}`);
    this.status = status;
  }
}

async function* read(
  url: string,
  headers: Readonly<Record<string, string>>,
  limit: AbortSignal,
): AsyncGenerator<Uint8Array> {
  const silence = new AbortController();
  // The peer may have to wait for the piece before it responds.
  let timer = setTimeout(() => silence.abort(new Error('no answer')), 3 * PEER_STALL_MS);
  try {
    const answer = await fetch(url, { headers, redirect: 'error', signal: AbortSignal.any([limit, silence.signal]) });
    if (!answer.ok || answer.body === null) throw new Refused(answer.status);
    for await (const part of answer.body) {
      clearTimeout(timer);
      timer = setTimeout(() => silence.abort(new Error('silent')), PEER_STALL_MS);
      yield part;
    }
  } finally {
    clearTimeout(timer);
  }
}

/**
 * Runs requests to peers that may be slow, dead or malicious. Once half have succeeded, the stragglers get a limited
 * time and are then aborted.
 * @param failed called with each error
 * @returns each request's result, or undefined if it failed
 */
export async function withStragglerTimeout<T>(
  requests: readonly ((signal: AbortSignal) => Promise<T>)[],
  failed: (error: unknown) => void,
): Promise<readonly (T | undefined)[]> {
  const late = new AbortController();
  const sinceMs = performance.now();
  let done = 0;
  let timer: NodeJS.Timeout | undefined;
  const results = await Promise.all(
    requests.map(async (work) => {
      try {
        const result = await work(late.signal);
        done++;
        if (2 * done >= requests.length && timer === undefined) {
          const leftMs = stragglerTimeoutMs(performance.now() - sinceMs);
          timer = setTimeout(() => late.abort(new Error('timed out as a straggler')), leftMs);
        }
        return result;
      } catch (error) {
        failed(error);
        return undefined;
      }
    }),
  );
  clearTimeout(timer);
  return results;
}
