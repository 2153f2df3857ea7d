import { appendFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { overviewLines } from '../../../src/cli/provide/overview-text.ts';
import { intervalLine, readInterval } from '../../../src/energy/accounting/index.ts';
import type { SiteNow } from '../../../src/energy/policy/index.ts';
import { openSite } from '../../../src/energy/provider/control-loop.ts';
import { withGridWh } from '../../../src/energy/provider/energy-log/forecast-error.ts';
import { activityOf } from '../../../src/energy/provider/overview/activity.ts';
import { MergedWork, writeEarnings } from '../../../src/energy/provider/overview/daily-counts.ts';
import { gridShareOf, gridShareText } from '../../../src/energy/provider/overview/grid-share.ts';
import { marketProblemOf, markOffered, powerFlowOf } from '../../../src/energy/provider/overview/live.ts';
import { TotalsReader, totalWhOf } from '../../../src/energy/provider/overview/totals.ts';
import { expectedEndMs, forecastToday } from '../../../src/energy/provider/setup/day-forecast.ts';
import { hardwareWith } from '../../../src/energy/provider/setup/hardware.ts';
import { suggestTowns, townsAround } from '../../../src/energy/provider/setup/towns.ts';
import { OverviewReader } from '../../../src/energy/provider-page/overview.ts';
import { homeOf } from '../../../src/energy/site/home.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';
import { explainedStatus } from '../../../src/exchange/protocol/status.ts';

const ZONE = 'Pacific/Auckland';
const SITE = `location: { latitudeDeg: -36.85, longitudeDeg: 174.76, timeZone: ${ZONE} }\npolicy: { mode: always }\n`;

function scratch(): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-overview-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

it("counts energy by the site's calendar, and only while the island trains", async () => {
  const folder = scratch();
  // 23:54 on 30 June in Auckland (UTC+12).
  vi.useFakeTimers({ now: Date.parse('2026-06-30T11:54Z') });
  onTestFinished(() => void vi.useRealTimers());
  const site = await openSite({ site: parseSite(SITE, 'site.yaml'), folder, say() {} });
  let isTraining = false;
  site.onSession(() => ({ link: isTraining ? 'joined' : 'lost', isTraining }));
  const reader = new TotalsReader(folder, ZONE);
  const monthWh = (): number => totalWhOf(reader.read(Date.now()).month.energyWh);
  vi.advanceTimersByTime(120_000);
  expect(monthWh()).toBe(0);
  // 200 W for three minutes are 10 Wh. The record is saved just before the last second is added.
  isTraining = true;
  vi.advanceTimersByTime(180_000);
  expect(monthWh()).toBeCloseTo(10 - 200 / 3_600);
  vi.advanceTimersByTime(60_000 + 90_000);
  await site.close();
  appendFileSync(path.join(folder, 'energy/2026-06.jsonl'), '{"damaged\n');
  expect(monthWh()).toBeCloseTo(5);
});

it('adds up merged work and earnings by local day', () => {
  const folder = scratch();
  const [yesterdayMs, nowMs] = [Date.parse('2026-06-10T11:00Z'), Date.parse('2026-06-10T13:00Z')];
  for (const atMs of [yesterdayMs, nowMs]) {
    const work = new MergedWork(folder, ZONE);
    for (const fragment of [0, 1]) work.add({ fragment, steps: 30 }, atMs);
    work.save();
  }
  const reader = new TotalsReader(folder, ZONE);
  expect(reader.read(nowMs).today.earnedMicro).toBeNull();
  writeEarnings(
    folder,
    [yesterdayMs, nowMs].map((ms) => ({ atS: ms / 1000, amountMicro: 7 })),
    ZONE,
  );
  expect(reader.read(nowMs)).toMatchObject({
    today: { updates: 2, steps: 30, earnedMicro: 7 },
    month: { updates: 4, steps: 60, earnedMicro: 14 },
  });
});

it('completes the power balance, and marks what is not measured', () => {
  const flowOf = (power: SiteNow['power'], measured: readonly string[]) =>
    powerFlowOf({ power } as SiteNow, true, (quantity) => measured.includes(quantity));
  expect(
    flowOf({ pvW: 3_000, gridW: -1_000, batteryW: -1_200, computeW: 200 }, ['pv-power', 'grid-power']),
  ).toMatchObject({
    home: { powerW: 600, isMeasured: true },
    training: { powerW: 200, isMeasured: false },
  });
  expect(flowOf({ pvW: 3_000, loadW: 400, computeW: 200 }, [])).toMatchObject({
    grid: { powerW: -2_400, isMeasured: false },
    battery: null,
  });
  expect(flowOf({ gridW: 100, computeW: 200 }, ['grid-power'])).toMatchObject({ solar: null, home: null });
});

it('does not say "training" while the island waits for its host', () => {
  const standing = explainedStatus('training', 'at-work', 'Using 900 W of solar surplus.');
  expect(activityOf({ standing, island: { link: 'lost', isTraining: false }, work: 'island' })).toMatchObject({
    state: 'waiting',
    headline: 'Connecting to the host',
  });
});

it.each([
  [undefined, 'Waiting for a job'],
  [{ what: 'No answer.', isUnreachable: true }, 'Connecting to the market'],
  [{ what: 'Refused.', isUnreachable: false }, 'Requests to the market fail'],
])('shows the market problem %o as "%s"', (problem, headline) => {
  const folder = scratch();
  markOffered(folder, problem);
  const marketProblem = marketProblemOf(folder, Date.now());
  expect(activityOf({ standing: undefined, island: undefined, work: 'market', marketProblem }).headline).toBe(headline);
});

it.each([
  ['paused-by-owner', 'Paused'],
  ['no-sun', 'Waiting for solar surplus'],
  ['grid-outage', 'Waiting because of a grid outage'],
] as const)('an island that is away for %s is stopped', (reason, headline) => {
  const activity = activityOf({ standing: explainedStatus('away', reason, null), island: undefined, work: 'island' });
  expect(activity).toMatchObject({ headline, isStopped: true });
});

it('expects training to end when quiet hours begin', () => {
  const site = parseSite(SITE.replace('always', "always, quietHours: [{ from: '22:00', to: '06:00' }]"), 'site.yaml');
  const noonMs = Date.parse('2026-06-10T00:00Z');
  const forecast = forecastToday(site, noonMs)!;
  expect(forecast.trainedHours).toBeCloseTo(16);
  expect(expectedEndMs(forecast, noonMs)).toBe(Date.parse('2026-06-10T10:00Z'));
});

it('forecasts training on the battery only if a meter reports its charge', () => {
  const home = `${SITE.replace('always', 'sun-and-battery')}
solar: { arrays: [{ peakW: 8000, tiltDeg: 30, azimuthDeg: 0 }] }
battery: { capacityWh: 10000, chargeW: 5000, dischargeW: 5000 }\n`;
  const trainsInTheDark = (text: string) =>
    forecastToday(parseSite(text, 'site.yaml'), Date.parse('2026-12-10T00:00Z'))!
      .slots.filter(({ trains }) => trains > 0)
      .map(({ pvW }) => pvW === 0);
  expect(new Set(trainsInTheDark(home))).toEqual(new Set([false]));
  expect(trainsInTheDark(`${home}evcc: { host: evcc.local }`)).toContain(true);
});

it('leaves energy of unknown source out of the grid share, and has no share without training', () => {
  const past = gridShareOf([
    { pv: 500, battery: 100, grid: 100 },
    { pv: 150, battery: 0, grid: 0, unallocated: 150 },
  ]);
  expect(gridShareText({ expected: gridShareOf([{ pv: 0, battery: 0, grid: 0 }]), past })).toBe(
    'no training expected today, 12 % in the last four weeks',
  );
});

it('includes the error of the forecast in the grid share and emissions of a home without a meter', async () => {
  const folder = scratch();
  // Noon in Auckland.
  vi.useFakeTimers({ now: Date.parse('2026-06-10T00:00Z') });
  onTestFinished(() => void vi.useRealTimers());
  const site = parseSite(`${SITE}solar: { arrays: [{ peakW: 4000, tiltDeg: 30, azimuthDeg: 0 }] }`, 'site.yaml');
  for (let process = 0; process < 2; process++) {
    const opened = await openSite({ site, folder, say() {} });
    opened.onSession(() => ({ link: 'joined', isTraining: true }));
    vi.advanceTimersByTime(60_000);
    await opened.close();
  }
  const read = () => new OverviewReader(site, folder).read({ status: undefined }, Date.now());
  const overview = read();
  const { pv, grid } = overview.today.energyWh;
  expect(pv + grid).toBeCloseTo(6.6, 0);
  // Rooftop panels emit 41 g/kWh (IPCC AR5), and the world's grid 475 (IEA).
  expect(overview.today.emissions.gCO2e).toBeCloseTo(0.041 * pv + 0.475 * grid, 6);
  expect(grid / (pv + grid)).toBeGreaterThan(0.1);
  const { past, today, month } = overview.gridShare;
  expect(past).toEqual({
    low: expect.any(Number),
    mid: expect.closeTo(grid / (pv + grid), 9),
    high: expect.any(Number),
  });
  expect([today, month]).toEqual([past, past]);
  expect(overviewLines(overview).join('\n')).toMatch(
    /about \d+ % \(\d+ to \d+ %\) expected today, about \d+ % \(\d+ to \d+ %\) in the last four weeks\nNote: +Without a meter.*\nEmissions: +about /,
  );

  // A log of version 0.5.0 has the forecast's own split. It keeps its figures, and only the share is estimated.
  const file = path.join(folder, 'energy/2026-06.jsonl');
  const asForecast = (line: string): string => {
    const record = readInterval(line, file);
    const splitOrigin = { quality: 'assumed', method: 'PVWatts v5, household on average' } as const;
    return intervalLine({ ...withGridWh(record, 0, homeOf(site)), splitOrigin });
  };
  writeFileSync(file, readFileSync(file, 'utf8').trimEnd().split('\n').map(asForecast).join(''));
  const earlier = read();
  expect(earlier.today.energyWh.grid).toBe(0);
  expect(earlier.gridShare.past).toMatchObject({ mid: expect.closeTo(grid / (pv + grid), 9) });
  expect(overviewLines(earlier).join('\n')).toMatch(/\nEmissions: +at least /);
});

it('shows an estimated battery as estimated, and no import while it supplies the home', () => {
  const power = { pvW: 100, loadW: 400, computeW: 40 };
  const site = { power, estimatedBattery: { percent: 80, powerW: 300 }, machine: { idleW: 40 } } as SiteNow;
  expect(powerFlowOf(site, false, () => false)).toMatchObject({
    battery: { powerW: 300, isMeasured: false },
    grid: { powerW: 0 },
    batteryPercent: 80,
    isChargeEstimated: true,
  });
});

it('names every GPU, and offers choices only for a usable one', () => {
  const hidden = { vendor: 'nvidia', name: 'RTX 4070', integrated: false, problem: 'its driver is missing' } as const;
  const { parts, ...choices } = hardwareWith([hidden, { vendor: 'amd', name: 'RX 7800', integrated: false }]);
  expect(parts[0]).toEqual(['Graphics card', 'RTX 4070, not usable: its driver is missing; RX 7800']);
  expect(choices).toEqual({ hasGpu: true, hasNvidiaGpu: false });
  expect(hardwareWith([hidden]).hasGpu).toBe(false);
});

it('completes town names, and finds the nearest town', () => {
  expect(suggestTowns('portl, mai', 6).map(({ label }) => label)).toEqual(['Portland, ME, US']);
  expect(suggestTowns('München', 1)).toMatchObject([{ label: 'Munich, DE' }]);
  expect(townsAround({ latitudeDeg: 47.95, longitudeDeg: 7.9 }, 0, 1).nearest.label).toMatch(/^Freiburg/);
});
