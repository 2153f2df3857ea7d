/** The disk space that a run takes on an island. */

import { NF4_BYTES } from '../../api/plan/engine-memory.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { MIN_QUANTIZED_PARAMETERS } from '../../ml/layout/layout.ts';
import { MAX_ISLAND_CHECKPOINTS } from './checkpoint.ts';

/** Parameters, two moments and the codec's residual, in float32. */
const STATE_BYTES_PER_PARAMETER = 16;
/** Besides the retained checkpoints: the one being written, and the state of a suspended engine. */
const STATE_COPIES = MAX_ISLAND_CHECKPOINTS + 2;

export const checkpointDiskBytes = (trained: number): number => STATE_COPIES * STATE_BYTES_PER_PARAMETER * trained;

/** In the smallest format that the run allows. The cache checks the real size once the island has chosen one. */
export function minStoredBaseBytes({ model: { quantization, published } }: Job, frozen: number): number {
  const format = quantization ?? (frozen < MIN_QUANTIZED_PARAMETERS ? 'none' : 'nf4');
  return frozen * (published?.bytesPerWeight ?? { none: 2, int8: 1, nf4: NF4_BYTES }[format]);
}
