/** The masked updates of one fragment under secure aggregation, and the unmasking of their sum. */
import { malformed } from '../../exchange/outer/codecs/codec.ts';
import type { OuterSettings } from '../../exchange/outer/settings.ts';
import { fixedPointOf } from '../../exchange/privacy/secure-sum/fixed-point.ts';
import { maskedBytes, openSum, openWithinClip } from '../../exchange/privacy/secure-sum/masked.ts';
import type { Mask } from '../../exchange/privacy/secure-sum/masks.ts';
import { openWhole } from '../../exchange/privacy/secure-sum/whole-numbers.ts';
import type { MaskedFragment } from '../../exchange/protocol/frame.ts';

type Payload = MaskedFragment['payload'];

export interface PayloadBuffer {
  /** @returns a function that reads the payload back; valid until {@link clear} */
  put(payload: Payload): () => Payload;
  clear(): void;
}

/** The inputs of a secure sum: its contributors, and the masks that do not cancel. */
export interface UnmaskedSum {
  readonly islands: readonly string[];
  readonly masks: readonly Mask[];
  /** Number of participants for which the fixed-point encoding leaves headroom. */
  readonly sites: number;
  /** With adaptive clipping: the current clipping norm relative to the initial one. It scales the encoded values. */
  readonly clipScale?: number | undefined;
}

/** A secure sum whose remaining masks may already be summed into one array. */
export type MaskedSumInput = Omit<UnmaskedSum, 'masks'> & { readonly masks: readonly Mask[] | Uint32Array };

export class MaskedSum {
  readonly #elements: number;
  readonly #buffer: PayloadBuffer;
  /** By island. */
  readonly #payloads = new Map<string, () => Payload>();
  #session = '';

  constructor(elements: number, buffer: PayloadBuffer) {
    this.#elements = elements;
    this.#buffer = buffer;
  }

  /**
   * Stores a masked update. Updates of an earlier session are dropped, because their masks fit no other sum.
   *
   * @throws HelioError HELIO-4004 if its size does not match the fragment
   */
  add(session: string, island: string, payload: Payload): void {
    const bytes = maskedBytes(this.#elements);
    if (payload.length !== bytes) throw malformed(`it has ${payload.length} masked bytes instead of ${bytes}`);
    if (this.#session !== session) this.#clear();
    this.#session = session;
    this.#payloads.set(island, this.#buffer.put(payload));
  }

  /** Unmasks the mean (for federated analytics, the sum itself), and drops the updates. */
  open(
    { islands, masks, sites, clipScale = 1 }: MaskedSumInput,
    { secureAggregation, differentialPrivacy }: Pick<OuterSettings, 'secureAggregation' | 'differentialPrivacy'>,
  ): { readonly mean: Float32Array; readonly within?: number } {
    const uploaded = islands.map((island) => this.#payloads.get(island)!);
    const fixed = fixedPointOf({ secureAggregation: secureAggregation!, differentialPrivacy }, sites);
    const opened = secureAggregation!.whole
      ? { mean: openWhole(uploaded, this.#elements, masks as readonly Mask[]) }
      : differentialPrivacy?.adaptiveClip
        ? openWithinClip(uploaded, this.#elements, masks, fixed)
        : { mean: openSum(uploaded, this.#elements, masks, fixed) };
    this.#clear();
    const { mean } = opened;
    if (clipScale !== 1) for (let i = 0; i < mean.length; i++) mean[i] = mean[i]! * clipScale;
    return opened;
  }

  #clear(): void {
    this.#payloads.clear();
    this.#buffer.clear();
  }
}
