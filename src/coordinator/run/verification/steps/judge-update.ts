import { codecFor } from '../../../../exchange/outer/codecs/index.ts';
import { packUpdate } from '../../../../exchange/outer/encoded-fragment.ts';
import type { Fragment } from '../../../../exchange/outer/fragments/fragments.ts';
import type { OuterSettings } from '../../../../exchange/outer/settings.ts';
import { contentHash } from '../../../../exchange/protocol/hash.ts';
import type { UpdateCommitment } from '../../../../exchange/protocol/step-checks.ts';
import { packCodecState } from '../../../../island/features/verification/update-commitment.ts';
import { floatBytes } from '../../../../util/floats.ts';

/**
 * Whether an upload is exactly the encoding of the committed change. Codecs are specified bit for bit, so this needs no
 * tolerance. The codec's next state must match too, or an island could hide a direction in its error feedback.
 *
 * @param state the codec's state before the update, as `packCodecState` returns it
 */
export async function isEncodingOf(
  { payload, after }: Pick<UpdateCommitment, 'payload' | 'after'>,
  change: Float32Array,
  state: Float32Array,
  layout: Fragment,
  { upCodec, errorFeedback }: Pick<OuterSettings, 'upCodec' | 'errorFeedback'>,
): Promise<boolean> {
  const codec = codecFor(upCodec, layout);
  const full = new Float32Array(codec.memoryElements + layout.elements);
  if (state.length > full.length || !change.every(Number.isFinite) || !state.every(Number.isFinite)) return false;
  full.set(state);
  const before = { memory: full.slice(0, codec.memoryElements), residual: full.subarray(codec.memoryElements) };
  const update = { parameters: change, base: new Float32Array(layout.elements), sign: -1, ...before } as const;
  const packed = packUpdate(codec, update, errorFeedback);
  const hashes = await Promise.all([packed.encoded.payload, floatBytes(packCodecState(packed))].map(contentHash));
  return hashes[0] === payload && hashes[1] === after;
}
