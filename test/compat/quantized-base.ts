/** The base behind `quantized/` in `features.tar.gz`, shared by the script that writes it and the test that opens it. */
import type { BaseQuantization } from '../../src/ml/pytorch/engine-choice.ts';

export const SHAPES = { table: [4, 1_024], norm: [1_024], matrix: [4_096, 1_024] } as const;
export const NF4: BaseQuantization = { format: 'nf4', tensors: { table: 'int8', matrix: 'nf4' } };

/** Values from -1 to 1 that repeat every three rows. python/tests/builtin/test_released_forms.py has the same formula. */
export const originalValues = (shape: readonly number[]): Float32Array =>
  new Float32Array(shape.reduce((product, size) => product * size)).map((_, i) => ((i % 96) - 48) / 48);
