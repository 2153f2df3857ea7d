import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import type { JobEvents, JobQuote } from '../../../src/api/schemas/community.ts';
import { waitingText } from '../../../src/api/schemas/quote-text.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { TenantWorkspace } from '../../../src/host/community/tenant-files.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { Provider } from '../../../src/market/agents/provider/provider.ts';
import type { OfferTerms } from '../../../src/market/core/model/terms.ts';
import { OFFER } from '../../market/world.ts';
import { provideInProcess, slowDownStepsInProcess } from './in-process-provider.ts';
import { type Caller, type CommunityServer, runFile, startCommunity, TEXT } from './server.ts';

/** The scheduler on a real server. `scheduling.test.ts` covers its rules in virtual time. */

const SLOW = { timeout: 900_000 };
let server: CommunityServer;
let alice: Caller;
let stopProvider: (() => Promise<void>) | undefined;

beforeEach(async () => {
  server = await startCommunity({ isFree: true, maxJobs: 1 });
  alice = await server.invite('alice', {});
  await alice.upload('text.txt', TEXT);
});
afterEach(async () => {
  await stopProvider?.();
  await server.close();
  expect(server.faults).toEqual([]);
}, SLOW.timeout);

async function offer(terms: Partial<OfferTerms>): Promise<void> {
  const client = await MarketClient.open(server.url, await newIdentity());
  await client.send({ kind: 'offer', offer: { ...OFFER, islands: 1, ...terms } });
}

async function quoteOf(request: object): Promise<JobQuote> {
  const quote = await alice.ask<JobQuote | { pending: string }>('POST', '/v1/quotes', request);
  return 'pending' in quote ? quoteOf(request) : quote;
}

const logOf = async (id: string): Promise<string> =>
  (await alice.ask<JobEvents>('GET', `/v1/jobs/${id}/events?limit=1000`)).events
    .map(({ message }) => message)
    .join('\n');

it('validates a job again after a full disk, and schedules it by a deadline that is added later', SLOW, async () => {
  const full = Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
  const plan = vi.spyOn(TenantWorkspace.prototype, 'plan').mockRejectedValueOnce(full);
  onTestFinished(() => plan.mockRestore());
  const { id } = await alice.submit({ file: runFile(500_000) });
  await alice.until(id, ({ state }) => state === 'queued');
  expect(await logOf(id)).toContain('out of disk space');

  const nowS = Math.floor(Date.now() / 1000);
  await alice.ask('POST', `/v1/jobs/${id}/extend`, { deadlineS: nowS + 96 * 3_600 });
  await expect.poll(() => logOf(id), SLOW).toContain('in the cleanest hours');
  const gPerKWh = Array.from({ length: 48 }, (_, hour) => (hour < 12 ? 400 : 20));
  await offer({
    flopPerS: 2e7,
    emissions: { signal: 'marginal', nowGPerKWh: 400, fromS: nowS - (nowS % 3_600), curtailedShare: [], gPerKWh },
  });
  const { status, endsAtS } = await alice.until(id, (job) => job.status.reason !== 'no-offers');
  expect(status.reason).toBe('cleaner-later');
  expect(endsAtS).toBeGreaterThan(nowS + 11 * 3_600);
  expect(endsAtS).toBeLessThan(nowS + 96 * 3_600);
});

it('promises the cleanest hours only to a job that is long enough to wait', SLOW, async () => {
  const nowS = Math.floor(Date.now() / 1000);
  const gPerKWh = Array.from({ length: 48 }, (_, hour) => (hour < 12 ? 400 : 20));
  await offer({
    flopPerS: 2e7,
    emissions: { signal: 'marginal', nowGPerKWh: 400, fromS: nowS - (nowS % 3_600), curtailedShare: [], gPerKWh },
  });
  const deadlineS = nowS + 96 * 3_600;
  const short = await quoteOf({ file: runFile(20), deadlineS });
  expect(short.startsAtS).toBeLessThan(nowS + 3_600);
  expect(short.notices.join('\n')).toContain('does not wait for cleaner hours');
  const long = await quoteOf({ file: runFile(500_000), deadlineS });
  expect(long.startsAtS).toBeGreaterThan(nowS + 3_600);
  expect(long.notices.join('\n')).toContain('in the cleanest hours');

  // A deadline that nearly equals one of the table replaces that row.
  const deadlinesOf = ({ emissions }: JobQuote): number[] => emissions!.byDeadline.map((row) => row.deadlineS);
  const usual = deadlinesOf(await quoteOf({ file: runFile(500_000) }));
  const ownS = usual.at(-1)! - 20;
  const withOwn = deadlinesOf(await quoteOf({ file: runFile(500_000), deadlineS: ownS }));
  expect([withOwn.length, withOwn.at(-1)]).toEqual([usual.length, ownS]);

  // A machine without a signal, which the forecast does not use, must not contradict the quoted saving.
  await offer({ flopPerS: 1e7, gPerKWh: 900 });
  const mixed = await quoteOf({ file: runFile(500_000), deadlineS });
  expect(mixed).toMatchObject({ waitsFor: 'average', emissionsMethod: 'marginal' });
  expect(waitingText(mixed)).toContain('If one of them trains the job, no saving is claimed');
});

it("quotes all emissions by one method, and a job's hours in its tenant's time zone", SLOW, async () => {
  await offer({ flopPerS: 2e7, gPerKWh: 41, perHourMicro: 1 });
  await offer({ flopPerS: 2e7, gPerKWh: 400, watts: 3 * OFFER.watts });
  const { gCO2e, energyWh, ...rest } = await quoteOf({ file: runFile(500_000) });
  // Neither machine has a signal, so there is one figure, and no table of deadlines.
  expect((1_000 * gCO2e!) / energyWh!).toBeCloseTo(41);
  expect(rest).toMatchObject({ emissionsMethod: 'location-based', waitsFor: 'none' });
  expect(rest.emissions).toBeUndefined();

  // Tokyo is nine hours ahead of UTC all year.
  const hour = Math.floor(Date.now() / 3_600_000) + 5;
  const file = runFile(20, { market: { hours: `${(hour + 9) % 24}:00-${(hour + 10) % 24}:00` } });
  await expect(quoteOf({ file, timeZone: 'Tokio' })).rejects.toThrow(/^400 .*timeZone/);
  const quote = await quoteOf({ file, timeZone: 'Asia/Tokyo' });
  const { id } = await alice.submit({ file, timeZone: 'Asia/Tokyo' });
  const { status, endsAtS } = await alice.until(id, (job) => job.status.reason === 'hours');
  expect([quote.startsAtS, status.next?.atS, endsAtS]).toEqual([3_600 * hour, 3_600 * hour, quote.endsAtS]);
});

it('warns of hours in which no machine is offered, and of hours that do not exist', SLOW, async () => {
  const hour = Math.floor(Date.now() / 3_600_000);
  const day = { islands: 1, chance: 1, gPerKWh: 30, perHourMicro: 36_000 };
  await offer({ windows: [0, 24].map((h) => ({ ...day, fromS: 3_600 * (hour + h), untilS: 3_600 * (hour + h + 6) })) });
  const during = (hours: string) => ({ file: runFile(20, { market: { hours } }), timeZone: 'UTC' });
  const after = (h: number) => during(`${(hour + h) % 24}:00-${((hour + h) % 24) + 1}:00`);
  await expect(quoteOf(during('22:00-26:00'))).rejects.toThrow('market.hours 26:00 is not a time of day');
  expect((await quoteOf(after(5))).notices.join()).not.toContain('No machine');
  expect((await quoteOf(after(6))).notices.join()).toContain('is offered in its hours');
  const { id } = await alice.submit(after(6));
  await alice.until(id, ({ state, status }) => state === 'queued' && status.reason !== 'busy');
  expect(await server.operator.ask('GET', '/v1/operator/queue')).toMatchObject([{ isStuck: true }]);
});

it('warns of the default deadline, and of a quota that lets no job run', SLOW, async () => {
  await offer({ flopPerS: 2e7 });
  const short = await quoteOf({ file: runFile(500_000) });
  const file = runFile(Math.round((500_000 * 20 * 86_400) / (short.endsAtS! - short.startsAtS!)));
  expect((await quoteOf({ file })).notices.join()).toContain('default deadline is in 14 days');
  const later = await quoteOf({ file, deadlineS: Date.now() / 1000 + 40 * 86_400 });
  expect([...short.notices, ...later.notices].join()).not.toContain('default deadline');
  await server.operator.ask('PATCH', '/v1/tenants/alice', { quotas: { running: 0 } });
  expect((await quoteOf({ file })).notices.join()).toContain('running jobs is 0');
});

it("tells the tenant and the owner why a job crashes, without the owner's paths", SLOW, async () => {
  const [stop, said] = [new AbortController(), [] as string[]];
  const ended = new Provider({
    ...{ name: 'home', offer: () => OFFER, rules: { noticeS: 0, validS: 120 }, folder: `${server.folder}/leases` },
    client: await MarketClient.open(server.url, await newIdentity()),
    startIsland: () => ({
      trains: new Promise(() => {}),
      ended: Promise.resolve(1),
      lastOutput: () => 'Out of memory in /home/ann/x.py',
      stop() {},
    }),
    say: (sentence) => said.push(sentence),
    signal: stop.signal,
  }).run();
  stopProvider = () => {
    stop.abort();
    return ended;
  };
  const { status } = await alice.until((await alice.submit()).id, (job) => job.status.reason === 'crashing');
  expect(status.next?.what).toContain('exiting with status 1. Out of memory in … The server tries again.');
  expect(said.join()).toContain('keeps crashing. Out of memory in /home/ann/x.py');
});

it('fails a job with the reason of the islands that refuse its model, and starts each once', SLOW, async () => {
  const stop = new AbortController();
  const refusal = { code: 'HELIO-4006', what: 'No such model.', remedy: 'Choose another.' } as const;
  let starts = 0;
  const provide = async (name: string) =>
    new Provider({
      ...{ name, offer: () => ({ ...OFFER, islands: 1 }), rules: { noticeS: 0, validS: 120 } },
      folder: `${server.folder}/${name}`,
      client: await MarketClient.open(server.url, await newIdentity()),
      startIsland() {
        starts++;
        const lastError = () => ({ ...refusal, subcode: 'model-refused' }) as const;
        return { trains: new Promise(() => {}), ended: Promise.resolve(4), lastError, stop() {} };
      },
      say() {},
      signal: stop.signal,
    }).run();
  const ended = Promise.all(['one', 'two'].map(provide));
  stopProvider = async () => {
    stop.abort();
    await ended;
  };
  const { error } = await alice.until((await alice.submit()).id, (job) => job.state === 'failed');
  expect(error?.what).toBe('The job failed 2 times on 2 machines. HELIO-4006 No such model. Choose another.');
  expect(starts).toBe(2);
});

it('gives the place of a job that has lost its machine to another, and then resumes it', SLOW, async () => {
  slowDownStepsInProcess();
  const terms = { region: 'de', perHourMicro: 1 };
  stopProvider = await provideInProcess(server.url, server.folder, terms);
  const { id } = await alice.submit({ file: runFile(500_000, { market: { region: ['de'] } }) });
  await alice.until(id, ({ step }) => step > 0);
  terms.region = 'fr';
  expect((await alice.until((await alice.submit()).id)).state).toBe('succeeded');
  const parked = await alice.job(id);
  expect([parked.status.reason, parked.step > 0]).toEqual(['nobody-fits', true]);
  terms.region = 'de';
  expect((await alice.until(id, ({ step }) => step > parked.step)).endedAtS).toBeNull();
  expect(await logOf(id)).toContain('continues from its last checkpoint');
});
