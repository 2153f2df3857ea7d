import { codecFor } from '../../../exchange/outer/codecs/index.ts';
import { fragmentsIn } from '../../../exchange/outer/fragments/fragments.ts';
import { mergedCodec } from '../../../exchange/outer/settings.ts';
import { bytesPerRound } from '../../../exchange/outer/shared-momentum.ts';
import { bitRate } from '../../../exchange/protocol/link-quality.ts';
import { describeSlowLink, type SlowLinkSettings } from '../../../exchange/protocol/slow-link.ts';
import type { ExchangeBytes } from '../../core/platform.ts';
import type { IslandFeature } from '../../core/session/feature.ts';
import type { Welcome } from '../../core/state.ts';
import { type IslandTransition, malformedMessage } from '../../core/transition.ts';

/** Adaptive compression: on a slow link, the coordinator asks for updates in a fallback codec, or less often. */
export const slowLinksFeature: IslandFeature = {
  onPull(turn, { thin }) {
    followLink(turn, thin);
    return thin?.codec === undefined ? {} : { thrifty: thin.codec };
  },
  session: ({ platform }) => ({ onWelcome: (welcome) => platform.welcomed?.(exchangeBytesOf(welcome)) }),
};

/** Traffic per round, from the run's codecs. It is an upper bound for codecs whose output size depends on the values. */
export function exchangeBytesOf({ manifest, job: { outer } }: Pick<Welcome, 'manifest' | 'job'>): ExchangeBytes {
  const fragments = fragmentsIn(manifest);
  const bytesIn = (codec: typeof outer.upCodec): number =>
    bytesPerRound(outer, fragments, (fragment) => codecFor(codec, fragment).mostBytes);
  return { upBytes: bytesIn(outer.upCodec), downBytes: bytesIn(mergedCodec(outer)) };
}

/** Logs changes in how updates are sent. Throws HELIO-4004 for a codec that is not in the manifest. */
function followLink(turn: IslandTransition, thin: SlowLinkSettings | undefined): void {
  const { thin: before, work } = turn.state;
  const { codec, merges = 1 } = thin ?? {};
  if (codec !== undefined && work!.thriftyCodecs?.includes(codec) !== true)
    throw malformedMessage(`requested an update in codec ${codec}, which the run's manifest does not list`);
  if (codec === before?.codec && merges === (before?.merges ?? 1)) return;
  turn.update({ thin });
  const sentence =
    thin === undefined
      ? 'upload bandwidth has recovered: updates are sent as usual'
      : `upload bandwidth is ${bitRate(thin.upBitsPerS)}: ${describeSlowLink(thin)}`;
  turn.effect({ kind: 'say', sentence });
}
