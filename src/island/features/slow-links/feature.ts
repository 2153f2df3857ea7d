import { codecFor } from '../../../outer/codecs/index.ts';
import { fragmentsIn } from '../../../outer/fragments.ts';
import { mergedCodec } from '../../../outer/settings.ts';
import { bytesPerRound } from '../../../outer/shared-momentum.ts';
import type { ExchangeBytes } from '../../core/platform.ts';
import type { Welcome } from '../../core/state.ts';

/** Computed from the run's codecs. It is an upper bound for codecs whose output size depends on the values. */
export function exchangeBytesOf({ manifest, job: { outer } }: Pick<Welcome, 'manifest' | 'job'>): ExchangeBytes {
  const fragments = fragmentsIn(manifest);
  const bytesIn = (codec: typeof outer.upCodec): number =>
    bytesPerRound(outer, fragments, (fragment) => codecFor(codec, fragment).mostBytes);
  return { upBytes: bytesIn(outer.upCodec), downBytes: bytesIn(mergedCodec(outer)) };
}
