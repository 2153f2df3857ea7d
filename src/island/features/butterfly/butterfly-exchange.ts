import type { BandwidthLimiter } from '../../../exchange/net/bandwidth-limiter.ts';
import { addPayload, chunkCount, cutIntoChunks, squaresIn } from '../../../exchange/outer/chunks.ts';
import { encodedBytes, encodeNumbers } from '../../../exchange/outer/codecs/numbers.ts';
import {
  type Gather,
  type Listens,
  type Offer,
  offerHash,
  type Reduce,
  sumCodecOf,
} from '../../../exchange/protocol/butterfly.ts';
import { codecParts } from '../../../exchange/protocol/codec-names.ts';
import type { Content, Packed, Payload, Transfer } from '../../../exchange/protocol/frame.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { type Identity, updateText } from '../../../exchange/protocol/identity.ts';
import type { DirectExchange } from './direct-link.ts';
import { downloadPiece, type PieceRequest, withStragglerTimeout } from './piece-client.ts';
import { PieceServer } from './piece-server.ts';
import { pieceTimeoutMs } from './timeouts.ts';

/** Timeout for a piece from the coordinator, in addition to the transfer time at the minimum bandwidth. */
const MIN_WAIT_MS = 120_000;
const LOG_INTERVAL_MS = 60_000;
/** Tolerance for rounding differences between two computations of a squared norm. */
const ROUNDING = 1 + 1e-6;

export interface ButterflyOptions {
  readonly identity: Identity;
  /** The port that peers connect to; 0 for any free port. */
  readonly port: number;
  readonly log: (sentence: string) => void;
  /** Called with the bytes exchanged with peers since the last call. */
  readonly onBytes: (bytes: number) => void;
  /** The float32 bytes of a merged fragment; undefined if this island has a different version. */
  readonly globalOf: (fragment: number, version: number) => Payload | undefined;
  /** Bandwidth limiters, if the link has a cap. */
  readonly link?: { readonly up: BandwidthLimiter; readonly down: BandwidthLimiter } | undefined;
}

/** A byte range that is read only as it is sent. The fragment may be on disk, and the peer chooses the size. */
function rangeOf(whole: Payload | undefined, begin: number, end: number): Payload | undefined {
  if (whole === undefined) return undefined;
  const length = Math.max(0, Math.min(end, whole.length) - begin);
  return { length, subarray: (from, to) => whole.subarray(begin + from, begin + Math.min(to, length)) };
}

/** Butterfly all-reduce between islands: reduce-scatter of the updates, then all-gather of the merged fragment. */
export class ButterflyExchange implements DirectExchange {
  readonly #options: ButterflyOptions;
  #server: PieceServer | undefined;
  #listens: Promise<Listens | undefined> | undefined;
  /** Serializes requests to the coordinator for missing pieces. */
  #fetching: Promise<unknown> = Promise.resolve();

  #nextLogMs = 0;
  readonly traffic = { sentBytes: 0, receivedBytes: 0 };

  constructor(options: ButterflyOptions) {
    this.#options = options;
  }

  listen(): Promise<Listens | undefined> {
    this.#listens ??= this.#open();
    return this.#listens;
  }

  async #open(): Promise<Listens | undefined> {
    const { port, log, link } = this.#options;
    this.#server = new PieceServer(port, {
      onBytes: (bytes) => this.#count('sentBytes', bytes),
      held: ({ fragment, version, begin, end }) => rangeOf(this.#options.globalOf(fragment, version), begin, end),
      up: link?.up,
    });
    const listens = await this.#server.listens();
    log(
      listens === undefined
        ? `port ${port} is in use: updates will go through the coordinator`
        : `serving other islands on port ${listens.port}; if they cannot reach it, updates go through the coordinator`,
    );
    return listens;
  }

  async offer(
    run: string,
    { content, payload }: Packed,
    elements: number,
    islands: number,
  ): Promise<Offer | undefined> {
    const { fragment, version, round, steps, tokens, form, codec } = content as Contribution;
    const parts = codecParts(codec);
    if (this.#server === undefined || form !== 'update' || parts.kind !== 'numbers') return undefined;
    const whole = payload.subarray(0, payload.length);
    const cut = cutIntoChunks(parts.numbers, elements, whole, chunkCount(elements, islands));
    const chunks = await Promise.all(
      cut.map(async (chunk) => ({ hash: await contentHash(chunk.payload), squares: chunk.squares })),
    );
    this.#server.put(`offer ${fragment}`, new Map(chunks.map(({ hash }, i) => [hash, cut[i]!.payload])));
    const update = { fragment, version, round, steps, tokens, form, codec: parts.numbers };
    const signature = await this.#options.identity.sign(updateText(run, update, await offerHash(chunks)));
    return { kind: 'offer', fragment, version, round, steps, tokens, codec: parts.numbers, chunks, signature };
  }

  async reduce({ fragment, version, chunk, elements, codec, parts }: Reduce, host: string): Promise<Packed> {
    const bytes = encodedBytes(codec, elements);
    const payloads = await this.#pieces(
      parts.map(({ hash, from }) => ({ hash, bytes, from })),
      host,
    );
    const sum = new Float32Array(elements);
    const missing: number[] = [];
    for (const [i, { squares, scale }] of parts.entries()) {
      const payload = payloads[i];
      // Norm clipping relied on the norm that the sender declared, so reject a chunk whose real norm is larger.
      if (payload === undefined || !(squaresIn(codec, elements, payload) <= ROUNDING * squares)) missing.push(i);
      else addPayload(sum, codec, payload, scale);
    }
    const payload = encodeNumbers(sumCodecOf(codec), sum);
    return {
      content: { kind: 'reduced', fragment, version, chunk, missing },
      payload,
      hash: await contentHash(payload),
    };
  }

  async gather(request: Gather, host: string, fetch: (hash: string) => void): Promise<Transfer> {
    const { content, bytes, hash, pieceBytes, pieces, held } = request;
    // The coordinator sends all pieces at once. Until this island has its own, peers may still be waiting for theirs.
    const own = pieces.find(({ from }) => from === null)?.hash;
    const mayBeLate = (): boolean => own !== undefined && this.#server?.find(own) === undefined;
    const wanted = pieces.map(({ hash, from }, index) => ({
      hash,
      mayBeLate,
      bytes: Math.min(pieceBytes, bytes - index * pieceBytes),
      from,
      held: held && { ...held, begin: index * pieceBytes, end: Math.min(bytes, (index + 1) * pieceBytes) },
    }));
    const got = await this.#pieces(wanted, host);
    const payload = new Uint8Array(bytes);
    for (const [index, { hash: piece, bytes: expected, from }] of wanted.entries()) {
      const part = got[index] ?? (await this.#fromCoordinator(piece, bytes, from === null ? undefined : fetch));
      if (part.length !== expected) throw new Error(`piece ${index} has ${part.length} bytes instead of ${expected}`);
      payload.set(part, index * pieceBytes);
    }
    if ((await contentHash(payload)) !== hash) throw new Error('the assembled payload does not match its hash');
    this.#keepOwn(request);
    return { content, payload, hash };
  }

  put({ hash, payload }: Pick<Transfer, 'hash' | 'payload'>): void {
    this.#server?.put(`piece ${hash}`, new Map([[hash, payload]]));
  }

  missing(hash: string): void {
    this.#server?.giveUp(hash);
  }

  /** Retains this island's piece of a fragment's latest merge for peers. The coordinator serves older merges. */
  #keepOwn({ content, pieces, held }: Gather): void {
    const own = pieces.flatMap(({ hash, from }) => (from === null ? [hash] : []));
    const kept = new Map(own.flatMap((hash) => [[hash, this.#server!.find(hash)!] as const]));
    for (const { hash } of pieces) this.#server!.drop(`piece ${hash}`);
    if (held === undefined) this.#server!.put(`merged ${'fragment' in content ? content.fragment : ''}`, kept);
  }

  close(): void {
    this.#server?.close();
  }

  #count(way: 'sentBytes' | 'receivedBytes', bytes: number): void {
    this.traffic[way] += bytes;
    this.#options.onBytes(bytes);
  }

  /** Logs peer failures, rate-limited because they are routine. */
  #logFailure(error: unknown): void {
    const nowMs = performance.now();
    if (nowMs < this.#nextLogMs) return;
    this.#nextLogMs = nowMs + LOG_INTERVAL_MS;
    const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
    this.#options.log(
      `another island did not send its part of a merge: ${cause instanceof Error ? cause.message : cause}`,
    );
  }

  /** Collects pieces locally or from peers. An entry is undefined if it failed or is to come from the coordinator. */
  async #pieces(wanted: readonly WantedPiece[], host: string): Promise<readonly (Uint8Array | undefined)[]> {
    const own = wanted.map(({ hash }) => this.#server?.find(hash));
    const others = wanted.flatMap(({ from, ...piece }, i) =>
      own[i] === undefined && from !== null ? [{ i, piece: { ...piece, from } }] : [],
    );
    const atOnce = others.reduce((sum, { piece }) => sum + piece.bytes, 0);
    const downloaded = await withStragglerTimeout(
      others.map(
        ({ piece }) =>
          (signal) =>
            downloadPiece({ ...piece, atOnce }, host, signal, this.#options.link?.down),
      ),
      (error) => this.#logFailure(error),
    );
    const got = [...own];
    for (const [at, { i, piece }] of others.entries()) {
      if (downloaded[at] === undefined) continue;
      got[i] = downloaded[at];
      this.#count('receivedBytes', piece.bytes);
    }
    return got;
  }

  /**
   * @param bytes total size of all pieces, which the coordinator sends to the islands concurrently
   * @param fetch undefined if the coordinator pushes the piece without a request
   */
  async #fromCoordinator(
    hash: string,
    bytes: number,
    fetch: ((hash: string) => void) | undefined,
  ): Promise<Uint8Array> {
    const waitMs = MIN_WAIT_MS + pieceTimeoutMs(bytes);
    const receive = async (): Promise<Uint8Array> => {
      fetch?.(hash);
      const piece = await this.#server?.awaited(hash, waitMs);
      if (piece === undefined) throw new Error('the coordinator does not have a requested piece');
      if (piece === 'late') throw new Error(`a piece did not arrive within ${Math.round(waitMs / 1000)} s`);
      return piece;
    };
    if (fetch === undefined) return receive();
    const piece = this.#fetching.then(receive, receive);
    this.#fetching = piece.catch(() => {});
    return piece;
  }
}
type Contribution = Content & { readonly kind: 'contribution' };
type WantedPiece = Omit<PieceRequest, 'from' | 'atOnce'> & { readonly from: PieceRequest['from'] | null };
