import { expect, it } from 'vitest';
import type { Event } from '../../../../src/coordinator/core/events.ts';
import { mapFrom } from '../../../../src/coordinator/core/persistent-map.ts';
import { RelaySums } from '../../../../src/coordinator/features/relay/server-sums.ts';
import type { ServerOptions } from '../../../../src/coordinator/server/options.ts';
import type { Peer } from '../../../../src/coordinator/server/peer.ts';
import type { Receipts } from '../../../../src/coordinator/server/receipts.ts';
import { settingsFor } from '../../world.ts';

it('two fragments with the same session ID are summed independently', async () => {
  const told: Event[] = [];
  const peer = { name: 'lisbon', channel: { send: () => {} } } as unknown as Peer;
  const aggregation = { contribute: async () => ({ length: 1, kept: true }) };
  const options = { settings: settingsFor({}), aggregation, nowMs: () => 0 } as unknown as ServerOptions;
  const sums = new RelaySums(options, { hashOf: () => 'hash' } as unknown as Receipts, {
    arrived: () => mapFrom([['porto', { round: 1, steps: 5, tokens: 50, length: 1 }]]),
    take: (event) => told.push(event),
    relay: () => peer,
    sendAway: () => {},
  });
  const session = '5-1000';
  const regions = [{ relay: 'lisbon', members: [{ island: 'porto', weight: 1 }] }];
  for (const fragment of [0, 1]) sums.ask({ kind: 'sum', fragment, session, regions });
  for (const fragment of [0, 1])
    await sums.handIn(peer, { kind: 'sum', fragment, session, codec: 'f32' }, new Uint8Array(4));
  expect(told).toEqual([0, 1].map((fragment) => ({ kind: 'summed', fragment, session, lost: [] })));
});
