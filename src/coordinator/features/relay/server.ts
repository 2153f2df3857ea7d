import { HelioError } from '../../../util/errors.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { ServerFeature } from '../../server/feature.ts';
import { Relays } from './server-connections.ts';

/** Regional relays: each holds its islands' updates, uploads one average, and receives each merge once. */
export function relayFeature(context: FeatureContext): ServerFeature & { readonly relays: Relays } {
  const { options, effects, receipts, peers, updates } = context;
  const relays = new Relays(options, effects, receipts, { ...context, ended: (name) => peers.relayEnds(name) });
  return {
    relays,
    intercept(peer, message) {
      if (message.kind === 'relay') relays.greet(peer, message);
      else if (message.kind === 'through') relays.through(peer, message.token);
      else if (relays.isLink(peer)) relays.hear(peer, message);
      else return false;
      return true;
    },
    owns: (peer) => relays.isLink(peer),
    messages: {
      'handed-in'(peer, island, { length, hash, signature, ...update }) {
        const { relay } = peer;
        if (relay === undefined)
          throw unexpected('An island reported an update at its relay, but it is not connected through one.');
        return updates.receiveNotice(peer, island, update, { length, hash, signature }, { relay });
      },
      'relayed-link'(peer, _, message) {
        if (peer.relay !== undefined) peer.relayed = message;
      },
      unsummed() {
        throw unexpected('An island sent a message that only relays may send.');
      },
    },
    uploads: {
      sum: {
        maxBytes: (header) => relays.sums.mostBytes(header),
        accepts: (peer, header) => relays.sums.awaits(peer, header),
        receive: (peer, _, header, { payload }) => relays.sums.handIn(peer, header, payload),
      },
    },
    effects: { sum: (effect) => relays.sums.ask(effect) },
    send(peer, { content, hash }) {
      if (peer.relay === undefined) return false;
      // The relay has the payload, or fetches it once for all its islands.
      peer.channel.send({ kind: 'payload', content, hash });
      return true;
    },
    needsWholeResult: () => relays.connections.size > 0,
    onMerged: (packed) => relays.push(packed),
    onAdmitted: (peer) => relays.admitted(peer),
    onSocketClosed: (peer) => relays.forget(peer),
    onRunEnded: ({ status }) => relays.tell({ kind: 'stop', reason: status }),
    tick: () => relays.expire(),
  };
}

const unexpected = (what: string): HelioError =>
  new HelioError('HELIO-4004', what, 'Islands upload their own updates.');
