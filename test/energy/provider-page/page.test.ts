import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { Agent, createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { networkInterfaces, tmpdir } from 'node:os';
import path from 'node:path';
import { getRequestListener } from '@hono/node-server';
import { expect, it, onTestFinished, vi } from 'vitest';
import { serveWhenFree } from '../../../src/cli/provide/page.ts';
import { loadOrCreateIdentity } from '../../../src/coordinator/config/identity-file.ts';
import { withLastingSurplus } from '../../../src/energy/provider/lasting-surplus.ts';
import { activityOf } from '../../../src/energy/provider/overview/activity.ts';
import { copyMarketAccount, readMarketAccount } from '../../../src/energy/provider/overview/market-account.ts';
import { saveRunRecord } from '../../../src/energy/provider/run-state/run-history.ts';
import { findTown, suggestTowns } from '../../../src/energy/provider/setup/towns.ts';
import { readSiteFile } from '../../../src/energy/provider/site-file.ts';
import { checkedRequest } from '../../../src/energy/provider-page/joined-work.ts';
import { noteQuit, readOwnerChoices } from '../../../src/energy/provider-page/owner-choices.ts';
import { servePage, signInLink } from '../../../src/energy/provider-page/serve-page.ts';
import { DEFAULT_MACHINE, type SetupResponse, type SiteForm } from '../../../src/energy/provider-page/site-form.ts';
import type { HomeResponse } from '../../../src/energy/provider-page/types.ts';
import { explainedStatus } from '../../../src/exchange/protocol/status.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { MarketHost, marketFolder } from '../../../src/market/server/market-host.ts';
import { apiOver, newRuns } from '../../host/api/fixtures.ts';
import { httpDevice } from '../../services/http-device.ts';

const SITE = `# Our house
location: { latitudeDeg: 48, longitudeDeg: 8, timeZone: Europe/Berlin, altitudeM: 280 } # the roof
solar:
  arrays:
    - { peakW: 3000, tiltDeg: 30, azimuthDeg: 90 } # garage
    # Shaded by the oak
    - { peakW: 5000, tiltDeg: 40, azimuthDeg: 200, horizonDeg: [ 10, 20 ] }
machine:
  trainW: 300 # measured at the plug
policy:
  mode: sun # for now
`;

async function opened(site?: string) {
  const state = mkdtempSync(path.join(tmpdir(), 'heliotrope-page-'));
  const folder = path.join(state, 'site');
  mkdirSync(folder);
  const file = path.join(folder, 'site.yaml');
  if (site !== undefined) writeFileSync(file, site);
  const options = {
    folder,
    port: 0,
    isOnNetwork: false,
    pages: folder,
    islandArguments: [],
    environment: { HOME: folder },
    say() {},
    onQuit: vi.fn(),
  };
  const page = (await servePage(options))!;
  onTestFinished(async () => {
    await page.close();
    rmSync(state, { recursive: true });
  });
  const { port, token } = page.address;
  const ask = (at: string, body?: object, headers: Record<string, string> = { authorization: `Bearer ${token}` }) =>
    fetch(`http://127.0.0.1:${port}/v1${at}`, {
      headers: { 'content-type': 'application/json', ...headers },
      ...(body && { method: 'POST', body: JSON.stringify(body) }),
    });
  const setup = async () => (await (await ask('/home/setup')).json()) as SetupResponse;
  /** Returns the error message, or 'saved'. */
  const save = async (change: (form: SiteForm) => Partial<SiteForm>): Promise<string> => {
    const { form, revision } = await setup();
    const response = await ask('/home/setup', { form: { ...form, ...change(form!) }, revision });
    return response.ok ? 'saved' : response.text();
  };
  const home = async () => (await (await ask('/home')).json()) as HomeResponse;
  return { options, folder, file, port, token, ask, setup, save, home };
}

it('needs a sign-in for every route, and a link works once', async () => {
  const { ask, folder, port } = await opened(SITE);
  for (const at of ['', '/setup', '/towns?name=a', '/towns/around', '/meters', '/machine'])
    expect((await ask(`/home${at}`, undefined, {})).status, at).toBe(401);
  for (const at of [
    'setup',
    'mode',
    'pause',
    'resume',
    'join',
    'leave',
    'phone-link',
    'meters/test',
    'payout',
    'start-at-boot',
    'network',
    'quit',
  ])
    expect((await ask(`/home/${at}`, {}, {})).status, at).toBe(401);
  const code = signInLink(folder, port, 'this-machine').split('#open=')[1];
  const cookie = (await ask('/session', { code }, {})).headers.get('set-cookie')!.split(';')[0]!;
  expect((await ask('/home', undefined, { cookie })).status).toBe(200);
  expect((await ask('/session', { code }, {})).status).toBe(401);
  expect((await ask('/home/phone-link', {}, { cookie })).status).toBe(409);
  await ask('/sign-out', {}, { cookie });
  expect((await ask('/home', undefined, { cookie })).status).toBe(401);
});

it('checks Origin and Host, bounds its input, and runs once per home', async () => {
  const { ask, port, token, options, file } = await opened(SITE);
  const authorization = `Bearer ${token}`;
  expect((await ask('/home/mode', { mode: 'off' }, { authorization, origin: 'http://other.test' })).status).toBe(403);
  const status = await new Promise((resolve) =>
    request({ host: '127.0.0.1', port, path: '/v1/home', headers: { authorization, host: 'other.test' } }, (response) =>
      resolve(response.resume().statusCode),
    ).end(),
  );
  expect(status).toBe(421);
  expect((await ask('/home/join', { kind: 'run', link: 'x'.repeat(300_000) })).status).toBe(413);
  for (const [at, body] of [
    ['mode', { mode: 'sun-and-battery' }],
    ['mode', { mode: 'green' }],
    ['pause', { forS: -1 }],
    ['join', { kind: 'market', link: '--uninstall' }],
  ] as const)
    expect((await ask(`/home/${at}`, body)).status, at).toBe(400);
  expect(readFileSync(file, 'utf8')).toBe(SITE);
  expect(await servePage(options)).toBeUndefined();
});

/** A request to this address does not come from loopback, so it stands for a phone's. */
const OWN_ADDRESS = Object.values(networkInterfaces())
  .flat()
  .find((each) => each?.family === 'IPv4' && !each.internal)?.address;

it.skipIf(OWN_ADDRESS === undefined)('lets only the machine itself allow phones and quit', async () => {
  const { ask, home, port, token, folder, options } = await opened(SITE);
  const agent = new Agent({ keepAlive: true });
  onTestFinished(() => agent.destroy());
  const fromPhone = (at: string, body: object) =>
    new Promise((resolve) => {
      const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
      request({ host: OWN_ADDRESS, port, path: `/v1/home/${at}`, method: 'POST', headers, agent }, (response) =>
        response.resume().on('end', () => resolve(response.statusCode)),
      )
        .on('error', () => resolve('no connection'))
        .end(JSON.stringify(body));
    });
  expect(await fromPhone('resume', {})).toBe('no connection');

  await ask('/home/network', { isOn: true });
  expect([await home(), readOwnerChoices(folder)]).toMatchObject([{ isOnNetwork: true }, { isOnNetwork: true }]);
  expect(await fromPhone('resume', {})).toBe(200);
  expect([await fromPhone('network', { isOn: false }), await fromPhone('quit', {})]).toEqual([403, 403]);
  const otherSite = { authorization: `Bearer ${token}`, origin: 'http://other.test' };
  expect((await ask('/home/quit', {}, otherSite)).status).toBe(403);
  expect(options.onQuit).not.toHaveBeenCalled();

  await ask('/home/network', { isOn: false });
  expect(await fromPhone('resume', {})).toBe('no connection');
  expect((await ask('/home/quit', {})).status).toBe(204);
  await expect.poll(() => options.onQuit).toHaveBeenCalledOnce();
});

it('records a surplus for the next island while no browser is open', async () => {
  const meter = await httpDevice(() => ({ body: { grid: { power: -2_000 }, pvPower: 2_500, homePower: 500 } }));
  onTestFinished(() => meter.stop());
  const [host, port] = meter.host.split(':');
  const { folder } = await opened(`${SITE}meters: [{ template: evcc, host: ${host}, port: ${port} }]\n`);
  await expect.poll(() => withLastingSurplus(undefined, folder, Date.now()).timerSinceMs).not.toBeNull();
});

it.each(['\n', '\r\n'])('keeps comments and other keys when it saves (line end %j)', async (lineEnd) => {
  const { save, file } = await opened(SITE.replaceAll('\n', lineEnd));
  expect(await save(({ arrays }) => ({ arrays: [{ ...arrays[1]!, peakW: 6_000 }], trainW: 350 }))).toBe('saved');
  const expected = SITE.replace(/.*# garage\n/, '')
    .replace('5000', '6000')
    .replace('trainW: 300', 'trainW: 350');
  expect(readFileSync(file, 'utf8')).toBe(expected.replaceAll('\n', lineEnd));
});

it('adds and removes sections', async () => {
  const { save, file } = await opened(SITE);
  const before = readSiteFile(file);
  const added = { battery: { capacityWh: 9_000, reservePercent: 30 }, tariff: { perKWh: 0.3, currency: 'CHF' } };
  expect(await save(() => ({ ...added, quietHours: [{ index: null, from: '22:00', to: '06:00' }] }))).toBe('saved');
  expect(readSiteFile(file)).toMatchObject({
    battery: added.battery,
    grid: { tariff: added.tariff },
    policy: { quietHours: [{ from: '22:00', to: '06:00' }] },
  });
  expect(await save(() => ({ battery: null, tariff: null, quietHours: [] }))).toBe('saved');
  expect(readSiteFile(file)).toEqual(before);
});

it("sets and removes the machine's limits", async () => {
  const { save, file } = await opened(SITE);
  const before = readSiteFile(file);
  const limits = { device: 'cpu', threads: 3, diskGB: 30, yieldGpu: false, sleep: 'between-jobs' } as const;
  const machine = { ...limits, monthlyDataGB: 200, maxDeviceTemperatureC: 80 };
  expect(await save(() => ({ name: "Zoë's PC", machine, feedInPerKWh: 0.08 }))).toBe('saved');
  expect(readSiteFile(file)).toMatchObject({
    name: 'zoes-pc',
    grid: { feedInPerKWh: 0.08 },
    machine: { trainW: 300, device: 'cpu', threads: 3, diskGB: 30, sleep: 'between-jobs' },
    policy: { yieldGpu: false, monthlyDataGB: 200, maxDeviceTemperatureC: 80 },
  });
  expect(await save(() => ({ machine: { ...machine, threads: 0 } }))).toMatch(/threads/);
  expect(await save(() => ({ name: '屋根' }))).toMatch(/no Latin letter/);
  expect(await save(() => ({ name: 'home', machine: DEFAULT_MACHINE, feedInPerKWh: null }))).toBe('saved');
  expect(readSiteFile(file)).toEqual(before);
});

it("reads a URL in a meter's host field", async () => {
  const { save, file } = await opened(SITE);
  const settings = { host: 'https://ha.example:8443/home/', token: 'abc' };
  expect(await save(() => ({ meters: [{ index: null, template: 'home-assistant', settings }] }))).toBe('saved');
  expect(readSiteFile(file).meters).toMatchObject([{ scheme: 'https', host: 'ha.example', port: 8443, path: '/home' }]);
});

it.runIf(process.platform === 'linux')('installs and removes its service, and never stops it', async () => {
  const { ask, home, folder } = await opened(SITE);
  // These scripts are the only programs on PATH, so no real service manager is asked.
  const manager = (status: number): void => {
    for (const name of ['systemctl', 'loginctl'])
      writeFileSync(path.join(folder, name), `#!/bin/sh\necho ${name} "$@" >> '${folder}/calls'\nexit ${status}\n`, {
        mode: 0o755,
      });
  };
  vi.stubEnv('PATH', folder);
  onTestFinished(() => void vi.unstubAllEnvs());
  const unit = path.join(folder, '.config/systemd/user/heliotrope-home.service');
  manager(1);
  expect(await (await ask('/home/start-at-boot', { isOn: true })).text()).toMatch(/could not be installed/);
  expect([(await home()).startAtBoot, existsSync(unit)]).toEqual(['off', false]);
  manager(0);
  expect(await (await ask('/home/start-at-boot', { isOn: true })).json()).toEqual({ warnings: [] });
  expect((await home()).startAtBoot).toBe('on');
  expect(readFileSync(unit, 'utf8')).toMatch(/^ExecStart=.* "provide" "--page" "--standby"$/m);
  await ask('/home/start-at-boot', { isOn: false });
  expect([(await home()).startAtBoot, existsSync(unit)]).toEqual(['off', false]);
  expect(readFileSync(path.join(folder, 'calls'), 'utf8')).not.toContain('disable --now');
});

it('ends a waiting service that gets the page because the owner has just quit', async () => {
  const { folder } = await opened(SITE);
  const page = { address: { port: 1, token: '', isOnNetwork: false }, close: vi.fn() };
  const serve = async () => {
    noteQuit(folder);
    return page;
  };
  await serveWhenFree(folder, serve, new AbortController().signal);
  expect(page.close).toHaveBeenCalledOnce();
});

it('shows the balance on a market, and requests a payout of no more than that', async () => {
  const { ask, home, folder } = await opened(SITE);
  const payout = (credits: number) => ask('/home/payout', { credits, to: 'DE02 1203' });
  expect(await (await payout(1)).text()).toMatch(/no account on a market/);
  const runs = newRuns();
  const nowS = (): number => Math.floor(Date.now() / 1000);
  const market = await MarketHost.open({ folder: marketFolder(runs), store: undefined, nowS, onFault() {} });
  const api = apiOver(runs, { market });
  const forward = async (asked: Request): Promise<Response> => {
    const body = asked.method === 'POST' ? await asked.text() : null;
    return api.ask(new URL(asked.url).pathname, {
      method: asked.method,
      headers: Object.fromEntries(asked.headers),
      body,
    });
  };
  const server = createServer(getRequestListener(forward, { overrideGlobalObjects: false }));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => market.close().then(() => void server.close()));
  const link = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const identity = await loadOrCreateIdentity(path.join(folder, '../market.key'));
  const command = { kind: 'top-up', account: identity.publicKey, amountMicro: 5e6, reference: 'a' };
  await api.ask('/v1/market/operator/commands', {
    method: 'POST',
    body: JSON.stringify({ id: 'op-1', command }),
    headers: { 'content-type': 'application/json', authorization: `Bearer ${api.tokenOf({ role: 'operator' })}` },
  });
  await copyMarketAccount(await MarketClient.open(link, identity), link, folder, 'UTC');
  expect((await home()).overview!.account).toMatchObject({ availableMicro: 5e6, heldMicro: 0 });
  expect([(await payout(6)).status, (await payout(-1)).status, (await payout(1.5)).status]).toEqual([400, 400, 200]);
  expect((await home()).overview!.account).toMatchObject({ availableMicro: 3.5e6, heldMicro: 1.5e6 });
});

it('names a job if its tenant allows it, and says why the machine is benched', async () => {
  const { home, folder } = await opened(SITE);
  const runs = ['job-1-0a1b2c3d', 'job-2-0a1b2c3d', 'novel-0a1b2c3d'] as const;
  const counts = { totalSteps: 9, startedMs: 0, lastMs: 0, updates: 1, steps: 9 };
  for (const run of runs)
    saveRunRecord(folder, { run, host: 'school:443', purpose: 'Training', ending: 'finished', ...counts });
  const mine = {
    key: 'own',
    funds: { availableMicro: 0, heldMicro: 0, claimedMicro: 0 },
    leases: runs.map((id) => ({ run: { id }, provider: 'own', tenant: 'key', billedMicro: 1 })),
    payments: [],
    health: { state: 'benched', reason: 'The disk is full.', untilS: 3_600 },
  };
  // The names stay if a later request for them fails.
  for (const titles of [async () => ({ [runs[0]]: 'Poems', [runs[1]]: null }), () => Promise.reject(new Error())]) {
    const jobEmissions = async () => ({});
    const client = {
      statement: async () => [],
      mine: async () => mine,
      titles,
      jobEmissions,
    } as unknown as MarketClient;
    await copyMarketAccount(client, 'https://school', folder, 'Europe/Berlin');
    expect((await home()).overview!.history.map(({ name }) => name)).toEqual(['novel', 'A private job', 'Poems']);
  }
  const { barred } = readMarketAccount(folder)!;
  expect(activityOf({ standing: undefined, island: undefined, work: 'market', barred })).toMatchObject({
    headline: 'Jobs keep failing on this machine',
    detail: expect.stringMatching(/^The disk is full\. .* until Thursday.* 02:00\./),
  });
});

it.each([
  ['away', 'no-sun', 'Waiting for solar surplus'],
  ['away', 'quiet-hours', 'Waiting for quiet hours to end'],
  ['away', 'starts-soon', 'Waiting for a job'],
  ['training', 'at-work', 'Waiting for a job'],
] as const)('an offered machine whose rules say %s, %s is "%s"', (state, reason, headline) => {
  const standing = explainedStatus(state, reason, 'The rule.');
  expect(activityOf({ standing, island: undefined, work: 'market' })).toEqual({
    state: 'waiting',
    headline,
    detail: expect.stringContaining('a job'),
  });
});

it('writes nothing for invalid values, or over an edit that it has not seen', async () => {
  const { save, setup, ask, file } = await opened(SITE);
  expect(await save(() => ({ battery: { capacityWh: 10, reservePercent: 20 } }))).toMatch(/implausibly/);
  expect(await save(() => ({ meters: [{ index: null, template: 'fronius', settings: {} }] }))).toMatch(/host/);
  expect(readFileSync(file, 'utf8')).toBe(SITE);
  const { form, revision } = await setup();
  writeFileSync(file, SITE.replace('3000', '3300'));
  expect(await (await ask('/home/setup', { form, revision })).text()).toMatch(/changed elsewhere/);
  expect(readFileSync(file, 'utf8')).toContain('3300');
});

it('never returns a secret, reads no file, and keeps a secret with its address', async () => {
  const device = await httpDevice(() => ({ body: { total_act_power: -500, total_act: 1, total_act_ret: 2 } }));
  onTestFinished(() => device.stop());
  const { save, setup, ask, file } = await opened(SITE);
  const { host } = device;
  const meter = (index: number | null, settings: Record<string, string>, template = 'shelly-pro-3em') => ({
    meters: [{ index, template, settings: { host, ...settings } }],
  });
  expect(await save(() => meter(null, { password: `@${file}` }))).toMatch(/names a file/);
  expect(await save(() => meter(null, {}, file))).toMatch(/no meter template/);
  expect(await save(() => meter(null, { password: '007' }))).toBe('saved');
  if (process.platform !== 'win32') expect(statSync(file).mode & 0o777).toBe(0o600);
  expect((await setup()).form!.meters).toEqual(meter(0, {}).meters);
  expect(await save(() => meter(0, { host: host.replace('127.0.0.1', 'localhost') }))).toMatch(
    /Enter its password again/,
  );
  expect(await save(() => meter(0, { sign: '-1', password: '' }))).toBe('saved');
  expect(readSiteFile(file).meters).toEqual([{ template: 'shelly-pro-3em', host, password: '007', sign: -1 }]);
  const test = { meter: meter(0, {}).meters[0], location: { latitudeDeg: 48, longitudeDeg: 8 }, peakW: 0 };
  expect(await (await ask('/home/meters/test', test)).text()).toContain('{"quantity":"grid-power","value":500,');
});

it('pauses and changes the mode without a run, and survives an invalid edit', async () => {
  const { ask, home, file } = await opened(SITE);
  await ask('/home/pause', { forS: 3_600 });
  await expect.poll(async () => (await home()).overview?.activity.detail).toMatch(/^Paused by you until \d\d:\d\d/);
  await ask('/home/resume', {});
  await ask('/home/mode', { mode: 'off' });
  expect(readFileSync(file, 'utf8')).toBe(SITE.replace('mode: sun', 'mode: off'));
  writeFileSync(file, 'location: 5');
  expect((await home()).overview).toMatchObject({
    activity: { state: 'off' },
    warnings: [expect.stringContaining('location')],
  });
});

it('stores no invitation that its server has not accepted', async () => {
  const { ask, home, folder, port } = await opened(SITE);
  const refusal = await ask('/home/join', { link: `http://127.0.0.1:${port}/#machine=${'A'.repeat(32)}` });
  expect(await refusal.text()).toMatch(/is not an invitation of a community/);
  expect([(await home()).overview!.joined, existsSync(path.join(folder, 'joined.json'))]).toEqual([null, false]);
});

it('cannot join before the setup', async () => {
  const { ask, folder } = await opened();
  expect(await (await ask('/home/join', { kind: 'market', link: 'http://127.0.0.1:1' })).text()).toMatch(/not set up/);
  expect(existsSync(path.join(folder, 'joined.json'))).toBe(false);
});

it('keeps comments that an editor saved as Windows-1252', async () => {
  const { file, save } = await opened(SITE);
  writeFileSync(file, `# Küche\n${SITE}`, 'latin1');
  expect(await save(() => ({ trainW: 250 }))).toBe('saved');
  expect(readFileSync(file, 'utf8')).toBe(`# Küche\n${SITE.replace('300 #', '250 #')}`);
});

it("refuses a broker's address in the page's own terms, without repeating a password", async () => {
  const { save } = await opened(SITE);
  const refusal = await save(() => ({ mqtt: { url: 'mqtt://me:hunter2@127.0.0.1:1', user: '', password: '' } }));
  expect(refusal).toContain('The address of the MQTT broker is not valid.');
  expect(refusal).not.toContain('hunter2');
});

it.each([
  ['Austin TX', 'Austin, TX, US'],
  ['San Jose Costa Rica', 'San José, CR'],
  ['10115 Berlin', 'Berlin, DE'],
  ['Giessen', 'Gießen, DE'],
  ['Aarhus', 'Århus, DK'],
  ['Saint Louis, MO', 'St. Louis, MO, US'],
])('finds the town %s', (typed, label) => {
  expect([suggestTowns(typed, 1)[0]?.label, findTown(typed, 'UTC')?.label]).toEqual([label, label]);
});

it.each(['<LINK>', 'Join us at LINK.', '(LINK)', 'heliotrope join ‘LINK’'])('finds the link in %s', (text) => {
  const link = 'https://127.0.0.1:1/#fingerprint=ab';
  const request = { kind: 'market', link: text.replace('LINK', link), mayInstallPyTorch: false } as const;
  expect(checkedRequest(request).link).toBe(link);
});
