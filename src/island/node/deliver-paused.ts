/** Uploads the optimizer state of a run that paused on this machine and moves to another. It loads no model. */
import type { SendScheduler } from '../../exchange/protocol/channel.ts';
import { statePartsOf } from '../../exchange/protocol/hand-over.ts';
import type { Identity } from '../../exchange/protocol/identity.ts';
import { readLink } from '../../exchange/protocol/invitation.ts';
import { refusalSubcode } from '../../exchange/protocol/released-sentences.ts';
import { HelioError } from '../../util/errors.ts';
import { VERSION } from '../../util/package.ts';
import { helloOf } from '../core/handshake.ts';
import type { PausedStore } from '../core/paused-store.ts';
import { ReconnectingConnection } from '../transport/reconnecting-connection.ts';
import { routesOf } from './transport/routes.ts';
import { openWebSocket } from './transport/web-socket-wire.ts';

/** A parked run needs some time to resume. */
const CONNECT_TIMEOUT_S = 300;
const POLL_MS = 5_000;

export interface Delivery {
  /** The island that wrote the state, and its invitation link. */
  readonly name: string;
  readonly identity: Identity;
  readonly invitation: string;
  readonly store: PausedStore;
  readonly up?: SendScheduler | undefined;
  readonly signal: AbortSignal;
}

/**
 * @returns whether the host asked for the state. It does not if it has that state, or if the run has advanced.
 * @throws HelioError if the host is unreachable or refuses the island
 */
export async function deliverPausedState({
  name,
  identity,
  invitation,
  store,
  up,
  signal,
}: Delivery): Promise<boolean> {
  const [model, state] = [store.modelHash, await store.optimizer()];
  if (model === undefined || state === undefined || signal.aborted) return false;
  const link = readLink(invitation);
  const island = {
    ...{ name, identity, invitation: link.invitation, software: `heliotrope ${VERSION}`, threads: 1, evaluates: false },
    ...({ kind: 'process', data: { kind: 'delivered' }, engine: { device: 'cpu', onProcessor: [] } } as const),
  };
  const options = { routes: routesOf(link, []), patienceS: CONNECT_TIMEOUT_S, log() {}, up };
  const connection = new ReconnectingConnection({ ...options, openWire: openWebSocket });
  const close = (): void => connection.close();
  signal.addEventListener('abort', close);
  let isSent = false;
  try {
    for (;;) {
      const item = await connection.next(POLL_MS);
      if (item === null) return false;
      if (item === 'timeout' || item.kind !== 'told') continue;
      const { message } = item;
      if (message.kind === 'challenge') {
        const hello = await helloOf(island, message.nonce, message.run ?? '');
        // A host may admit rented islands only with step checks, which this one had when it trained.
        connection.send({ ...hello, capabilities: [...hello.capabilities, 'step-checks'] });
      }
      if (message.kind === 'admitted') connection.send({ kind: 'deliver-optimizer', model });
      if (message.kind === 'refused')
        throw new HelioError('HELIO-4003', message.what, message.remedy, { subcode: refusalSubcode(message) });
      if (message.kind === 'released') return isSent;
      if (message.kind !== 'send-optimizer') continue;
      for await (const part of statePartsOf(message.transfer, state)) await connection.transfer(part, 0);
      isSent = true;
    }
  } finally {
    signal.removeEventListener('abort', close);
    connection.close();
  }
}
