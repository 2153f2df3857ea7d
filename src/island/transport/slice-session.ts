import type { SliceBounds } from '../../exchange/outer/slices.ts';
import type { Content, Reception, Sink, Transfer } from '../../exchange/protocol/frame.ts';
import { duration } from '../../util/format.ts';
import type { HeldSlice } from '../core/platform.ts';
import type { SlicedExchange } from '../core/trainer-interface.ts';

/** A complete download. A merged fragment is with the codec, under the number `slices`. */
export type AssembledSlices = Pick<Transfer, 'payload' | 'sink'> & { readonly slices?: number };

/** Takes the verified slices of one download, in any order. */
export type SliceAssembly = {
  /** Whether an interrupted download has left this slice. */
  has(range: SliceBounds, hash: string): boolean;
  finish(): AssembledSlices;
  abandon(): void;
} & (
  | { add(range: SliceBounds, hash: string, payload: Uint8Array<ArrayBuffer>): void }
  /** Ranks fetch and verify the slices, once the session has seen `download-begin` and has prepared them. */
  | { readonly isPrepared: Promise<void>; held(range: SliceBounds, hash: string): HeldSlice }
);

/** The ranks of a training loop, if they hold the slices. */
export interface SliceHolders {
  /** Parallel requests of all ranks, per direction. */
  readonly connections: number;
  assemble(content: Content & { readonly kind: 'merged' | 'global' }): SliceAssembly;
}

/** A partly downloaded model fragment, with the hash of each slice by its first value. */
interface PartialFragment {
  readonly sink: Sink;
  readonly hashes: Map<number, string>;
}

/** Connections in a row that an upload or a download must end before the island stops using slices. */
const MAX_FAILURES = 2;
/** The time without slices before the island tries them again. It doubles with each try that fails. */
const RETRY_MS = { first: 600_000, max: 86_400_000 };
const TRANSFERS = ['upload', 'download'] as const;
const EMPTY = new Uint8Array(0);

/** The state that an island's sliced exchange keeps from one connection to the next. */
export class SliceSession {
  readonly #codec: Pick<SlicedExchange, 'takeSlice' | 'dropSlices'>;
  readonly #sink: NonNullable<Reception['sink']>;
  readonly #log: (sentence: string) => void;
  readonly #interrupted = new Map<number, PartialFragment>();
  readonly #nowMs: () => number;
  readonly #failures = { upload: 0, download: 0 };
  #retryMs = RETRY_MS.first;
  #retryAtMs = 0;
  #merges = 0;
  holders: SliceHolders | undefined;

  constructor(
    codec: Pick<SlicedExchange, 'takeSlice' | 'dropSlices'>,
    sink: NonNullable<Reception['sink']>,
    log: (sentence: string) => void,
    nowMs = (): number => performance.now(),
  ) {
    this.#codec = codec;
    this.#sink = sink;
    this.#log = log;
    this.#nowMs = nowMs;
  }

  /** False for a while if slices keep failing: in an outage, or behind a proxy that passes only the WebSocket. */
  get isUsable(): boolean {
    return Math.max(this.#failures.upload, this.#failures.download) < MAX_FAILURES;
  }

  /** Makes slices usable again once their time has come. @returns whether to reconnect for them */
  retry(): boolean {
    if (this.isUsable || this.#nowMs() < this.#retryAtMs) return false;
    // One further failure ends the try.
    for (const transfer of TRANSFERS) this.#failures[transfer] = Math.min(this.#failures[transfer], MAX_FAILURES - 1);
    return true;
  }

  succeeded(transfer: 'upload' | 'download'): void {
    this.#failures[transfer] = 0;
    if (TRANSFERS.every((each) => this.#failures[each] === 0)) this.#retryMs = RETRY_MS.first;
  }

  failed(transfer: 'upload' | 'download', why: string): void {
    if (!this.isUsable) return;
    this.#failures[transfer]++;
    if (this.isUsable) return;
    this.#interrupted.clear();
    this.#log(
      `${why}; for ${duration(this.#retryMs / 1_000)}, this island exchanges whole fragments over its WebSocket`,
    );
    this.#retryAtMs = this.#nowMs() + this.#retryMs;
    this.#retryMs = Math.min(RETRY_MS.max, 2 * this.#retryMs);
  }

  assemble(content: Content & { readonly kind: 'merged' | 'global' }, elements: number): SliceAssembly {
    if (this.holders !== undefined) return this.holders.assemble(content);
    return content.kind === 'merged' ? this.#decode(content) : this.#store(content, elements);
  }

  /** The codec decodes each slice as it arrives. If its thread fails, the call that takes the result reports it. */
  #decode({ fragment, form, codec }: Content & { readonly kind: 'merged' }): SliceAssembly {
    const id = this.#merges++;
    return {
      has: () => false,
      add: (range, _, payload) =>
        void this.#codec.takeSlice(id, fragment, range, { form, codec, payload }).catch(() => {}),
      finish: () => ({ payload: EMPTY, slices: id }),
      abandon: () => void this.#codec.dropSlices(id).catch(() => {}),
    };
  }

  #store(content: Content & { readonly kind: 'global' }, elements: number): SliceAssembly {
    const before = this.#interrupted.get(content.fragment);
    this.#interrupted.delete(content.fragment);
    const { sink, hashes } =
      before?.sink.length === 4 * elements
        ? before
        : { sink: this.#sink(content, 4 * elements), hashes: new Map<number, string>() };
    return {
      has: ({ begin }, hash) => hashes.get(begin) === hash,
      add({ begin }, hash, payload) {
        hashes.delete(begin);
        sink.set(payload, 4 * begin);
        hashes.set(begin, hash);
      },
      finish: () => (sink instanceof Uint8Array ? { payload: sink as Transfer['payload'] } : { payload: EMPTY, sink }),
      abandon: () => void (this.isUsable && this.#interrupted.set(content.fragment, { sink, hashes })),
    };
  }
}
