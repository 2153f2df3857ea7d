import path from 'node:path';
import { onTestFinished, vi } from 'vitest';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { Provider } from '../../../src/market/agents/provider/provider.ts';
import { machineIdOf } from '../../../src/market/core/model/machines.ts';
import type { OfferTerms } from '../../../src/market/core/model/terms.ts';
import { OFFER } from '../../market/world.ts';
import type { CommunityServer } from './server.ts';

export interface IdleMachine {
  readonly id: string;
  readonly client: MarketClient;
  /** The run invitations of its leases. */
  readonly invitations: readonly string[];
  /** What its owner has been told. */
  readonly said: readonly string[];
}

/** A provider's agent that takes leases, and starts no islands. It stops with the test. */
export async function idleMachine(
  { url, folder }: Pick<CommunityServer, 'url' | 'folder'>,
  offer: Partial<OfferTerms> = {},
  invitationCode?: string,
): Promise<IdleMachine> {
  const client = await MarketClient.open(url, await newIdentity());
  const id = machineIdOf(client.identity.publicKey);
  const [invitations, said]: [string[], string[]] = [[], []];
  const stop = new AbortController();
  const ended = new Provider({
    client,
    invitationCode,
    name: 'home',
    offer: () => ({ ...OFFER, islands: 1, ...offer }),
    rules: { noticeS: 0, validS: 120 },
    folder: path.join(folder, id),
    startIsland: ({ invitation }) => {
      invitations.push(invitation);
      const { promise, resolve } = Promise.withResolvers<number>();
      return { trains: new Promise(() => {}), ended: promise, stop: () => resolve(0) };
    },
    say: (sentence) => said.push(sentence),
    signal: stop.signal,
  }).run();
  onTestFinished(() => {
    stop.abort();
    return ended;
  });
  await vi.waitUntil(async () => (await client.mine()).offer !== null, { timeout: 60_000, interval: 100 });
  return { id, client, invitations, said };
}
