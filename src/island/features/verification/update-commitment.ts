import { contentHash } from '../../../exchange/protocol/hash.ts';
import { type CommittedUpdate, encodeSample, weightIndicesOf } from '../../../exchange/protocol/step-checks.ts';
import { type Floats, floatBytes, loadFloats } from '../../../util/floats.ts';

interface CodecState {
  readonly residual: Floats;
  readonly memory: Float32Array;
}

export interface Encoding {
  readonly base: Floats;
  readonly before: CodecState;
  readonly after: CodecState;
}

export async function commitUpdate(
  own: Floats,
  { base, before, after }: Encoding,
  payload: Uint8Array,
): Promise<CommittedUpdate> {
  const [weights, start, state] = [loadFloats(own), loadFloats(base), packCodecState(before)];
  const inputs = new Float32Array(weights.length + state.length);
  for (let i = 0; i < weights.length; i++) inputs[i] = weights[i]! - start[i]!;
  inputs.set(state, weights.length);
  const commitment = {
    kind: 'update',
    payload: await contentHash(payload),
    change: await contentHash(floatBytes(inputs.subarray(0, weights.length))),
    sample: encodeSample(Float32Array.from(weightIndicesOf(weights.length), (index) => weights[index]!)),
    before: await contentHash(floatBytes(state)),
    after: await contentHash(floatBytes(packCodecState(after))),
  } as const;
  return { commitment, inputs };
}

/** The memory, followed by the residual unless that is zero. The initial state, which is all zero, is empty. */
export function packCodecState({ residual, memory }: CodecState): Float32Array {
  const isZero = (values: Float32Array): boolean => values.every((value) => value === 0);
  const errors = loadFloats(residual);
  if (isZero(errors)) return isZero(memory) ? new Float32Array(0) : memory;
  const state = new Float32Array(memory.length + errors.length);
  state.set(memory);
  state.set(errors, memory.length);
  return state;
}
