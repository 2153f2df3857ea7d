import type { SliceBounds } from '../../outer/slices.ts';
import type { Content, Reception, Sink, Transfer } from '../../protocol/frame.ts';
import type { SlicedExchange } from '../core/trainer-interface.ts';

/** A complete download. A merged fragment is with the codec, under the number `slices`. */
export type AssembledSlices = Pick<Transfer, 'payload' | 'sink'> & { readonly slices?: number };

/** Takes the verified slices of one download, in any order. */
export interface SliceAssembly {
  /** Whether an interrupted download has left this slice. */
  has(range: SliceBounds, hash: string): boolean;
  add(range: SliceBounds, hash: string, payload: Uint8Array<ArrayBuffer>): void;
  finish(): AssembledSlices;
  abandon(): void;
}

/** A partly downloaded model fragment, with the hash of each slice by its first value. */
interface PartialFragment {
  readonly sink: Sink;
  readonly hashes: Map<number, string>;
}

/** Connections in a row that an upload or a download must end before the island stops using slices. */
const MAX_FAILURES = 2;
const EMPTY = new Uint8Array(0);

/** What an island's sliced exchange keeps from one connection to the next. */
export class SliceSession {
  readonly #codec: Pick<SlicedExchange, 'takeSlice' | 'dropSlices'>;
  readonly #sink: NonNullable<Reception['sink']>;
  readonly #log: (sentence: string) => void;
  readonly #interrupted = new Map<number, PartialFragment>();
  readonly #failures = { upload: 0, download: 0 };
  #merges = 0;

  constructor(
    codec: Pick<SlicedExchange, 'takeSlice' | 'dropSlices'>,
    sink: NonNullable<Reception['sink']>,
    log: (sentence: string) => void,
  ) {
    this.#codec = codec;
    this.#sink = sink;
    this.#log = log;
  }

  /** False once slices keep failing, as behind a firewall or a proxy that passes only the WebSocket. */
  get isUsable(): boolean {
    return Math.max(this.#failures.upload, this.#failures.download) < MAX_FAILURES;
  }

  succeeded(transfer: 'upload' | 'download'): void {
    this.#failures[transfer] = 0;
  }

  failed(transfer: 'upload' | 'download', why: string): void {
    this.#failures[transfer]++;
    if (this.isUsable) return;
    this.#interrupted.clear();
    this.#log(`${why}; from now on, this island exchanges whole fragments over its WebSocket`);
  }

  assemble(content: Content & { readonly kind: 'merged' | 'global' }, elements: number): SliceAssembly {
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
