import { expect, it } from 'vitest';
import { csvOf } from '../../src/market/core/ledger/statement.ts';
import { screenAll, screeningSentences } from '../../src/market/core/matching/screen.ts';
import { deploymentStatus } from '../../src/market/core/status.ts';
import { OFFER, WANTS, World } from './world.ts';

it('a deployment that has spent nothing says that its credits are left, and when they will run out', () => {
  const world = new World();
  world.fund('T', 20);
  const { deployment, order } = world.deploy('T', { depositMicro: 20e6 });
  // 1,000 tokens a second at 0.01 credits for a million.
  world.lease('T', 'P', order);
  expect(deploymentStatus(world.market, world.market.deployments.get(deployment)!, world.nowS).next).toEqual({
    what: '20 credits are left. At the current cost of its leases they will run out.',
    atS: world.nowS + 2e6,
  });
});

it('a payout without funds says what is available, and where earnings are shown', () => {
  const world = new World();
  world.fund('P', 2);
  expect(() => world.do('P', { kind: 'payout', amountMicro: 15e6, to: 'a bank' })).toThrow(
    expect.objectContaining({
      code: 'HELIO-7003',
      what: 'You asked for a payout of 15 credits, and have 2 available.',
      remedy: expect.stringMatching(/^Ask for 2 or less\. `heliotrope ledger statement`/),
    }),
  );
});

it('an order without funds points to a top-up, not to a deposit', () => {
  expect(() => new World().deploy('T')).toThrow(
    expect.objectContaining({ remedy: expect.stringContaining('operator to top up the account funds:T') }),
  );
});

// The characters are those of OWASP's "CSV Injection".
it.each([
  ['=1+1', "'=1+1"],
  ['@SUM(A1)', "'@SUM(A1)"],
  ['-1+1', "'-1+1"],
  [' =1+1', "' =1+1"],
  ['＝1+1', "'＝1+1"],
  ['paid in: a;=1+1', "paid in: a;'=1+1"],
  ['paid in: a\t+1', "paid in: a\t'+1"],
  ['a\n=1+1', `"a\n'=1+1"`],
  ['-0.02', '-0.02'],
  ['paid in: invoice-17', 'paid in: invoice-17'],
])('the CSV cell %j is written as %j', (text, written) => {
  expect(csvOf(['what'], [[text]])).toBe(`what\r\n${written}\r\n`);
});

it('a region matches case-insensitively, and an offer over a limit is described as exceeding it', () => {
  const world = new World();
  world.do('P', { kind: 'offer', offer: { ...OFFER, region: 'de', gPerKWh: 475 } });
  const wants = { ...WANTS, regions: ['DE'], maxGPerKWh: 50 };
  expect(screeningSentences(screenAll(world.market, wants, world.nowS), wants)).toEqual([
    '0 of 1 offer fits.',
    '1 exceeds the limit of 50 g/kWh; 1 would fit without that.',
  ]);
});
