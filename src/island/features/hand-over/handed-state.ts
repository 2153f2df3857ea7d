/** The optimizer state of a hand-over: the format of verified work, in a long run with its moments in bfloat16. */

import { handedValueBytes } from '../../../exchange/protocol/hand-over.ts';
import { assignsWork } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { bfloat16ToFloat32, float32ToBfloat16 } from '../../../ml/tensor/half.ts';
import { elementsOf, type ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { sourcesOf } from '../../../ml/tensor/tensor-source.ts';
import type { TrainerState } from '../../../ml/training/trainer.ts';
import { packOptimizerState, unpackOptimizerState } from './optimizer-state.ts';

/** Four float64 counters. */
const HEAD_BYTES = 32;

export function packHandedState(state: TrainerState, runSteps: number): Uint8Array<ArrayBuffer> {
  const exact = packOptimizerState(state);
  if (handedValueBytes(exact.length, runSteps) === 4) return exact;
  const moments = float32ToBfloat16(new Float32Array(exact.buffer, HEAD_BYTES));
  return withHeadOf(exact, moments);
}

/** The size tells the two formats apart. @throws HelioError HELIO-4004 as {@link unpackOptimizerState} does */
export function unpackHandedState(bytes: Uint8Array, like: ParameterArrays, inner: Job['inner']) {
  const elements = [...sourcesOf(like)].reduce((sum, [, source]) => sum + elementsOf(source), 0);
  if (bytes.length !== HEAD_BYTES + 2 * elements) return unpackOptimizerState(bytes, like, inner);
  const moments = bfloat16ToFloat32(new Uint16Array(bytes.slice(HEAD_BYTES).buffer));
  return unpackOptimizerState(withHeadOf(bytes, moments), like, inner);
}

function withHeadOf(state: Uint8Array, moments: Uint16Array | Float32Array): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(HEAD_BYTES + moments.byteLength);
  bytes.set(state.subarray(0, HEAD_BYTES));
  bytes.set(new Uint8Array(moments.buffer, moments.byteOffset, moments.byteLength), HEAD_BYTES);
  return bytes;
}

/** An optimizer state reveals its data, so it leaves an island only if it comes from the host's own, assigned data. */
export const mayHandOver = (job: Job): boolean =>
  assignsWork(job) && !job.data.private && (job.outer.secureAggregation ?? job.inner.differentialPrivacy) === undefined;
