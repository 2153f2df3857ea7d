import { describe, expect, it } from 'vitest';
import { screenAll, screeningSentences } from '../../src/market/core/matching/screen.ts';
import { type Command, commandSchema } from '../../src/market/core/model/commands.ts';
import { TABLES } from '../../src/market/core/model/state.ts';
import { BEGIN_S, bidTerms, HOST, islandKey, keyOf, OFFER, receiptOf, WANTS, World } from './world.ts';

/** Invalid commands get a clear error and change nothing. */

function begun() {
  const world = new World();
  world.fund('T', 20);
  for (const provider of ['P', 'Q']) world.do(provider, { kind: 'offer', offer: OFFER });
  return { world, ...world.deploy('T', {}, { islands: 2 }) };
}

const everything = ({ market }: World): string =>
  JSON.stringify([market.head, TABLES.map((table) => [...market[table].entries()])]);

function refused(world: World, by: string | null, command: Command, why: RegExp): void {
  const before = everything(world);
  expect(() => world.do(by, command)).toThrowError(
    expect.objectContaining({ code: expect.stringMatching(/^HELIO-700\d$/), what: expect.stringMatching(why) }),
  );
  expect(everything(world)).toBe(before);
}

describe('the market refuses', () => {
  it('bids after their order was closed', () => {
    const { world, order, deployment } = begun();
    world.do('T', { kind: 'close-deployment', deployment, because: 'closed-by-tenant' });
    refused(world, 'P', { kind: 'bid', bid: bidTerms(order) }, /takes no bids: it is closed/);
    refused(world, 'P', { kind: 'bid', bid: bidTerms('nowhere') }, /The order nowhere takes no bids/);
  });

  it('a bid that is accepted twice, withdrawn, expired, or for more islands than it has', () => {
    const { world, order } = begun();
    const bid = world.do('P', { kind: 'bid', bid: bidTerms(order) });
    const accept = { kind: 'accept', bid, islands: 1, invitation: 'x' } as const;
    refused(world, 'T', { ...accept, islands: 2 }, /Cannot accept 2 islands: .* the bid has 1/);
    world.do('T', accept);
    refused(world, 'T', accept, /accepted already/);
    const back = world.do('Q', { kind: 'bid', bid: bidTerms(order) });
    world.do('Q', { kind: 'withdraw', bid: back });
    refused(world, 'T', { ...accept, bid: back }, /its provider withdrew it/);
    const late = world.do('Q', { kind: 'bid', bid: bidTerms(order) });
    world.nowS += 61;
    refused(world, 'T', { ...accept, bid: late }, /expired 1 s ago/);
  });

  it('an amount that no account can hold', () => {
    const { world } = begun();
    const topUp = { kind: 'top-up', account: keyOf('U'), amountMicro: Number.MAX_SAFE_INTEGER } as const;
    refused(world, null, { ...topUp, reference: 'all' }, /more than an account can hold/);
  });

  it('hours in the past, and orders with insufficient funds', () => {
    const { world } = begun();
    const deploy = (hours: object, depositMicro: number): Command => ({
      kind: 'deploy',
      run: { id: 'r', host: HOST },
      depositMicro,
      whenOverdrawn: 'pause',
      groups: [{ wants: { ...WANTS, ...hours }, biddingS: 30, stands: false }],
    });
    const yesterday = { hours: { fromS: BEGIN_S - 86_400, untilS: BEGIN_S - 80_000 } };
    refused(world, 'T', deploy(yesterday, 1), /requested hours are in the past/);
    refused(world, 'T', deploy({}, 1e9), /has 19 credits available, and 1000 are needed/);
  });
});

it('tolerates five minutes of clock skew, and ignores work from before the lease', () => {
  const { world, order } = begun();
  world.pass(20);
  const lease = world.lease('T', 'P', order);
  const key = islandKey('P', lease);
  world.pass(300);
  const work = (merged: number, atS: number): number => {
    world.do('P', { kind: 'work', lease, receipts: [] }, [receiptOf('run-of-T', key, merged, 1_000, atS)]);
    return world.market.leases.get(lease)!.tokens;
  };
  expect(work(1, BEGIN_S + 20 - 301)).toBe(0);
  expect(work(2, BEGIN_S + 20 - 299)).toBe(1_000);
  expect(work(3, world.nowS + 299)).toBe(2_000);
});

it('names the attribute that excludes all offers', () => {
  const { world } = begun();
  const wants = { ...WANTS, attributes: { cooling: 'sea-water' } };
  const screening = screenAll(world.market, wants, BEGIN_S);
  expect(screening.fit).toEqual([]);
  expect(screeningSentences(screening, wants).at(-1)).toBe('2 lack cooling sea-water; 2 would fit without that.');
});

describe('the command schema rejects', () => {
  const offer = (more: object) => ({ kind: 'offer', offer: { ...OFFER, ...more } });
  const bid = (more: object) => ({ kind: 'bid', bid: { ...bidTerms('o'), ...more } });
  it.each([
    ['a negative price', bid({ price: { perMTokensMicro: -1, perHourMicro: 0 } }), 'bid.price.perMTokensMicro'],
    ['an absurd price', bid({ price: { perMTokensMicro: 1e13, perHourMicro: 0 } }), 'bid.price.perMTokensMicro'],
    ['a fraction of a micro-credit', offer({ perHourMicro: 0.5 }), 'offer.perHourMicro'],
    ['no islands', offer({ islands: 0 }), 'offer.islands'],
    ['an infinite speed', offer({ flopPerS: Number.POSITIVE_INFINITY }), 'offer.flopPerS'],
    ['a name with terminal escape sequences', offer({ name: '\u001b[2J' }), 'offer.name'],
    ['hours that end before they begin', bid({ hours: { fromS: 2, untilS: 1 } }), 'bid.hours'],
    [
      'too many attributes',
      offer({ attributes: Object.fromEntries(Array.from({ length: 33 }, (_, i) => [`a${i}`, 'x'])) }),
      'offer.attributes',
    ],
  ])('%s', (_, command, key) => {
    const { success, error } = commandSchema.safeParse(command);
    expect([success, error?.issues[0]?.path.join('.')]).toEqual([false, key]);
  });
});
