import {
  type Agreement,
  agreementOf,
  productsOf,
  Sample,
  type SliceAgreement,
} from '../../exchange/outer/agreement.ts';
import { squaresOf } from '../../exchange/outer/codecs/index.ts';
import { statisticsOffset } from '../../exchange/outer/fragments/statistics.ts';
import type { SliceLayout } from '../../exchange/outer/slices.ts';

/** A sample of the pseudo-gradient, and its squared norm. */
interface DeltaSummary {
  readonly direction: Sample;
  readonly squares: number;
}

/** Sampled coordinates of one island's update. Not available under secure aggregation. */
export interface SampledUpdate {
  readonly island: string;
  readonly squares: number;
  readonly sample: Sample;
}

/** Compares each pseudo-gradient of one fragment or slice with its updates, and with the previous pseudo-gradient. */
export class AgreementMeter {
  readonly #layout: SliceLayout;
  #previous: Sample | undefined;

  constructor(layout: SliceLayout) {
    this.#layout = layout;
  }

  /** An empty sample. Its positions depend only on the whole fragment, and not on how it is sliced. */
  newSample(): Sample {
    const { elements, within = { begin: 0, elements } } = this.#layout;
    return new Sample(within.elements, within.begin, within.begin + elements);
  }

  summarize(delta: Float32Array): DeltaSummary {
    const trained = delta.subarray(0, statisticsOffset(this.#layout));
    const direction = this.newSample();
    direction.take(trained, 0);
    return { direction, squares: squaresOf(trained) };
  }

  /** Measures a merge, which then becomes the previous one. */
  measure(
    { direction, squares }: DeltaSummary,
    samples: readonly SampledUpdate[],
    rule: Parameters<typeof agreementOf>[1],
  ): { readonly agreement: Agreement; readonly sliceAgreement: SliceAgreement } {
    const sliceAgreement = {
      squares,
      islands: samples.map(({ island, squares: own, sample }) => ({
        island,
        length: Math.sqrt(own),
        products: productsOf(sample, direction),
      })),
      previous: this.#previous && productsOf(direction, this.#previous),
    };
    this.#previous = direction;
    return { sliceAgreement, agreement: agreementOf([sliceAgreement], rule) };
  }

  /** Takes a replayed merge as the previous one. */
  follow(delta: Float32Array): void {
    this.#previous = this.summarize(delta).direction;
  }

  reset(): void {
    this.#previous = undefined;
  }
}
