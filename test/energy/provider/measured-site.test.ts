import { afterEach, describe, expect, it } from 'vitest';
import { MeterSet, overlapNotes, readTemplate, type Settings } from '../../../src/energy/meters/index.ts';
import { openMeter } from '../../../src/energy/meters/meter.ts';
import { decide, newMemory } from '../../../src/energy/policy/index.ts';
import { MeasuredSite, type SiteInputs } from '../../../src/energy/provider/inputs/measured-site.ts';
import { simulateSite } from '../../../src/energy/provider/setup/simulate-site.ts';
import { siteSchema } from '../../../src/energy/site/site-schema.ts';
import { assumedWeather, modelledPvW, plantOf } from '../../../src/energy/site/solar.ts';
import { httpDevice } from '../../services/http-device.ts';

/** Shipped templates, the meter set and the policy together, in virtual time. The home is in Freiburg. */

const NOON = Date.parse('2026-06-10T11:30:00Z');
const NIGHT = Date.parse('2026-06-10T22:00:00Z');
const BATTERY = { capacityWh: 10_000, chargeW: 3_000, dischargeW: 3_000 };

/** A device whose reply the test may change. Without a reply it is unreachable (503). */
interface Device {
  readonly template: string;
  readonly settings?: Settings;
  reply: unknown;
}

const NO_INPUTS: SiteInputs = {
  pvW: () => 0,
  forecast: () => ({}),
  intensityGPerKWh: () => undefined,
  pricePerKWh: () => undefined,
  idleSinceMs: () => undefined,
  signals: () => [],
  override: () => null,
  dataThisMonthBytes: () => 0,
};

const cleanUps: (() => Promise<unknown>)[] = [];
afterEach(async () => {
  for (const cleanUp of cleanUps.splice(0)) await cleanUp();
});

async function homeWith(devices: readonly Device[], startMs: number, file: Readonly<Record<string, unknown>> = {}) {
  let nowMs = startMs;
  const site = siteSchema.parse({
    location: { latitudeDeg: 48, longitudeDeg: 7.85 },
    policy: { mode: 'sun' },
    ...file,
  });
  const opened = [];
  for (const device of devices) {
    const server = await httpDevice(() =>
      device.reply === undefined ? { status: 503, body: '' } : { body: device.reply },
    );
    cleanUps.push(() => server.stop());
    const [host, port] = server.host.split(':') as [string, string];
    const address = device.template === 'evcc' ? { host, port } : { host: server.host };
    opened.push(await openMeter(readTemplate(device.template), { ...address, ...device.settings }, () => nowMs));
  }
  const log: string[] = [];
  const meters = new MeterSet(opened, { monotonicMs: () => nowMs, say: (line) => log.push(line) });
  const view = new MeasuredSite(site, meters, NO_INPUTS);
  let memory = newMemory(nowMs);
  const step = async () => {
    nowMs += 60_000;
    await meters.poll();
    const now = view.now(nowMs, 0);
    const decision = decide(now, {}, { policy: site.policy, timeZone: 'UTC' }, memory, nowMs);
    ({ memory } = decision);
    return { ...now.power, batteryPercent: now.batteryPercent, reason: decision.standing.reason };
  };
  /** The state after six more minutes: longer than a stale value and a silent meter take together. */
  const later = async () => {
    for (let minute = 1; minute < 6; minute++) await step();
    return step();
  };
  return { later, meters, log };
}

const evcc = (state: Readonly<Record<string, unknown>> = {}): Device => ({
  template: 'evcc',
  reply: { battery: null, pvPower: 3_500, grid: { power: -3_000 }, homePower: 500, ...state },
});
const froniusReply = (site: Readonly<Record<string, unknown>> = {}, inverter = {}) => ({
  Body: {
    Data: {
      Inverters: { 1: { DT: 1, P: 3_500, ...inverter } },
      Site: { P_Akku: null, P_Grid: -3_000, P_Load: -500, P_PV: 3_500, ...site },
    },
  },
});
const fronius = (site = {}, inverter = {}): Device => ({ template: 'fronius', reply: froniusReply(site, inverter) });
const plug = (apower: number, settings: Settings = {}): Device => ({
  template: 'shelly-plug',
  settings: { quantity: 'pv-power', ...settings },
  reply: { apower },
});

describe('a home that lacks a part', () => {
  it.each([
    ['evcc with battery: null', evcc()],
    ['evcc with an empty battery list', evcc({ battery: [] })],
    ['evcc without the battery key', evcc({ battery: undefined })],
    ['Fronius with P_Akku: null', fronius()],
    ['Fronius without a Smart Meter', fronius({ P_Grid: null, P_Load: null })],
  ])('keeps training: %s', async (_, device) => {
    const home = await homeWith([device], NOON);
    expect(await home.later()).toMatchObject({ reason: 'at-work', pvW: 3_500, batteryW: undefined });
  });

  it('stops when a battery that had values disappears', async () => {
    const device = evcc({ battery: { power: 0, soc: 100 } });
    const home = await homeWith([device], NOON);
    expect((await home.later()).reason).toBe('at-work');
    device.reply = evcc().reply;
    expect((await home.later()).reason).toBe('meter-silent');
  });

  it('does not take a battery with unknown field names for an absent one', async () => {
    const home = await homeWith([evcc({ battery: { watts: 900, level: 50 } })], NOON);
    expect((await home.later()).reason).toBe('meter-silent');
    expect(home.log).toContainEqual(expect.stringContaining('the response has no battery.power in /api/state'));
  });

  it('logs nothing about an absent battery, and once that a sign has no effect', async () => {
    const home = await homeWith([fronius(), plug(-420, { 'sign.grid-power': -1 })], NOON);
    await home.later();
    expect(home.log).toEqual([expect.stringContaining('sign.grid-power has no effect')]);
  });

  it('estimates the discharge of a battery that the site file has and the inverter does not report', async () => {
    const home = await homeWith([fronius({ P_PV: 100, P_Grid: 0, P_Load: null })], NOON, { battery: BATTERY });
    expect(await home.later()).toMatchObject({ reason: 'no-sun', batteryW: 300 });
  });

  it('does not take the discharge of a battery that reports only its charge for surplus', async () => {
    const home = await homeWith([evcc({ battery: { power: null, soc: 50 }, pvPower: 100, grid: { power: 0 } })], NOON);
    expect(await home.later()).toMatchObject({ reason: 'no-sun', batteryW: 400 });
  });
});

describe('a battery without a meter', () => {
  const site = siteSchema.parse({
    location: { latitudeDeg: 48, longitudeDeg: 7.85 },
    solar: { arrays: [{ peakW: 5_000, tiltDeg: 30, azimuthDeg: 180 }] },
    battery: BATTERY,
    policy: { unmeteredMarginPercent: 0 },
  });
  const [plant, weatherAt] = [plantOf(site)!, assumedWeather(site, 0.7)];
  const opened = () =>
    new MeasuredSite(site, new MeterSet([]), { ...NO_INPUTS, pvW: (atMs) => modelledPvW(plant, weatherAt, atMs) });

  it('is at 80 % when the forecast starts training, also after a restart, a sleep or a clock correction', () => {
    const midnightMs = Date.parse('2026-06-10T00:00Z');
    const { fromMs } = simulateSite(site, midnightMs, midnightMs + 86_400_000).spans[0]!;
    const view = opened();
    const percentAt = (minutes: number, of = view) => of.now(fromMs + 60_000 * minutes, 0).estimatedBattery!.percent;
    for (const minutes of [-600, -15]) expect(percentAt(minutes)).toBeLessThan(80);
    // Charging at about 2 kW adds 2 % in five minutes.
    for (const percent of [percentAt(5), percentAt(5, opened())]) expect(Math.abs(percent - 82)).toBeLessThan(2);
    expect(percentAt(-15)).toBeLessThan(80);
  });

  it('charges with the solar power that an inverter reports', async () => {
    const home = await homeWith([fronius({ P_Grid: null, P_Load: null })], NOON, { battery: BATTERY });
    expect(await home.later()).toMatchObject({ reason: 'no-sun', pvW: 3_500, batteryPercent: undefined });
  });
});

describe('an inverter that is unreachable', () => {
  const battery = (): Device => fronius({ P_PV: null, P_Akku: 500, P_Grid: 0 }, { SOC: 95 });
  const file = { battery: BATTERY, policy: { mode: 'sun-and-battery' } };

  it('counts as 0 W at night, so the battery trains', async () => {
    const home = await homeWith([{ ...plug(0), reply: undefined }, battery()], NIGHT, file);
    expect(await home.later()).toMatchObject({ reason: 'at-work', pvW: 0 });
  });

  it('is a silent meter by day, also beside a meter of the same name', async () => {
    const home = await homeWith([{ ...plug(0), reply: undefined }, plug(-420), battery()], NOON, file);
    expect(await home.later()).toMatchObject({ reason: 'meter-silent', pvW: undefined });
  });

  it('means no sun at night, even if the grid meter sleeps with it', async () => {
    const device = fronius({ P_PV: 30, P_Grid: 470 });
    const home = await homeWith([device], NIGHT);
    await home.later();
    device.reply = undefined;
    expect(await home.later()).toMatchObject({ reason: 'no-sun', pvW: 0, gridW: undefined });
  });

  it('means no sun at night if it answers, and only its grid meter sleeps', async () => {
    const device = fronius({ P_PV: 30, P_Grid: 470 });
    const home = await homeWith([device], NIGHT);
    await home.later();
    device.reply = froniusReply({ P_PV: null, P_Grid: null, P_Load: null });
    expect((await home.later()).reason).toBe('no-sun');
  });

  it('is a silent meter at night if it has a battery', async () => {
    const device = battery();
    const home = await homeWith([device], NIGHT, file);
    expect((await home.later()).reason).toBe('at-work');
    device.reply = undefined;
    expect((await home.later()).reason).toBe('meter-silent');
  });
});

describe('several meters', () => {
  it('count a plant once that evcc and the inverter both report, and a note names both', async () => {
    const home = await homeWith([fronius(), evcc()], NOON);
    expect((await home.later()).pvW).toBe(3_500);
    expect(overlapNotes(home.meters.held())).toEqual([expect.stringMatching(/^evcc and Fronius both report pv-power/)]);
  });

  it.each([
    ['a plant that evcc does not know', [evcc(), plug(-420, { separate: true })], 3_920],
    ['two inverters', [fronius(), plug(-420)], 3_920],
    ['a second meter on the same inverter', [fronius(), plug(-3_490, { separate: false })], 3_500],
  ])('%s', async (_, devices, pvW) => {
    const home = await homeWith(devices, NOON);
    expect((await home.later()).pvW).toBe(pvW);
    expect(overlapNotes(home.meters.held())).toEqual([]);
  });

  it('log once that two meters may be reading the same plant', async () => {
    const home = await homeWith([fronius(), plug(-3_450)], NOON);
    await home.later();
    expect(home.log).toEqual([
      expect.stringMatching(/^Fronius and Shelly .* almost the same pv-power.*separate: false/),
    ]);
  });

  it('use the battery of an inverter that evcc does not know', async () => {
    const home = await homeWith([evcc(), fronius({ P_Akku: -700 }, { SOC: 60 })], NOON);
    expect(await home.later()).toMatchObject({ batteryW: -700, batteryPercent: 60 });
  });

  it('add the power of two batteries and use the lower charge', async () => {
    const home = await homeWith([fronius({ P_Akku: 300 }, { SOC: 90 }), fronius({ P_Akku: 200 }, { SOC: 15 })], NOON);
    expect(await home.later()).toMatchObject({ batteryW: 500, batteryPercent: 15 });
  });

  it('keep training while one of two grid meters is silent', async () => {
    const home = await homeWith([{ template: 'shelly-em', reply: undefined }, fronius()], NOON);
    expect(await home.later()).toMatchObject({ reason: 'at-work', gridW: -3_000 });
  });
});
