import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { energyFindings } from '../../src/cli/doctor/energy-findings.ts';
import { raplFinding } from '../../src/energy/meters/index.ts';
import { httpDevice } from '../services/http-device.ts';
import { localVtn } from '../services/vtn.ts';

let folder: string;
const ends: (() => unknown)[] = [];
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'findings-'));
});
afterEach(async () => {
  for (const end of ends.splice(0).reverse()) await end();
  rmSync(folder, { recursive: true });
});
const BUILT = Date.parse('2026-06-01T00:00:00Z');
const findings = async (yaml: string | undefined, nowMs = Date.now()) => {
  const siteFile = path.join(folder, 'site.yaml');
  if (yaml !== undefined) writeFileSync(siteFile, yaml);
  const found = await energyFindings({
    siteFile,
    nowMs,
    builtMs: BUILT,
    environment: { SECRET: 's3cret' },
    root: folder,
  });
  return (name: string) => found.find((each) => each.name === name);
};

it("without a site file, reports the machine's power source and no fault", async () => {
  const of = await findings(undefined);
  expect([of('CPU power'), of('Site file')]).toEqual([
    { name: 'CPU power', ok: true, found: expect.stringContaining('modelled from CPU load') },
    undefined,
  ]);
});

it('flags a clock that is earlier than the build date', async () => {
  const of = await findings(undefined, Date.parse('1970-01-02T00:00:00Z'));
  expect(of('Clock')).toMatchObject({
    ok: false,
    found: expect.stringMatching(/^1970-01-02T.*earlier than the build date of this software/),
    fix: expect.stringContaining('set-ntp'),
  });
});

it('reports an invalid site file with its line number', async () => {
  const of = await findings('location: { latitudeDeg: 48, longitudeDeg: 7.85 }\npolicy: { mode: green }\n');
  expect(of('Site file')).toMatchObject({ ok: false, found: expect.stringContaining('site.yaml:2:') });
});

it('suggests a command to fix RAPL counters that only root can read', () => {
  const zone = path.join(folder, 'sys/class/powercap/intel-rapl:0');
  mkdirSync(zone, { recursive: true });
  for (const [name, text] of [
    ['name', 'package-0'],
    ['max_energy_range_uj', '262143328850'],
    ['energy_uj', '5'],
  ] as const)
    writeFileSync(path.join(zone, name), text);
  expect(raplFinding(folder)).toEqual({ found: 'measured by RAPL: package-0' });
  // Root can read any file, so the rest applies only to other users.
  if (process.getuid?.() === 0) return;
  chmodSync(path.join(zone, 'energy_uj'), 0);
  expect(raplFinding(folder)).toEqual({
    found: expect.stringContaining('requires root'),
    fix: 'sudo chmod -R a+r /sys/class/powercap/intel-rapl*',
  });
});

it('checks every device and service of the site, and suggests a fix for unreachable ones', async () => {
  const evcc = await httpDevice(({ path: asked }) =>
    asked === '/api/state'
      ? { body: { grid: { power: -400 }, pvPower: 900, loadpoints: [] } }
      : { status: 404, body: '' },
  );
  ends.push(() => evcc.stop());
  const vtn = await localVtn();
  ends.push(() => vtn.device.stop());
  const [host, port] = evcc.host.split(':');
  const site = (program: string) => `location: { latitudeDeg: 48, longitudeDeg: 7.85 }
evcc: { host: ${host}, port: ${port} }
meters: [{ template: evcc, host: ${host}, port: ${port} }, { template: shelly-pro-3em, host: "127.0.0.1:9" }]
gridOperator: { kind: openadr-3, baseUrl: "${vtn.baseUrl}", program: ${program}, clientId: { text: home-7 }, clientSecret: { env: SECRET } }
`;
  const of = await findings(site('Flex'));
  expect(of('Site file')).toMatchObject({ ok: true, found: expect.stringContaining('mode sun') });
  expect(of('Meter evcc')).toMatchObject({
    ok: true,
    found: expect.stringContaining('grid-power -400 W, pv-power 900 W'),
  });
  expect(of('Meter shelly-pro-3em')).toMatchObject({
    ok: false,
    found: expect.stringContaining('127.0.0.1:9'),
    fix: expect.any(String),
  });
  expect(of('evcc')).toEqual({ name: 'evcc', ok: true, found: 'no car is waiting for solar power' });
  expect(of('Grid operator')).toEqual({ name: 'Grid operator', ok: true, found: 'connected to program Flex' });
  const wrong = await findings(site('Summer'));
  expect(wrong('Grid operator')).toMatchObject({ ok: false, found: expect.stringContaining('has no program Summer') });
});

it('accepts an absent battery, flags a missing value that would stop training, and names an unknown mode', async () => {
  const state: Record<string, unknown> = {
    grid: { power: -400 },
    pvPower: 900,
    homePower: 500,
    battery: null,
    loadpoints: [],
  };
  const evcc = await httpDevice(() => ({ body: state }));
  ends.push(() => evcc.stop());
  const [host, port] = evcc.host.split(':');
  const site = `location: { latitudeDeg: 48, longitudeDeg: 7.85 }\nevcc: { host: ${host}, port: ${port} }\n`;
  expect((await findings(site))('Meter evcc')).toEqual({
    name: 'Meter evcc',
    ok: true,
    found: 'grid-power -400 W, pv-power 900 W, load-power 500 W',
  });
  Object.assign(state, { battery: { watts: 5 }, loadpoints: [{ mode: 'eco' }] });
  const of = await findings(site);
  expect(of('Meter evcc')).toMatchObject({ ok: false, found: expect.stringContaining('no battery.power') });
  expect(of('evcc')?.found).toContain('unknown charge mode "eco"');
});
