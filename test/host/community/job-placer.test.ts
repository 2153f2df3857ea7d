import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { emissionsOf } from '../../../src/coordinator/run/market/offer-emissions.ts';
import { NO_FOOTPRINT } from '../../../src/energy/queue/footprint.ts';
import { seriesOf } from '../../../src/energy/series.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';
import { openDatabase } from '../../../src/host/community/database.ts';
import { JobPlacer } from '../../../src/host/community/job-placer.ts';
import { type JobRecord, NO_PROGRESS } from '../../../src/host/community/job-record.ts';
import { loadPlacerMemory, savePlacerMemory } from '../../../src/host/community/placer-memory.ts';
import { DEFAULT_QUOTAS, type Tenant } from '../../../src/host/community/tenants.ts';
import { emissionsSchema, type OfferTerms } from '../../../src/market/core/model/terms.ts';
import { BEGIN_S, keyOf, OFFER, WANTS, World } from '../../market/world.ts';

const HOUR_S = 3_600;
const PLACEABLE = { minIslands: 1, maxIslands: 4, handsOver: true, handOverBytes: 0, baseBytes: 0 };

/** `nowGPerKWh` for six hours, and `laterGPerKWh` after that. */
const offerOf = (nowGPerKWh: number, laterGPerKWh = nowGPerKWh, change: Partial<OfferTerms> = {}): OfferTerms => ({
  ...{ ...OFFER, islands: 1, ...change },
  emissions: {
    ...{ signal: 'marginal', nowGPerKWh, fromS: BEGIN_S, curtailedShare: [] },
    gPerKWh: Array.from({ length: 48 }, (_, hour) => (hour < 6 ? nowGPerKWh : laterGPerKWh)),
  },
});

/** Ten hours of work, with a deadline in four days. */
const jobOf = (id: string, change: Partial<JobRecord> = {}): JobRecord =>
  ({
    ...{ id, tenant: 'a', account: keyOf(id), stage: 'queued', createdMs: 1000 * BEGIN_S, budgetMicro: null },
    ...{ deadlineS: BEGIN_S + 96 * HOUR_S, hasDeadline: true, placeable: PLACEABLE, progress: NO_PROGRESS },
    ...{ countedTokens: 0, plan: { order: WANTS, tokens: 36e6, steps: 1_000, base: null, parameters: 1 }, ...change },
  }) as JobRecord;
const withoutDeadline = (id: string): JobRecord => {
  const { placeable: _, ...job } = jobOf(id, { hasDeadline: false });
  return job;
};

function serverWith(offers: Readonly<Record<string, OfferTerms>>, running = DEFAULT_QUOTAS.running) {
  const [world, placer] = [new World(), new JobPlacer()];
  for (const [name, offer] of Object.entries(offers)) world.do(name, { kind: 'offer', offer });
  const tenants = [
    { id: 'a', quotas: { ...DEFAULT_QUOTAS, running }, isSuspended: false, usage: { flop: 0, atS: 0 } } as Tenant,
  ];
  /** Each job's providers, or why it waits. */
  const decide = (...jobs: JobRecord[]): string[] => {
    const { placements } = placer.place(world.market, { jobs, tenants, room: 8 }, world.nowS);
    return jobs.map(({ id, stage }) => {
      const { islands, reason } = placements.get(id)!;
      return islands.map(({ provider }) => provider[0]).join('') || (stage === 'queued' ? reason : 'waits');
    });
  };
  const prospectOf = (job: JobRecord) =>
    placer.forecast(
      world.market,
      { jobs: [{ ...job, plan: { ...job.plan!, placeable: PLACEABLE } }], tenants, room: 8 },
      [job.id],
      world.nowS,
    );
  return { world, placer, decide, prospectOf };
}
const runningOn = (name: string) =>
  ({
    stage: 'running',
    needsStart: false,
    assignedAtS: BEGIN_S,
    placement: { islands: [{ provider: keyOf(name), sinceS: BEGIN_S - HOUR_S }] },
  }) as unknown as Partial<JobRecord>;

describe('the forecast for a deadline', () => {
  const kWh = (hours: number): number => (hours * OFFER.watts) / 1000;

  it('waits for the clean hours, as the scheduler does', () => {
    const { forecast, by } = serverWith({ P: offerOf(400, 20) }).prospectOf(jobOf('a'));
    expect(forecast).toMatchObject({ startsAtS: BEGIN_S, gCO2e: expect.closeTo(kWh(6) * 400 + kWh(4) * 20) });
    expect(by(BEGIN_S + 96 * HOUR_S)).toMatchObject({
      ...{ startsAtS: BEGIN_S + 6 * HOUR_S, endsAtS: expect.closeTo(BEGIN_S + 16 * HOUR_S), islands: 1 },
      ...{ gCO2e: expect.closeTo(kWh(10) * 20), costMicro: forecast!.costMicro },
    });
  });

  it('takes a second machine only for a deadline that one would miss, and promises none that both miss', () => {
    const { by } = serverWith({ P: offerOf(400), Q: offerOf(400) }).prospectOf(jobOf('a'));
    expect([24, 8, 4].map((hours) => by(BEGIN_S + hours * HOUR_S)?.islands)).toEqual([1, 2, undefined]);
  });
});

describe('the queue', () => {
  it('lets a job without a deadline use the machine while another waits for cleaner hours', () => {
    expect(serverWith({ P: offerOf(400, 0) }).decide(jobOf('J'))).toEqual(['cleaner-later']);
    expect(serverWith({ P: offerOf(400, 0) }).decide(jobOf('J'), withoutDeadline('K'))).toEqual(['busy', 'P']);
    const late = jobOf('J', { deadlineS: BEGIN_S + 11 * HOUR_S });
    expect(serverWith({ P: offerOf(400, 0) }).decide(withoutDeadline('K'), late)).toEqual(['busy', 'P']);
  });

  it('gives no credit for the solar power in an offer of an earlier version', () => {
    expect(serverWith({ P: { ...OFFER, gPerKWh: 41 }, Q: offerOf(400) }).decide(jobOf('J'))).toEqual(['Q']);
  });

  it("leaves a machine before its owner's window ends", () => {
    const window = { fromS: BEGIN_S - 60, untilS: BEGIN_S + 600, islands: 1, chance: 1, perHourMicro: 1, gPerKWh: 0 };
    const { world, decide } = serverWith({ P: offerOf(0, 0, { windows: [window] }) });
    expect(decide(jobOf('J', runningOn('P')))).toEqual(['P']);
    world.pass(300);
    expect(decide(jobOf('J', runningOn('P')))).toEqual(['waits']);
  });

  it('counts the round in progress when it measures a speed', () => {
    // An hour at the offered speed is a tenth of the job, of which five minutes are merged.
    const footprint = { ...NO_FOOTPRINT, aloneS: HOUR_S, aloneWh: 1, promisedTokens: 3.6e6 };
    const placedAfter = (trainedStep: number): string[] =>
      serverWith({ P: offerOf(400, 0) }).decide(
        jobOf('J', { ...runningOn('P'), footprint, progress: { ...NO_PROGRESS, step: 8, trainedStep } }),
      );
    expect([placedAfter(100), placedAfter(8)]).toEqual([['waits'], ['P']]);
  });

  it('moves the rollouts of reinforcement learning once it knows which provider has them', () => {
    const placeable = { ...PLACEABLE, minIslands: 2, handsOver: false };
    const placement = { islands: [...'PQ'].map((name) => ({ provider: keyOf(name), sinceS: BEGIN_S - HOUR_S })) };
    const placedAfter = (rolloutProviders: string[]): string[] =>
      serverWith({ P: offerOf(400), Q: offerOf(400), R: offerOf(0) }).decide(
        jobOf('J', { ...runningOn('P'), placement, placeable, rolloutProviders } as Partial<JobRecord>),
      );
    expect([placedAfter([]), placedAfter([keyOf('Q')])]).toEqual([['PQ'], ['PR']]);
  });

  it('remembers the clean hours of past days through a restart', async () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-placer-'));
    const { ask, close } = await openDatabase(folder, undefined);
    onTestFinished(() => close().then(() => rmSync(folder, { recursive: true })));
    const unforecast = (gPerKWh: number): OfferTerms => {
      const offer = offerOf(gPerKWh);
      return { ...offer, emissions: { ...offer.emissions!, gPerKWh: [null] } };
    };
    const before = serverWith({});
    for (let hour = 0; hour < 48; hour++) {
      before.world.do('P', { kind: 'offer', offer: unforecast(hour % 24 < 12 ? 400 : 0) });
      before.decide();
      before.world.pass(HOUR_S);
    }
    for (let saves = 0; saves < 2; saves++) await savePlacerMemory(ask, before.placer.save(before.world.nowS));
    const restarted = (memory: Awaited<ReturnType<typeof loadPlacerMemory>>): string[] => {
      const { world, placer, decide } = serverWith({});
      world.pass(48 * HOUR_S);
      world.do('P', { kind: 'offer', offer: unforecast(400) });
      if (memory !== undefined) placer.restore(memory);
      return decide(jobOf('J', { deadlineS: world.nowS + 96 * HOUR_S }));
    };
    expect([restarted(undefined), restarted(await loadPlacerMemory(ask))]).toEqual([['P'], ['cleaner-later']]);
  });

  it('replaces a provider that does not train', () => {
    const { world, decide } = serverWith({ P: offerOf(100), Q: offerOf(400) });
    world.fund('J', 1);
    world.deploy('J', {}, { providers: [keyOf('P')] }, true);
    const seen = [0, 10, 10].map((seconds) => {
      world.pass(seconds);
      return decide(jobOf('J', runningOn('P')))[0];
    });
    expect(seen).toEqual(['P', 'P', 'Q']);
  });

  it("does not let a waiting job fill its tenant's quota until the next job is late", () => {
    const behind = (hours: number): string[] =>
      serverWith({ P: offerOf(400, 0) }, 1).decide(
        jobOf('J', runningOn('P')),
        jobOf('K', { deadlineS: BEGIN_S + hours * HOUR_S }),
      );
    expect([behind(96), behind(30)]).toEqual([
      ['waits', 'quota'],
      ['P', 'quota'],
    ]);
  });
});

it('an assignment ends the other leases, invites only its providers, and keeps the deployment', () => {
  const world = new World();
  world.fund('T', 10);
  for (const name of 'PQ') world.do(name, { kind: 'offer', offer: OFFER });
  const { deployment, group, order } = world.deploy('T', {}, { providers: [keyOf('P')] }, true);
  expect(() => world.lease('T', 'Q', order)).toThrow(/does not match the order.*assignment/);
  const lease = world.lease('T', 'P', order);
  const placedAfter = (names: string) => {
    world.do('T', { kind: 'assign', group, providers: [...names].map(keyOf) });
    const { asked, life } = world.market.orders.get(order)!;
    return [world.market.leases.get(lease)!.life.state, life.state, asked.map((key) => key[0]).join('')];
  };
  expect(() => world.do('Q', { kind: 'assign', group, providers: [] })).toThrow();
  expect(['PQ', 'P', '', 'Q'].map(placedAfter)).toEqual([
    ['active', 'open', 'PQ'],
    ['active', 'active', 'P'],
    ['closed', 'open', ''],
    ['closed', 'open', 'Q'],
  ]);
  expect(world.market.deployments.get(deployment)!.life.state).toBe('active');
});

describe("an offer's emissions", () => {
  const midnightMs = Date.UTC(2027, 5, 21);
  const series = (gPerKWh: number) =>
    seriesOf(midnightMs, 3_600_000, Array(24).fill(gPerKWh), { quality: 'modelled', method: 'a file' });
  const siteWith = (limit: string) =>
    parseSite(
      `{ name: home, location: { latitudeDeg: 40, longitudeDeg: 0, timeZone: UTC },
         solar: { arrays: [{ peakW: 5000, tiltDeg: 30, azimuthDeg: 180 }] ${limit} } }`,
      'site.yaml',
    );

  it("are the grid's for solar power that could be exported, and none for curtailed power", () => {
    const rates = { marginalG: series(430), averageG: series(200) };
    const exporting = emissionsSchema.parse(emissionsOf(siteWith(''), rates, midnightMs));
    expect([exporting.signal, exporting.gPerKWh[12], exporting.gPerKWh[30], exporting.curtailedShare]).toEqual([
      'marginal',
      430,
      null,
      [],
    ]);
    const limited = siteWith(', exportLimitW: 0');
    const { curtailedShare } = emissionsOf({ ...limited, meters: [{ template: 'evcc' }] }, rates, midnightMs);
    expect([curtailedShare[0], curtailedShare[12]]).toEqual([0, 1]);
    const unmetered = emissionsOf(limited, rates, midnightMs);
    expect(unmetered.curtailedShare[12]).toBeLessThan(1);
    expect(unmetered.curtailedShare[12]).toBe(unmetered.solarShare![12]);
  });

  it('are labelled as average without a marginal signal', () => {
    expect(emissionsOf(siteWith(''), { averageG: series(200) }, midnightMs)).toMatchObject({
      signal: 'average',
      nowGPerKWh: 200,
    });
  });
});
