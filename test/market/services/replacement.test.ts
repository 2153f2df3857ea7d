import { expect, it } from 'vitest';
import { islandsOfLease } from '../../../src/coordinator/run/market/invitations.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { signInvitation, writeLink } from '../../../src/exchange/protocol/invitation.ts';
import { explainedStatus } from '../../../src/exchange/protocol/status.ts';
import type { SeenIsland } from '../../../src/market/agents/tenant/lease-monitor.ts';
import { BEGIN_S, keyOf, World } from '../world.ts';
import { type Script, VirtualMarket } from './virtual-market.ts';

const JOINING: SeenIsland = { standing: explainedStatus('joining', 'new', null), tokens: 0 };
const FIRST_STEP: SeenIsland = { standing: explainedStatus('training', 'at-work', null), tokens: 0 };
const TRAINING: SeenIsland = { ...FIRST_STEP, tokens: 1_000 };
const BUSY: SeenIsland = { standing: explainedStatus('away', 'owner-active', 'The machine is in use.'), tokens: 0 };
const GONE: SeenIsland = { standing: explainedStatus('gone', 'connection-lost', null), tokens: 1_000 };

/** Connects after 3 s, and has the model after 6 s. */
const then =
  (later: SeenIsland | Script): Script =>
  (ageS) =>
    ageS < 3 ? undefined : ageS < 6 ? JOINING : typeof later === 'function' ? later(ageS) : later;

/** Starts providers A, B, C… at increasing prices. Resolves when the cheapest has its lease. */
async function rented(...scripts: readonly Script[]): Promise<VirtualMarket> {
  const market = new VirtualMarket();
  for (const [i, script] of scripts.entries()) market.provide('ABCDEF'[i]!, script, { perHourMicro: 10_000 * (i + 1) });
  await market.pass(1);
  market.rent();
  for (let s = 0; s < 10 && market.leases.length === 0; s++) await market.pass(1);
  expect(market.leases, market.said.join('\n')).toEqual(['A joining']);
  return market;
}

it.each([
  ['is paused by its policy', then(BUSY), /paused by its owner's policy \(The machine is in use\)/],
  ['never connects', () => undefined, /has not connected.*--announce/],
  ['loses its connection', then(GONE), /has lost its connection/],
])('an island that %s is replaced within a minute, and the tenant is told why', async (_, script, why) => {
  const market = await rented(script, then(TRAINING));
  await market.pass(60);
  expect(market.leases).toEqual(['A replaced', 'B joining']);
  expect(market.mine('T').leases[0]!.health).toEqual({ state: 'ready' });
  expect(market.said.join('\n')).toMatch(why);
  expect(market.world.market.reputations.get(keyOf('A'))).toMatchObject({ broken: 0 });
});

it('a provider that is killed while it trains is replaced within a minute, and loses reliability', async () => {
  let isKilled = false;
  const market = await rented(() => (isKilled ? GONE : TRAINING), then(TRAINING));
  await market.pass(100);
  isKilled = true;
  market.kill('A');
  await market.pass(60);
  expect(market.leases).toEqual(['A replaced', 'B joining']);
  expect(market.world.market.reputations.get(keyOf('A'))).toMatchObject({ broken: 1 });
});

it('without another bid the tenant keeps a paused island and is told why; a later offer replaces it', async () => {
  const market = await rented(then(BUSY));
  await market.pass(1_000);
  expect(market.leases).toEqual(['A paused']);
  expect(market.mine('T').orders).toMatchObject([{ room: 1, standing: { state: 'open', reason: 'no-replacement' } }]);
  expect(market.said.filter((line) => line.includes('no other offer fits'))).toHaveLength(1);
  market.provide('B', then(TRAINING));
  await market.pass(20);
  expect(market.leases).toEqual(['A replaced', 'B joining']);
});

it('an island that resumes keeps its lease, and the order stops taking bids', async () => {
  const market = await rented(then((ageS) => (ageS < 100 ? BUSY : TRAINING)));
  await market.pass(110);
  expect(market.mine('T').orders).toMatchObject([{ room: 0, standing: { reason: 'filled' } }]);
});

const sunSoon: SeenIsland = {
  standing: { ...explainedStatus('away', 'starts-soon', null), next: { what: 'Starts soon.', atS: BEGIN_S + 70 } },
  tokens: 0,
};
it.each([
  ['downloads a model of 540 MB for 20 minutes', 1_200, JOINING],
  ['takes 20 minutes for its first step', 1_200, FIRST_STEP],
  ['waits for the other islands', 1_000, { standing: explainedStatus('holding', 'run-gathers', null), tokens: 0 }],
  ["follows the run's energy plan", 200, { standing: explainedStatus('away', 'planned-later', null), tokens: 0 }],
  ['has the default start delay of a solar home', 66, sunSoon],
  ['reconnects within ten seconds', 16, GONE],
])('an island that %s is kept', async (_, untilS, meanwhile) => {
  const market = new VirtualMarket();
  market.provide(
    'A',
    then((ageS) => (ageS < untilS ? meanwhile : TRAINING)),
    { perHourMicro: 1_000 },
  );
  market.provide('B', then(TRAINING));
  await market.pass(1);
  market.rent({ flopPerToken: 6 * 135e6 });
  await market.pass(untilS + 30);
  expect(market.leases).toEqual(['A joining']);
});

it('an island that stays connected and never trains is replaced after the start timeout', async () => {
  const market = await rented(then(JOINING), then(TRAINING));
  await market.pass(930);
  expect(market.leases).toEqual(['A replaced', 'B joining']);
});

it('a replaced provider does not win again over one that was not tried', async () => {
  const market = await rented(then(BUSY), then(BUSY), then(BUSY), then(TRAINING));
  await market.pass(120);
  expect(market.leases).toEqual(['A replaced', 'B replaced', 'C replaced', 'D joining']);
});

it('providers that all take 100 s to connect are not replaced in a loop', async () => {
  const slow: Script = (ageS) => (ageS < 100 ? undefined : TRAINING);
  const market = await rented(slow, slow);
  await market.pass(900);
  expect(market.leases.length).toBeLessThanOrEqual(5);
  expect(market.mine('T').leases[0]).toMatchObject({ standing: { state: 'active' }, health: { state: 'ready' } });
});

it('only the tenant reports the health of a lease, and a stalled lease is still paid for its work', () => {
  const world = new World();
  world.fund('T', 20);
  const lease = world.lease('T', 'P', world.deploy('T').order);
  expect(() => world.do('P', { kind: 'report-health', lease, state: 'ready' })).toThrow(/You have no lease/);
  world.do('T', { kind: 'report-health', lease, state: 'paused' });
  world.pass(100);
  world.work('P', lease, 100_000);
  expect(world.market.leases.get(lease)!.billedMicro).toBe(1_000);
});

it('an island belongs to the lease whose invitation it used, whatever its name', async () => {
  const invitation = await signInvitation(
    { run: 'r', role: 'island', id: 'AAAAAAAAAAAA', uses: 1, expiresAt: 1 },
    await newIdentity(),
  );
  const link = writeLink({ addresses: ['localhost:1'], secure: false, fingerprint: undefined, invitation });
  const islands = [
    { island: 'any-name', invitation: 'AAAAAAAAAAAA' },
    { island: 'other-abcdef-1', invitation: 'BBBBBBBBBBBB' },
    { island: 'earlier-host-abcdef-1' },
  ];
  expect(islandsOfLease(islands, { id: 'abcdef123', invitation: link })).toEqual([islands[0], islands[2]]);
});
