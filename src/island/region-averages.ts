import type { Content, EncodedFragment, Packed } from '../protocol/frame.ts';
import { contentHash } from '../protocol/hash.ts';
import type { IslandEffect } from './state.ts';
import type { IslandExchange, IslandTrainer } from './trainer-interface.ts';

type Regional = Content & { readonly kind: 'regional' };

interface Average {
  readonly fragment: number;
  readonly version: number;
  readonly parameters: Float32Array;
}

/** Encodes and decodes regional averages in the background, and applies them between steps. */
export class RegionAverages {
  readonly #exchange: IslandExchange;
  readonly #wake: () => void;
  /** Per fragment, the parameters last sent to the relay and the latest average received. */
  readonly #sent: Float32Array[] = [];
  readonly #newest: Average[] = [];
  readonly #decoded: Average[] = [];

  /** @param wake called when an average has been decoded */
  constructor(exchange: IslandExchange, wake: () => void) {
    this.#exchange = exchange;
    this.#wake = wake;
  }

  /** Encodes the local parameters for the relay. @param own ownership is transferred */
  async pack(content: Omit<Regional, 'codec'>, own: Float32Array): Promise<Packed> {
    this.#sent[content.fragment] = own.slice();
    const { codec, payload } = await this.#exchange.meet(content.fragment, own);
    return { content: { ...content, codec }, payload, hash: await contentHash(payload) };
  }

  /** Decodes an average and queues it for {@link next}. */
  async open({ fragment, version, codec }: Regional, payload: EncodedFragment['payload']): Promise<void> {
    const parameters = await this.#exchange.met(fragment, { form: 'update', codec, payload });
    this.#decoded.push({ fragment, version, parameters });
    this.#wake();
  }

  /** Dequeues a decoded average, if there is one. */
  next(): Average | undefined {
    const next = this.#decoded.shift();
    if (next !== undefined) this.#newest[next.fragment] = next;
    return next;
  }

  /** Applies the average, keeping the steps taken since. @param global the parameters that evaluation keeps using */
  async take(
    trainer: IslandTrainer,
    { fragment, place }: IslandEffect & { readonly kind: 'average' },
    global: Float32Array,
  ): Promise<void> {
    const from = this.#sent[fragment]!;
    await trainer.take(fragment, this.#newest[fragment]!.parameters, { kind: 'moved', from }, place);
    await trainer.take(fragment, global, { kind: 'share', share: 1 }, place);
  }
}
