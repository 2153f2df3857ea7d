import { setImmediate as turn } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { JobMover } from '../../../src/host/community/job-mover.ts';
import type { MarketClient } from '../../../src/market/agents/market-client.ts';

/** A mover whose order has leases of these providers. It records what it asks of the run and of the market. */
function moverOn(leased: readonly string[]) {
  const state = { calls: [] as string[], isStateAway: true };
  const standing = { state: 'active' };
  const client = {
    mine: async () => ({
      orders: [{ standing, deployment: 'd', wants: { providers: leased } }],
      groups: [{ id: 'g', deployment: 'd' }],
      leases: leased.map((provider) => ({ provider, standing, islands: 1, beganS: 0 })),
    }),
    send: async ({ providers }: { providers: string[] }) => state.calls.push(`assign [${providers}]`),
  } as unknown as MarketClient;
  const mover = new JobMover(
    leased,
    {
      ...{ limit() {}, recall() {}, mayOverlap: () => false, isStateAway: async () => state.isStateAway },
      relieve: async ({ provider }, inPlace) => void state.calls.push(`${inPlace ? 'pause' : 'hand over'} ${provider}`),
    },
    new AbortController().signal,
  );
  return Object.assign(state, {
    follow: (to: string[], pausedOn?: string) => mover.follow(to, client, pausedOn),
    keepOnly: (kept: string) => mover.keepOnly(({ provider }) => kept.includes(provider), client),
  });
}

it.each([
  [['a'], [], 'a', ['pause a', 'assign []']],
  [['a'], [], undefined, ['hand over a', 'assign []']],
  [[], ['a'], 'a', ['assign [a]']],
  // The scheduler has given up the machine of the pause.
  [[], ['b'], undefined, ['assign [b]']],
])('moves from %j to %j, with the state on %s', async (from, to, pausedOn, calls) => {
  const mover = moverOn(from);
  await mover.follow(to, pausedOn);
  expect(mover.calls).toEqual(calls);
});

it('rents another machine only when the one of the pause has uploaded the state', async () => {
  const mover = moverOn([]);
  const moved = mover.follow(['b'], 'a');
  await turn();
  expect(mover.calls).toEqual([]);
  mover.isStateAway = false;
  await moved;
  expect(mover.calls).toEqual(['assign [b]']);
});

it.each([
  ['ab', []],
  ['b', ['assign [b]']],
  ['', ['assign []']],
])('keeps only the machines "%s" of a trained run, without a hand-over', async (kept, calls) => {
  const mover = moverOn(['a', 'b']);
  await mover.keepOnly(kept);
  expect(mover.calls).toEqual(calls);
});
