import { afterEach, expect, it } from 'vitest';
import { islandOf } from '../../../src/coordinator/core/membership/roster.ts';
import type { Peer } from '../../../src/coordinator/server/peer.ts';
import { UpdateReceiver } from '../../../src/coordinator/server/update-receiver.ts';
import { type Content, encodeFrames, joined } from '../../../src/exchange/protocol/frame.ts';
import { contentHash } from '../../../src/exchange/protocol/hash.ts';
import { heldBytes } from '../../held-bytes.ts';
import { FIRST_UPDATE, type Hosted, hosted, Puppet } from '../hosted.ts';

let run: Hosted | undefined;
const puppets: Puppet[] = [];
const puppet = (name: string): Puppet => {
  const made = new Puppet(run!.server.port, name);
  puppets.push(made);
  return made;
};
afterEach(async () => {
  for (const each of puppets.splice(0)) each.close();
  await run?.close();
  run = undefined;
});
const contribution = (change: object = {}): Content => ({
  ...FIRST_UPDATE,
  signature: 'A'.repeat(86),
  ...change,
});

it('unrequested uploads use no memory, however many stay unfinished', async () => {
  const elements = 2 ** 21;
  run = await hosted({}, { elements, islands: 100 });
  const payload = new Uint8Array(4 * elements);
  const frames = [...encodeFrames({ content: contribution(), payload, hash: await contentHash(payload) })].map(joined);
  const invitation = await run.invite({ uses: 100 });
  for (let i = 0; i < 12; i++) await puppet(`n-${i}`).hello(invitation);
  for (const each of puppets) await each.hears('welcome');
  const before = await heldBytes();
  for (const each of puppets) for (const frame of frames.slice(0, -1)) each.sendRaw(frame);
  const alive = puppets.map((each) => {
    each.say({ kind: 'alive' });
    return each.hears('alive');
  });
  await Promise.all(alive);
  // Buffering them would take 96 MiB.
  expect((await heldBytes()) - before).toBeLessThan(24 * 2 ** 20);
  expect(puppets.some(({ closed }) => closed)).toBe(false);
});

it('an unrequested update is skipped without penalty, and the next is accepted', async () => {
  run = await hosted();
  const attic = puppet('attic');
  await attic.untilPulled(run.invite());
  // Its signature is wrong, which would be a violation in a requested update.
  await attic.contribute([1, 1, 1, 1, 1, 1], { version: 7 });
  await attic.contribute([2, 2, 2, 2, 2, 2]);
  await attic.hears('receipt');
  expect(run.server.state.merges).toBe(1);
  expect(islandOf(run.server.state.islands, 'attic')!.offences).toBe(0);
});

it('an island may have at most two requested uploads per fragment in flight', async () => {
  run = await hosted();
  const attic = puppet('attic');
  await attic.untilPulled(run.invite());
  const receiver = new UpdateReceiver(
    { settings: { outer: { maxStaleness: 0 } } } as never,
    undefined as never,
    undefined as never,
    { state: () => run!.server.state } as never,
  );
  const peer = { name: 'attic', begun: new Map() } as unknown as Peer;
  const begins = (change: object = {}, of = peer): boolean => receiver.accepts(of, contribution(change));
  expect([begins({ version: 1 }), begins({ round: 0 }), begins({ fragment: 1 })]).toEqual([false, false, false]);
  expect(begins({}, { ...peer, name: 'cellar' })).toBe(false);
  expect([begins(), begins(), begins()]).toEqual([true, true, false]);
});

it('the upload limit is the size of the fragment', () => {
  const options = { aggregation: { mostBytes: [24, 4_096] } } as never;
  const receiver = new UpdateReceiver(options, undefined as never, undefined as never, { features: () => [] } as never);
  expect(receiver.maxBytes(contribution())).toBe(24);
  expect(receiver.maxBytes(contribution({ fragment: 1 }))).toBe(4_096);
  expect(() => receiver.maxBytes(contribution({ fragment: 2 }))).toThrow(/update to the unknown fragment 2/);
  expect(() => receiver.maxBytes({ kind: 'base' })).toThrow(/transfer of kind base/);
});
