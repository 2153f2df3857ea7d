import { malformed } from '../../exchange/outer/codecs/codec.ts';
import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import { type Exchanging, upCodecsOf } from '../../exchange/outer/up-codecs.ts';
import type { CodecName } from '../../exchange/protocol/codec-names.ts';

/** The codecs that a run's updates may use, the run's own first. */
export const acceptedCodecsOf = (settings: Exchanging, fragments: readonly Fragment[]): readonly CodecName[] => [
  settings.upCodec,
  ...upCodecsOf(settings, fragments)
    .slice(1)
    .map(({ codec }) => codec),
  ...(settings.fastLinkCodec === undefined ? [] : [settings.fastLinkCodec]),
];

/** @throws HelioError HELIO-4004 */
export function requireCodec(accepted: readonly CodecName[], codec: CodecName): void {
  if (!accepted.includes(codec))
    throw malformed(`it uses the codec ${codec}, but the run accepts only ${accepted.join(', ')}`);
}
