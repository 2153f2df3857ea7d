import type { LinkTurns } from '../../../net/bandwidth-limiter.ts';
import { addPayload, chunkCount, cutIntoChunks, squaresIn } from '../../../outer/chunks.ts';
import { encodedBytes, encodeNumbers } from '../../../outer/codecs/numbers.ts';
import {
  type Gather,
  type Listens,
  type Offer,
  offerHash,
  type Reduce,
  sumCodecOf,
} from '../../../protocol/butterfly.ts';
import { codecParts } from '../../../protocol/codec-names.ts';
import type { Content, Packed, Transfer } from '../../../protocol/frame.ts';
import { contentHash } from '../../../protocol/hash.ts';
import { type Identity, updateText } from '../../../protocol/identity.ts';
import type { DirectExchange } from '../../direct-exchange.ts';
import { type Asked, askForPiece } from './ask-for-piece.ts';
import { mostOf } from './most-of.ts';
import { longestMs } from './patience.ts';
import { PieceServer } from './piece-server.ts';

/** How long the coordinator may take with a piece, besides the time on the thinnest link. */
const LEAST_WAIT_MS = 120_000;
const TELLS_EVERY_MS = 60_000;
/** Of two that add up the same squares. */
const ROUNDING = 1 + 1e-6;

export interface ButterflyOptions {
  readonly identity: Identity;
  /** Where others reach it; 0: any port. */
  readonly port: number;
  readonly log: (sentence: string) => void;
  /** Told how many bytes it has exchanged with others since. */
  readonly onBytes: (bytes: number) => void;
  /** The bytes of a fragment as it was merged, float32; undefined where this island has another version. */
  readonly globalOf: (fragment: number, version: number) => Uint8Array | undefined;
  /** Where its link has a cap. */
  readonly link?: { readonly up: LinkTurns; readonly down: LinkTurns } | undefined;
}

/** Exchanges with other islands: reduce-scatter of contributions, and all-gather of what was merged. */
export class ButterflyExchange implements DirectExchange {
  readonly #options: ButterflyOptions;
  #server: PieceServer | undefined;
  #listens: Promise<Listens | undefined> | undefined;
  /** Pieces that are missing are asked for one after the other. */
  #fetching: Promise<unknown> = Promise.resolve();

  #tellsFromMs = 0;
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
      held: ({ fragment, version, begin, end }) => this.#options.globalOf(fragment, version)?.subarray(begin, end),
      up: link?.up,
    });
    const listens = await this.#server.listens();
    log(
      listens === undefined
        ? `port ${port} is taken: what it exchanges goes by the coordinator`
        : `it answers other islands at port ${listens.port}; where they do not reach it, all goes by the coordinator`,
    );
    return listens;
  }

  async offer(
    run: string,
    { content, payload }: Packed,
    elements: number,
    islands: number,
  ): Promise<Offer | undefined> {
    const { fragment, version, round, steps, tokens, form, codec, work } = content as Contribution;
    const parts = codecParts(codec);
    if (this.#server === undefined || form !== 'update' || parts.kind !== 'numbers' || work !== undefined)
      return undefined;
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
      // How long a contribution may be was decided by what its island said of it.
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

  async gather(question: Gather, host: string, fetch: (hash: string) => void): Promise<Transfer> {
    const { content, bytes, hash, pieceBytes, pieces, held } = question;
    // All pieces leave the coordinator together, and over a thin link that takes a while.
    const own = pieces.find(({ from }) => from === null)?.hash;
    const mayBeLate = (): boolean => own !== undefined && this.#server?.find(own) === undefined;
    const asked = pieces.map(({ hash, from }, index) => ({
      hash,
      mayBeLate,
      bytes: Math.min(pieceBytes, bytes - index * pieceBytes),
      from,
      held: held && { ...held, begin: index * pieceBytes, end: Math.min(bytes, (index + 1) * pieceBytes) },
    }));
    const got = await this.#pieces(asked, host);
    const payload = new Uint8Array(bytes);
    for (const [index, { hash: piece, bytes: expected, from }] of asked.entries()) {
      const part = got[index] ?? (await this.#fromCoordinator(piece, bytes, from === null ? undefined : fetch));
      if (part.length !== expected) throw new Error(`piece ${index} has ${part.length} bytes and not ${expected}`);
      payload.set(part, index * pieceBytes);
    }
    if ((await contentHash(payload)) !== hash) throw new Error('the pieces are not those of the payload');
    this.#keepOwn(question);
    return { content, payload, hash };
  }

  put({ hash, payload }: Pick<Transfer, 'hash' | 'payload'>): void {
    this.#server?.put(`piece ${hash}`, new Map([[hash, payload]]));
  }

  missing(hash: string): void {
    this.#server?.giveUp(hash);
  }

  /** Others may still ask for its piece of the newest merge of a fragment; for those of earlier ones the coordinator is asked. */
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

  /** A connection that breaks is nothing new: its owner is told now and then. */
  #tell(error: unknown): void {
    const nowMs = performance.now();
    if (nowMs < this.#tellsFromMs) return;
    this.#tellsFromMs = nowMs + TELLS_EVERY_MS;
    const cause = error instanceof Error && error.cause instanceof Error ? error.cause : error;
    this.#options.log(
      `another island did not send its part of a merge: ${cause instanceof Error ? cause.message : cause}`,
    );
  }

  /** What others have; its own it has already. Undefined is what did not come, and what is to come from the coordinator. */
  async #pieces(asked: readonly Question[], host: string): Promise<readonly (Uint8Array | undefined)[]> {
    const own = asked.map(({ hash }) => this.#server?.find(hash));
    const others = asked.flatMap(({ from, ...piece }, i) =>
      own[i] === undefined && from !== null ? [{ i, piece: { ...piece, from } }] : [],
    );
    const atOnce = others.reduce((sum, { piece }) => sum + piece.bytes, 0);
    const came = await mostOf(
      others.map(
        ({ piece }) =>
          (signal) =>
            askForPiece({ ...piece, atOnce }, host, signal, this.#options.link?.down),
      ),
      (error) => this.#tell(error),
    );
    const got = [...own];
    for (const [at, { i, piece }] of others.entries()) {
      if (came[at] === undefined) continue;
      got[i] = came[at];
      this.#count('receivedBytes', piece.bytes);
    }
    return got;
  }

  /** @param bytes of all pieces: the coordinator sends others theirs meanwhile @param fetch left out where it is sent without being asked for */
  async #fromCoordinator(
    hash: string,
    bytes: number,
    fetch: ((hash: string) => void) | undefined,
  ): Promise<Uint8Array> {
    const waitMs = LEAST_WAIT_MS + longestMs(bytes);
    const come = async (): Promise<Uint8Array> => {
      fetch?.(hash);
      const piece = await this.#server?.awaited(hash, waitMs);
      if (piece === undefined) throw new Error('the coordinator does not have a piece');
      if (piece === 'late') throw new Error(`a piece did not come within ${Math.round(waitMs / 1000)} s`);
      return piece;
    };
    if (fetch === undefined) return come();
    const piece = this.#fetching.then(come, come);
    this.#fetching = piece.catch(() => {});
    return piece;
  }
}
type Contribution = Content & { readonly kind: 'contribution' };
type Question = Omit<Asked, 'from' | 'atOnce'> & { readonly from: Asked['from'] | null };
