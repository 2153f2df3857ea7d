import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { type OpenSite, openSite } from '../../../src/energy/provider/control-loop.ts';
import { surplusRecorder } from '../../../src/energy/provider/lasting-surplus.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';
import { httpDevice } from '../../services/http-device.ts';

const cleanUp: (() => unknown)[] = [];
afterEach(async () => {
  for (const each of cleanUp.splice(0).reverse()) await each();
});
const scratch = (): string => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-site-'));
  cleanUp.push(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
};

async function opened(
  folder: string,
  said: string[],
  policy = 'mode: always',
): Promise<OpenSite & { readonly url: string }> {
  const yaml = `location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }\nsignals: { port: 0 }\npolicy: { ${policy} }\n`;
  const site = await openSite({ site: parseSite(yaml, 'site.yaml'), folder, say: (sentence) => said.push(sentence) });
  cleanUp.push(() => site.close());
  return {
    ...site,
    url: /http:\S+/.exec(said.find((sentence) => sentence.startsWith('listening for power limit signals'))!)![0],
  };
}

it('says that a temperature limit has no effect without a meter for it', async () => {
  const said: string[] = [];
  await opened(scratch(), said, 'mode: always, maxTemperatureC: 30');
  expect(said).toContainEqual(expect.stringMatching(/maxTemperatureC has no effect.*maxDeviceTemperatureC/));
});

describe('a site whose files cannot be written', () => {
  it('still applies its signals and policy, and warns once', async () => {
    const [folder, said] = [scratch(), [] as string[]];
    // Folders at the files' paths make writes fail, even for root.
    for (const file of ['standing.json', 'memory.json', 'data.json']) mkdirSync(path.join(folder, file));
    const { governor, url, onBytes } = await opened(folder, said);
    expect(governor.rest).toBeNull();
    onBytes(5);
    const put = (limitW: number) => fetch(`${url}/v1/limit`, { method: 'PUT', body: JSON.stringify({ limitW }) });
    expect((await put(0)).status).toBe(200);
    expect(governor.rest?.reason).toBe('grid-signal');
    expect((await fetch(`${url}/v1/limit`, { method: 'DELETE' })).status).toBe(200);
    expect(governor.rest).toBeNull();
    expect(said.filter((sentence) => sentence.startsWith('The site status could not be saved'))).toHaveLength(1);
  });
});

describe('saved policy state', () => {
  it.each(['{"isOn":true,"startsMs":[null]}', '{', '{"isOn":true,"sinceMs":-5}'])(
    'is ignored with a warning if corrupt: %s',
    async (text) => {
      const [folder, said] = [scratch(), [] as string[]];
      writeFileSync(path.join(folder, 'memory.json'), text);
      await opened(folder, said);
      expect(said).toContainEqual(expect.stringContaining('memory.json is damaged'));
      // A valid file has replaced it.
      expect(JSON.parse(readFileSync(path.join(folder, 'memory.json'), 'utf8'))).toMatchObject({ isOn: true });
    },
  );
});

describe('a site with evcc', () => {
  it.each([
    { surplus: 'has lasted 80 s', seen: [80, 40, 0], endedS: null, reason: 'at-work' },
    { surplus: 'has just begun', seen: [0], endedS: null, reason: 'starts-soon' },
    { surplus: 'was interrupted', seen: [80, 40, 0], endedS: 40, reason: 'starts-soon' },
    { surplus: 'was last seen an hour ago', seen: [3_680, 3_640, 3_600], endedS: null, reason: 'starts-soon' },
    { surplus: 'was seen before and after standby', seen: [3_600, 0], endedS: null, reason: 'starts-soon' },
  ])('opens as $reason if the surplus $surplus', async ({ seen, endedS, reason }) => {
    const evcc = await httpDevice(() => ({ body: { grid: { power: -2_000 }, pvPower: 2_500, homePower: 500 } }));
    cleanUp.push(() => evcc.stop());
    const [folder, [host, port]] = [scratch(), evcc.host.split(':')];
    const record = surplusRecorder(folder);
    for (const agoS of seen) record(agoS !== endedS, Date.now() - 1000 * agoS);
    const yaml = `location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }\nmeters: [{ template: evcc, host: ${host}, port: ${port} }]\npolicy: { mode: sun, startDelayS: 60 }\n`;
    const site = await openSite({ site: parseSite(yaml, 'site.yaml'), folder, say() {} });
    cleanUp.push(() => site.close());
    expect(site.governor.decision.standing.reason).toBe(reason);
  });

  it('reads its meters from evcc, and trains on the surplus left after vehicle charging', async () => {
    const car = {
      title: 'Garage',
      mode: 'pv',
      connected: true,
      charging: true,
      enabled: true,
      chargePower: 1_840,
      offeredCurrent: 8,
      maxCurrent: 16,
      phasesActive: 1,
    };
    const state = {
      grid: { power: -400 },
      pvPower: 4_000,
      battery: { power: 0, soc: 97 },
      homePower: 500,
      loadpoints: [car],
    };
    const evcc = await httpDevice(({ path: asked }) =>
      asked === '/api/state' ? { body: state } : { status: 404, body: '' },
    );
    cleanUp.push(() => evcc.stop());
    const [host, port] = evcc.host.split(':');
    const yaml = `location: { latitudeDeg: 48, longitudeDeg: 7.85 }
evcc: { host: ${host}, port: ${port} }
policy: { startDelayS: 0, minOffMinutes: 0 }
`;
    const open = async (): Promise<OpenSite> => {
      const site = await openSite({ site: parseSite(yaml, 'site.yaml'), folder: scratch(), say: () => {} });
      cleanUp.push(() => site.close());
      return site;
    };
    const waits = (await open()).governor.decision;
    expect(waits).toMatchObject({ powerW: 0, standing: { reason: 'no-sun' } });
    expect(waits.standing.next!.what).toContain('0 W surplus after Garage, which would take 1840 W more');
    // The car charges at full power, so the remaining export is available for training.
    Object.assign(car, { chargePower: 3_680, offeredCurrent: 16 });
    expect((await open()).governor.decision).toMatchObject({ powerW: 200, standing: { state: 'training' } });
  });
});
