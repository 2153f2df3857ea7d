import type { NumberCodecName } from '../../../exchange/protocol/codec-names.ts';
import { islandOf } from '../../core/membership/roster.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import type { Peer } from '../../server/peer.ts';
import { bandwidthChanged, fallbackCodecs } from './adaptive-compression.ts';
import { detectsSlowDownlinks, downlinkEvents } from './slow-downlinks.ts';

/** The uplink from which an island is asked for `outer.fastLinkCodec`. */
const FAST_BITS_PER_S = 1e9;

/** Reports measured bandwidth to the state machine, and announces the codecs that islands may be asked for. */
export function slowLinksFeature({ options, peers, state, take }: FeatureContext): ServerFeature {
  const { settings, checks } = options;
  const { fastLinkCodec } = settings.outer;

  /** The codecs that the island may be asked for in place of the run's. A relay knows only the fallbacks. */
  function otherCodecsOf({ capabilities, relay, slices }: Peer): readonly NumberCodecName[] {
    const adapts = capabilities.includes('thin-link');
    const fallbacks = adapts ? (fallbackCodecs(settings).thriftyCodecs ?? []) : [];
    const isDirect = relay === undefined && (adapts || slices !== undefined);
    return fastLinkCodec !== undefined && isDirect ? [...new Set([...fallbacks, fastLinkCodec])] : fallbacks;
  }

  let isOverCap = false;

  function reportUplink(peer: Peer, name: string): void {
    const { upBitsPerS: cap, relay, relayed, capabilities } = peer;
    const upBitsPerS = uplinkOf(peer);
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
    onRecord({ kind }) {
      const maxRounds = settings.measured?.maxRounds ?? Number.POSITIVE_INFINITY;
      if (kind !== 'merge' || isOverCap || state().merges - (state().means ?? 0) <= maxRounds) return;
      isOverCap = true;
      options.onNotice?.(
        `The run has exceeded outer.maxTrafficGB, which pays for ${maxRounds} merges. It trains its remaining steps in as few rounds as it can.`,
      );
    },
    welcome(message, peer) {
      const thriftyCodecs = [...otherCodecsOf(peer)];
      return thriftyCodecs.length === 0 ? message : { ...message, manifest: { ...message.manifest, thriftyCodecs } };
    },
    pull(message, peer) {
      if (fastLinkCodec === undefined || message.thin !== undefined || message.direct !== undefined) return undefined;
      const upBitsPerS = uplinkOf(peer);
      // On this machine, the measurement shows the CPU load and not a link.
      const isFast = upBitsPerS !== null && (upBitsPerS >= FAST_BITS_PER_S || (peer.isLocal && !peer.upBitsPerS));
      const isVerified = checks?.isChecked(islandOf(state().islands, peer.name!)?.invitation ?? null) === true;
      if (!isFast || isVerified || peer.relay !== undefined || !otherCodecsOf(peer).includes(fastLinkCodec))
        return undefined;
      return { ...message, thin: { codec: fastLinkCodec, merges: 1, upBitsPerS } };
    },
    tick() {
      for (const [name, peer] of peers.sending) reportUplink(peer, name);
      if (detectsSlowDownlinks(settings.outer))
        for (const event of downlinkEvents(state().islands, peers.deliveries)) take(event);
    },
  };
}

/** The lower of the measured bandwidth and the owner's cap; null if neither is known. */
function uplinkOf({ link, upBitsPerS: cap, relayed }: Peer): number | null {
  const known = [relayed?.upBitsPerS ?? link?.inBitsPerS ?? [], cap ?? []].flat();
  return known.length === 0 ? null : Math.min(...known);
}
