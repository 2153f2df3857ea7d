import { offerHash } from '../../../exchange/protocol/butterfly.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import { Butterfly } from './server-exchange.ts';

/** `outer.topology: butterfly`: islands sum updates and distribute results peer to peer. */
export function butterflyFeature(context: FeatureContext): ServerFeature {
  const { options, updates, state } = context;
  const butterfly = new Butterfly(options, context);
  return {
    messages: {
      listens: (peer, island, message) => butterfly.listens(peer, island, message),
      exchanged(peer, _, traffic) {
        peer.exchanged = traffic;
      },
      async offer(peer, island, offer) {
        const { chunks, signature, ...update } = offer;
        // The island reports its update's norm itself; peers verify it when they download the chunks.
        const length = Math.sqrt(chunks.reduce((sum, { squares }) => sum + squares, 0));
        const signed = { length, hash: await offerHash(chunks), signature };
        await updates.receiveNotice(peer, island, { ...update, form: 'update' }, signed, { isOffered: true }, () => {
          const { stage } = state().fragments[offer.fragment]!;
          // Ignore the offer of a peer-to-peer exchange if the island has since been asked to upload instead.
          if (stage.kind !== 'pulling' || stage.direct?.includes(island) !== true) return false;
          butterfly.keep(island, offer, stage.direct.length);
          return true;
        });
      },
    },
    uploads: {
      reduced: {
        maxBytes: (header) => butterfly.mostBytes(header),
        accepts: ({ name }, header) => name !== undefined && butterfly.awaits(name, header),
        receive: (_, island, header, transfer) => butterfly.add(island, header, transfer),
      },
    },
    effects: { reduce: (effect) => butterfly.reduce(effect) },
    merge({ fragment, waiting, rates }) {
      const uploaded = butterfly.take(fragment);
      return uploaded && options.aggregation.mergeReduced(fragment, uploaded, waiting, rates);
    },
    routeResult: ({ fragment, receivers }, packed) =>
      options.settings.outer.topology === 'butterfly'
        ? butterfly.gather(fragment, packed, receivers).then((gather) => gather && ((peer) => gather.sendTo(peer)))
        : undefined,
    async routeFragment(peer, packed, fragment, version) {
      const allGather = await butterfly.gatherWhole(peer, packed, { fragment, version });
      if (allGather === undefined) return undefined;
      return () => {
        allGather.sendToNewcomer(peer);
        return true;
      };
    },
    payloadOf: (hash) => butterfly.pieceOf(hash),
    close: () => butterfly.close(),
  };
}
