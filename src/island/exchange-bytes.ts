import { codecFor } from '../outer/codecs/index.ts';
import { fragmentsIn } from '../outer/fragments.ts';
import { mergedCodec } from '../outer/settings.ts';
import { bytesPerRound } from '../outer/shared-momentum.ts';
import type { Welcome } from './state.ts';

/** What an island sends and is sent while each part of the model is merged once. */
export interface ExchangeBytes {
  readonly upBytes: number;
  readonly downBytes: number;
}

/** By the codecs of the run that an island is welcomed to; at most, where they save on what a model happens to be. */
export function exchangeBytesOf({ manifest, job: { outer } }: Pick<Welcome, 'manifest' | 'job'>): ExchangeBytes {
  const fragments = fragmentsIn(manifest);
  const bytesIn = (codec: typeof outer.upCodec): number =>
    bytesPerRound(outer, fragments, (fragment) => codecFor(codec, fragment).mostBytes);
  return { upBytes: bytesIn(outer.upCodec), downBytes: bytesIn(mergedCodec(outer)) };
}
