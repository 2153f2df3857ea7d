import { islandOf } from '../../core/roster.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import type { Peer } from '../../server/peer.ts';
import { bandwidthChanged, fallbackCodecs } from './adaptive-compression.ts';
import { detectsSlowDownlinks, downlinkEvents } from './slow-downlinks.ts';

/** Reports measured bandwidth to the state machine, and announces the fallback codecs to islands. */
export function slowLinksFeature({ options, peers, state, take }: FeatureContext): ServerFeature {
  const { settings, checks } = options;

  function reportUplink({ link, upBitsPerS: cap, relay, relayed, capabilities }: Peer, name: string): void {
    const known = [relayed?.upBitsPerS ?? link?.inBitsPerS ?? [], cap ?? []].flat();
    const upBitsPerS = known.length === 0 ? null : Math.min(...known);
    const island = islandOf(state().islands, name);
    // An older relay reports no link, and supports only the run's own codec.
    if (island === undefined || (relay !== undefined && relayed === undefined) || !capabilities.includes('thin-link'))
      return;
    // An island whose work is verified by recomputation must keep the run's own codec, so its link is not reported.
    if (checks?.isChecked(island.invitation) !== true && bandwidthChanged(settings, island, upBitsPerS))
      take({ kind: 'link', island: name, upBitsPerS, isCap: upBitsPerS === cap });
  }

  return {
    messages: {
      ready: reportUplink,
      'relayed-link': reportUplink,
      progress(peer, island, { upBitsPerS }) {
        peer.upBitsPerS = upBitsPerS;
        reportUplink(peer, island);
      },
    },
    welcome: (message, { capabilities }) =>
      capabilities.includes('thin-link')
        ? { ...message, manifest: { ...message.manifest, ...fallbackCodecs(settings) } }
        : message,
    tick() {
      for (const [name, peer] of peers.sending) reportUplink(peer, name);
      if (detectsSlowDownlinks(settings.outer))
        for (const event of downlinkEvents(state().islands, peers.deliveries)) take(event);
    },
  };
}
