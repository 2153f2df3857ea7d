import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { JobEvents, JobQuote } from '../../../src/api/schemas/community.ts';
import { quoteLines } from '../../../src/cli/tenant/job-text.ts';
import type { OfferTerms } from '../../../src/market/core/model/terms.ts';
import { slowDownSteps } from '../../slow-steps.ts';
import { runFile, startCommunity, startProvider, TEXT } from './server.ts';

/** A real server, two providers and their islands. The offers state a speed at which the job takes hours. */

slowDownSteps();

const HOUR_S = 3_600;
const nowS = (): number => Math.floor(Date.now() / 1000);

const emissionsOf = (nowGPerKWh: number): OfferTerms['emissions'] => ({
  ...{ signal: 'marginal', nowGPerKWh, fromS: nowS() - (nowS() % HOUR_S), curtailedShare: [] },
  gPerKWh: Array.from({ length: 48 }, (_, hour) => (hour < 12 ? nowGPerKWh : 20)),
});
/** An offer that is closed now. Changes of the object reach the market. */
const closeFor = (offer: Partial<OfferTerms>): unknown =>
  Object.assign(offer, {
    windows: [
      { fromS: nowS() + HOUR_S, untilS: nowS() + 40 * HOUR_S, islands: 1, chance: 1, perHourMicro: 1, gPerKWh: 0 },
    ],
  });

it('waits for a clean hour, hands over to another provider, and compares itself', { timeout: 1_500_000 }, async () => {
  const server = await startCommunity({ isFree: true });
  const offers = [0, 1].map(
    (): Partial<OfferTerms> => ({ flopPerS: 2e7, perHourMicro: 1, emissions: emissionsOf(400) }),
  );
  const providers = await Promise.all(offers.map((offer) => startProvider(server.url, server.folder, offer)));
  onTestFinished(async () => {
    await Promise.all(providers.map((provider) => provider.stop()));
    await server.close();
  });
  const alice = await server.invite('alice', {});
  await alice.upload('text.txt', TEXT);
  const request = {
    file: runFile(250_000, { islands: 2, outer: { innerSteps: 50 } }),
    deadlineS: nowS() + 96 * HOUR_S,
  };

  const ask = () => alice.ask<JobQuote | { pending: string }>('POST', '/v1/quotes', request);
  let quote = await ask();
  while ('pending' in quote) quote = await ask();
  expect(quote).toMatchObject({ islands: 1, steps: 500_000, meetsDeadline: true, emissions: { signal: 'marginal' } });
  expect(quote.startsAtS).toBeGreaterThan(nowS() + 10 * HOUR_S);
  expect(quoteLines(quote).join('\n')).toMatch(/for one machine that starts at once:[\s\S]*9\d % less/);

  const { id } = await alice.submit(request);
  const waiting = await alice.until(id, ({ status }) => status.reason === 'cleaner-later');
  expect(waiting).toMatchObject({
    state: 'queued',
    status: { next: { what: expect.stringContaining('400 gCO2e/kWh (marginal)') } },
  });

  const leasesOf = async (i: number) => (await providers[i]!.client.mine()).leases;
  closeFor(offers[0]!);
  offers[1]!.emissions = emissionsOf(10);
  await alice.until(id, ({ step }) => step > 0);
  await expect.poll(async () => (await leasesOf(1))[0]?.health?.state, { timeout: 200_000 }).toBe('ready');
  expect(await leasesOf(0)).toEqual([]);

  Object.assign(offers[0]!, { windows: [], emissions: emissionsOf(10) });
  closeFor(offers[1]!);
  await expect
    .poll(async () => (await leasesOf(1))[0]!.standing.state, { timeout: 400_000, interval: 500 })
    .toBe('closed');
  const moved = await alice.job(id);
  await alice.until(id, ({ step }) => step > moved.step + 100);
  expect(await leasesOf(0)).toHaveLength(1);

  closeFor(offers[0]!);
  await alice.until(id, ({ status }) => status.reason === 'closed');
  await expect
    .poll(async () => (await leasesOf(0))[0]!.standing.state, { timeout: 400_000, interval: 500 })
    .toBe('closed');
  await alice.ask('POST', `/v1/jobs/${id}/cancel`, {});
  const ended = await alice.until(id);
  const log = (await alice.ask<JobEvents>('GET', `/v1/jobs/${id}/events?limit=1000`)).events.map(
    ({ message }) => message,
  );
  expect(ended).toMatchObject({
    state: 'cancelled',
    hasModel: true,
    steps: 500_000,
    comparison: { signal: 'marginal' },
  });
  expect(log).toEqual(
    expect.arrayContaining([ended.comparison!.text, expect.stringMatching(/^The job trains on 1 machine at 10 gCO2e/)]),
  );
  const report = readFileSync(path.join(server.folder, 'runs', id, 'report.html'), 'utf8');
  expect(report.includes(`"comparison":${JSON.stringify(ended.comparison!.text)}`)).toBe(true);
  expect(server.faults).toEqual([]);
});
