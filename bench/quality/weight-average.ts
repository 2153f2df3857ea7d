import type { ParameterArrays } from '../../src/ml/tensor/parameters.ts';

/** The running average of `outer.tailAverage`, for a baseline that has no coordinator. */
export class WeightAverage {
  readonly parameters = new Map<string, Float32Array>();
  readonly #gamma: number;
  #count = 0;

  constructor(gamma: number) {
    this.#gamma = gamma;
  }

  add(parameters: ParameterArrays): void {
    const share = (this.#gamma + 1) / (++this.#count + this.#gamma);
    for (const [name, values] of parameters) {
      const mean = this.parameters.get(name) ?? values;
      this.parameters.set(
        name,
        mean.map((before, i) => before + share * (values[i]! - before)),
      );
    }
  }
}
