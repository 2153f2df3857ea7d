import { setTimeout as sleep } from 'node:timers/promises';
import type { LinkTurns } from '../../../net/bandwidth-limiter.ts';
import { askingToken, crypted, type HeldPart, type Holder, piecePath } from '../../../protocol/butterfly.ts';
import { contentHash } from '../../../protocol/hash.ts';
import { longestMs, SILENCE_MS } from './patience.ts';

/** So often in a row an island is asked, without any byte that came. */
const TRIES = 3;
const BETWEEN_MS = 200;

export interface Asked {
  readonly hash: string;
  readonly bytes: number;
  readonly from: Holder;
  readonly held?: HeldPart | undefined;
  /** Bytes of all pieces that are asked for at once, this one among them. */
  readonly atOnce: number;
  /** Whether the other may still be waiting for it: then it is asked again as often as that takes. */
  readonly mayBeLate?: (() => boolean) | undefined;
}

/** What an island answers that still waits for a piece itself. */
const NOT_YET = 503;

/**
 * Gets a piece from another island, and goes on where a connection broke off.
 *
 * @param host of islands that are on the coordinator's machine @param down what may come, where that has a cap
 * @throws where it does not come, or is another than was asked for
 */
export async function askForPiece(
  { hash, bytes, from: { host: own, port, key }, held, atOnce, mayBeLate = () => false }: Asked,
  host: string,
  signal: AbortSignal,
  down?: LinkTurns,
): Promise<Uint8Array<ArrayBuffer>> {
  const piece = new Uint8Array(bytes);
  const place = own ?? host;
  const url = `http://${place.includes(':') && !place.startsWith('[') ? `[${place}]` : place}:${port}${piecePath(hash, held)}`;
  // AbortSignal.any holds its sources weakly: without this variable, the timeout can be garbage collected between retries.
  const deadline = AbortSignal.timeout(longestMs(atOnce));
  const limit = AbortSignal.any([signal, deadline]);
  const authorization = `Bearer ${await askingToken(key)}`;
  let received = 0;
  for (let tries = 1; ; tries++) {
    // Only whole blocks can be gone on with.
    received -= received % 16;
    const before = received;
    try {
      const range = received === 0 ? {} : { range: `bytes=${received}-` };
      for await (const part of read(url, { authorization, ...range }, limit)) {
        if (received + part.length > bytes) throw new Error('it is longer than was asked for');
        piece.set(part, received);
        received += part.length;
        await down?.turn(part.length);
      }
      if (received < bytes) throw new Error(`it ended after ${received} of ${bytes} bytes`);
      break;
    } catch (error) {
      const isLate = error instanceof Refused && error.status === NOT_YET && mayBeLate();
      if (received >= before + 16 || isLate) tries = 1;
      if (tries === TRIES || signal.aborted || deadline.aborted) throw error;
      await sleep(BETWEEN_MS * tries);
    }
  }
  const opened = await crypted(key, hash, piece);
  if ((await contentHash(opened)) !== hash) throw new Error('its hash is not the one that was asked for');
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
  // The other side may wait for the piece itself before it answers.
  let timer = setTimeout(() => silence.abort(new Error('no answer')), 3 * SILENCE_MS);
  try {
    const answer = await fetch(url, { headers, redirect: 'error', signal: AbortSignal.any([limit, silence.signal]) });
    if (!answer.ok || answer.body === null) throw new Refused(answer.status);
    for await (const part of answer.body) {
      clearTimeout(timer);
      timer = setTimeout(() => silence.abort(new Error('silent')), SILENCE_MS);
      yield part;
    }
  } finally {
    clearTimeout(timer);
  }
}
