import { createHash } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { openMeter } from '../../../src/energy/meters/meter.ts';
import { sanityFindings } from '../../../src/energy/meters/sanity.ts';
import { readTemplate } from '../../../src/energy/meters/template/load.ts';
import type { Settings } from '../../../src/energy/meters/template/settings.ts';
import { type Asked, answersOf, type HttpDevice, httpDevice, type Said as Reply } from '../../services/http-device.ts';
import { type Said, said } from './said.ts';

/** Absent parts, old formats, stale data and unknown states. Each group names the source of its field names. */

let device: HttpDevice;
let answer: (asked: Asked) => Reply;
beforeAll(async () => {
  device = await httpDevice((asked) => answer(asked));
});
afterAll(() => device.stop());

/** TLS and logins are covered in templates.test.ts. */
function meterOf(name: string, settings: Settings = {}) {
  const template = readTemplate(name);
  if (template.source !== 'http') throw new Error(`${name} is no HTTP template`);
  const { login: _, ...rest } = template;
  const url = 'port' in template.settings ? 'http://{host}:{port}' : 'http://{host}';
  return openMeter({ ...rest, url }, { host: device.host, ...settings });
}

async function read(name: string, pages: Readonly<Record<string, unknown>>, settings?: Settings): Promise<Said> {
  answer = answersOf(pages);
  return said(await (await meterOf(name, settings)).read());
}

describe('evcc (core/site.go, pull request 24887)', () => {
  const evcc = (state: unknown) => read('evcc', { '/api/state': state });
  const site = { grid: { power: -3_000 }, pvPower: 3_500, homePower: 500 };
  const flatBattery = { batteryPower: 0, batterySoc: 100, battery: [{ power: 0, soc: 100 }] };

  it.each([
    ['0.207 to 0.300', { ...site, ...flatBattery }],
    ['before 0.207', { result: { ...site, ...flatBattery } }],
    ['with a flat gridPower', { result: { gridPower: -3_000, pvPower: 3_500, homePower: 500, ...flatBattery } }],
    ['after 0.300', { ...site, battery: { power: 0, soc: 100, devices: [{ power: 0, soc: 100 }] } }],
  ])('reads the state format %s', async (_, state) => {
    expect(await evcc(state)).toEqual({
      'grid-power': -3_000,
      'pv-power': 3_500,
      'battery-power': 0,
      'battery-charge': 100,
      'load-power': 500,
    });
  });

  it('does not take the estimates for missing meters as measurements', async () => {
    expect(await evcc({ ...site, gridConfigured: false })).toMatchObject({ 'grid-power': 'absent', 'pv-power': 3_500 });
    expect(await evcc({ ...site, pv: [] })).toMatchObject({ 'grid-power': -3_000, 'pv-power': 'absent' });
  });

  it('reports a renamed or invalid field', async () => {
    expect((await evcc({ ...site, grid: { watts: 1 } }))['grid-power']).toMatch(/no grid\.power/);
    expect((await evcc({ ...site, battery: { power: 'low', soc: 1 } }))['battery-power']).toMatch(/"low"/);
  });

  it('counts a charging car as consumption, so a correct sign is not questioned', async () => {
    const values = await evcc({
      grid: { power: 2_000 },
      pvPower: 2_500,
      homePower: 500,
      loadpoints: [{ chargePower: 4_000 }],
    });
    expect(values['load-power']).toBe(4_500);
    const readings = Object.fromEntries(Object.entries(values).filter(([, value]) => typeof value === 'number'));
    expect(sanityFindings({ readings, sunElevationDeg: 50 })).toEqual([]);
  });
});

describe('Fronius (Solar API V1)', () => {
  const fronius = (Site: unknown, Inverters: unknown) =>
    read('fronius', { '/solar_api/v1/GetPowerFlowRealtimeData.fcgi': { Body: { Data: { Site, Inverters } } } });
  const site = { P_PV: null, P_Grid: 300, P_Load: -300, P_Akku: null };

  it('finds a battery in standby on the second inverter', async () => {
    expect(await fronius(site, { 1: { P: 0 }, 2: { P: 0, SOC: 7 } })).toMatchObject({
      'battery-power': 0,
      'battery-charge': 7,
    });
  });

  it('has no battery when the inverter list is empty at night', async () => {
    expect(await fronius(site, {})).toMatchObject({
      'pv-power': 0,
      'battery-power': 'absent',
      'battery-charge': 'absent',
    });
  });
});

describe('Enphase (pyenphase, evcc issue 9478)', () => {
  const inverters = { type: 'inverters', activeCount: 12, wNow: 4_000, whLifetime: 900 };
  const unused = { type: 'eim', activeCount: 0, wNow: 2, whLifetime: 0 };

  it.each([
    [
      'meters that are not installed',
      {
        production: [inverters, { ...unused, measurementType: 'production' }],
        consumption: [{ ...unused, measurementType: 'net-consumption' }],
      },
    ],
    ['a gateway without meters', { production: [inverters] }],
  ])('reads the microinverters with %s', async (_, page) => {
    expect(await read('enphase-envoy', { '/production.json?details=1': page }, { token: 't' })).toEqual({
      'pv-power': 4_000,
      'grid-power': 'absent',
      'pv-energy': 900,
    });
  });

  const battery = (stream: string, pages = {}) =>
    read(
      'enphase-battery',
      {
        '/ivp/livedata/status': {
          connection: { sc_stream: stream },
          meters: { last_update: 1_690_000_000, soc: 90, storage: { agg_p_mw: -3_000_000 } },
        },
        ...pages,
      },
      { token: 't' },
    );

  it('uses live data only while it is enabled', async () => {
    expect(await battery('enabled')).toEqual({ 'battery-power': -3_000, 'battery-charge': 90 });
    const unknown = expect.stringMatching(/^HELIO-6102/);
    expect(await battery('disabled')).toEqual({ 'battery-power': unknown, 'battery-charge': unknown });
    expect((await battery('paused'))['battery-charge']).toMatch(/"paused", which is not one of enabled, disabled/);
  });

  it('otherwise combines all batteries of the ensemble pages', async () => {
    const pages = {
      '/ivp/ensemble/power': { 'devices:': [{ real_power_mw: 400_000 }, { real_power_mw: 250_000 }] },
      '/ivp/ensemble/inventory': [
        { type: 'ENPOWER', devices: [{}] },
        { type: 'ENCHARGE', devices: [{ percentFull: 20 }, { percentFull: 30 }] },
      ],
    };
    expect(await battery('disabled', pages)).toEqual({ 'battery-power': 650, 'battery-charge': 25 });
    const weighted = { ...pages, '/ivp/ensemble/secctrl': { ENC_agg_soc: 22 } };
    expect((await battery('disabled', weighted))['battery-charge']).toBe(22);
  });
});

describe('OpenDTU (src/Datastore.cpp)', () => {
  const power = async (...inverters: readonly unknown[]) =>
    (
      await read('opendtu', {
        '/api/livedata/status': { inverters, total: { Power: { v: 250 }, YieldTotal: { v: 1 } } },
      })
    )['pv-power'];
  const [live, lost] = [true, false].map((reachable) => ({ reachable, producing: true }));

  it('does not use the last power of an unreachable inverter', async () => {
    expect(await power(live)).toBe(250);
    expect(await power(lost)).toBe(0);
    expect(await power(live, lost)).toMatch(/last power of an unreachable inverter/);
    expect(await power(live, { reachable: false, producing: false })).toBe(250);
  });
});

describe('Shelly (Gen2 API, evcc meter/shelly.go)', () => {
  const plug = (apower: number, settings: Settings) =>
    read('shelly-plug', { '/rpc/Switch.GetStatus?id=0': { apower } }, settings);

  it.each([{}, { sign: -1 }, { 'sign.pv-power': -1 }])('reads balcony panels of either sign with %o', async (sign) => {
    for (const apower of [-420, 420])
      expect(await plug(apower, { quantity: 'pv-power', ...sign })).toEqual({ 'pv-power': 420 });
  });

  it('inverts a consumer only when it is told to', async () => {
    expect((await plug(-420, {}))['compute-power']).toMatch(/-420, but it is never negative/);
    expect(await plug(-420, { sign: -1 })).toEqual({ 'compute-power': 420 });
  });

  it.each([
    [{ invert: true }, /has no setting invert/],
    [{ 'sign.solar': -1 }, /has no setting sign\.solar/],
    [{ separate: 'maybe' }, /separate is maybe/],
    [{ host: 'https://plug.test' }, /host is a URL/],
  ])('refuses the setting %o', async (settings, message) => {
    await expect(meterOf('shelly-plug', settings)).rejects.toThrow(message);
  });

  it('reuses the digest nonce with a rising count, as firmware 2.0 requires (RFC 7616)', async () => {
    const sha = (text: string): string => createHash('sha256').update(text).digest('hex');
    const counts = new Map<string, number>();
    let issued = 0;
    answer = ({ headers, path }) => {
      const field = (name: string) => new RegExp(`[ ,]${name}="?([^",]+)`).exec(headers.authorization ?? '')?.[1] ?? '';
      const [nonce, nc] = [field('nonce'), field('nc')];
      const right = sha(`${sha('admin:plug:secret')}:${nonce}:${nc}:${field('cnonce')}:auth:${sha(`GET:${path}`)}`);
      if (field('response') === right && Number.parseInt(nc, 16) === (counts.get(nonce) ?? Number.NaN) + 1) {
        counts.set(nonce, Number.parseInt(nc, 16));
        return { body: { apower: 200 } };
      }
      if (counts.size === 32) return { status: 429, body: '' };
      const next = `bm9uY2U${++issued}==`;
      counts.set(next, 0);
      const challenge = `Digest qop="auth", realm="plug", nonce="${next}", algorithm=SHA-256`;
      return { status: 401, headers: { 'www-authenticate': challenge }, body: '' };
    };
    const meter = await meterOf('shelly-plug', { password: 'secret' });
    for (let poll = 0; poll < 40; poll++) expect(said(await meter.read())).toEqual({ 'compute-power': 200 });
    expect(issued).toBe(1);
    // The nonce expires.
    counts.clear();
    expect([said(await meter.read()), issued]).toEqual([{ 'compute-power': 200 }, 2]);
  });
});

describe('Tasmota (evcc meter/tasmota)', () => {
  const status = (StatusSNS: unknown) => ({ '/cm?user=admin&password=&cmnd=Status%208': { StatusSNS } });

  it('does not answer for a channel that the plug lacks', async () => {
    const values = await read('tasmota-plug', status({ ENERGY: { Power: 95 } }), { channel: 1 });
    expect(values['compute-power']).toMatch(/no StatusSNS\.ENERGY\.Power\[1\]/);
  });

  it('reads lower-case names, and a script without an export counter', async () => {
    expect(await read('tasmota-sml', status({ SML: { power_curr: -812, total_in: 2 } }))).toEqual({
      'grid-power': -812,
      'import-energy': 2_000,
      'export-energy': 'absent',
    });
  });
});

it('HomeWizard reads a smart meter with one tariff (python-homewizard-energy)', async () => {
  expect(await read('homewizard-p1', { '/api/v1/data': { active_power_w: 80, total_power_import_t1_kwh: 3 } })).toEqual(
    {
      'grid-power': 80,
      'import-energy': 3_000,
      'export-energy': 'absent',
    },
  );
});

it('a Powerwall may lack solar, and an unknown grid state is named (tesla-powerwall)', async () => {
  const powerwall = (grid_status: string) =>
    read(
      'powerwall-2',
      {
        '/api/meters/aggregates': { site: { instant_power: 0 }, battery: { instant_power: 500 } },
        '/api/system_status/soe': { percentage: 60 },
        '/api/system_status/grid_status': { grid_status },
      },
      { password: 'ABCDE' },
    );
  expect(await powerwall('SystemWaitForUser')).toMatchObject({ 'pv-power': 'absent', mains: 0 });
  // pypowerwall maps this state to DOWN.
  expect((await powerwall('SystemMicroGridFaulted')).mains).toBe(0);
  expect((await powerwall('SystemOnVacation')).mains).toMatch(/"SystemOnVacation", which is not one of/);
});
