import type { BaseOffer } from '../../exchange/protocol/base-offer.ts';
import type { ServerOptions } from './options.ts';

type Options = Pick<ServerOptions, 'base' | 'baseOffer' | 'expandedBase'>;

/** The base for an island with these capabilities. The expanded form is hashed only once an island needs it. */
export function servedBase(
  { base, baseOffer, expandedBase }: Options,
  capabilities: readonly string[],
): Pick<Options, 'base' | 'baseOffer'> {
  return expandedBase === undefined || capabilities.includes('published-base')
    ? { base, baseOffer }
    : { base: expandedBase.payload, baseOffer: expandedBase.offer() };
}

/** The offers of a run's base whose hash is known. */
export class BaseOffers {
  readonly #options: Options;
  readonly #settled = new Map<Promise<BaseOffer>, BaseOffer | undefined>();

  constructor(options: Options) {
    this.#options = options;
    void this.hashing(['published-base']);
  }

  /** Undefined once the hash is known. A failure is reported when the base is sent. */
  hashing(capabilities: readonly string[]): Promise<void> | undefined {
    const { baseOffer } = servedBase(this.#options, capabilities);
    if (baseOffer === undefined || this.#settled.has(baseOffer)) return undefined;
    const settle = (offer?: BaseOffer): void => void this.#settled.set(baseOffer, offer);
    return baseOffer.then(settle, () => settle());
  }

  for(capabilities: readonly string[]): BaseOffer | undefined {
    const { baseOffer } = servedBase(this.#options, capabilities);
    return baseOffer && this.#settled.get(baseOffer);
  }
}
