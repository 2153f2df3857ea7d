import { existsSync, mkdtempSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { generate } from 'selfsigned';
import { describe, expect, it, onTestFinished } from 'vitest';
import { metersFrom } from '../../../src/cli/provide/meter-options.ts';
import { openNamedMeter, type Settings } from '../../../src/energy/meters/index.ts';
import type { MeterEntry } from '../../../src/energy/meters/setting-files.ts';
import { readSecretFile } from '../../../src/energy/meters/setting-files.ts';
import { webSocketUrls } from '../../../src/energy/meters/transport/home-assistant-address.ts';
import { readSiteFile } from '../../../src/energy/provider/site-file.ts';
import { run } from '../../e2e/command.ts';
import { type FakeOptions, homeAssistant } from '../../services/home-assistant.ts';

/** `provide --home-assistant` against a mock. test/real/home-assistant.test.ts runs the real program. */

const TOKEN = 'long-lived';
const STATES = {
  'sensor.grid': ['-3', 'kW'],
  'sensor.east': ['unavailable'],
  'sensor.west': ['3500', 'W'],
  'sensor.yield': ['3.6', 'MJ'],
} as const;
const PREFERENCES = {
  energy_sources: [
    { type: 'grid', stat_rate: 'sensor.grid' },
    { type: 'solar', stat_rate: 'sensor.east' },
    { type: 'solar', stat_rate: 'sensor.west', stat_energy_from: 'sensor.yield' },
  ],
};
const READINGS = { 'grid-power': -3_000, 'pv-power': 3_500, 'pv-energy': expect.closeTo(1_000) };

const certificate = await generate([{ name: 'commonName', value: '127.0.0.1' }], {
  keyType: 'ec',
  algorithm: 'sha256',
  extensions: [{ name: 'subjectAltName', altNames: [{ type: 7, ip: '127.0.0.1' }] }],
});
const tls = { key: certificate.private, cert: certificate.cert };

function folderWith(files: Readonly<Record<string, string | Buffer>>): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-provide-'));
  for (const [name, content] of Object.entries(files)) writeFileSync(path.join(folder, name), content);
  return folder;
}
const tokenFile = path.join(folderWith({ 'token.txt': `${TOKEN}\n` }), 'token.txt');

async function serve(options?: FakeOptions) {
  const server = await homeAssistant(TOKEN, STATES, PREFERENCES, options);
  onTestFinished(() => server.stop());
  return server;
}

async function read({ template, ...settings }: MeterEntry): Promise<Record<string, unknown>> {
  const meter = await openNamedMeter(template, settings as Settings);
  const outcomes = await meter.read().finally(() => meter.close());
  return Object.fromEntries(outcomes.map((each) => [each.quantity, each.ok ? each.reading.value : each.problem.what]));
}

describe('the address', () => {
  it.each([
    ['http://ha.local:8123', ['ws://ha.local:8123']],
    ['http://ha.local:80', ['ws://ha.local']],
    ['http://ha.local/', ['ws://ha.local']],
    ['https://ha.example', ['wss://ha.example']],
    ['https://[::1]:8123', ['wss://[::1]:8123']],
    ['https://ha.example/ha/', ['wss://ha.example/ha', 'wss://ha.example']],
    ['192.168.1.5:8123', ['wss://192.168.1.5:8123', 'ws://192.168.1.5:8123']],
    ['ha.local', ['wss://ha.local', 'wss://ha.local:8123', 'ws://ha.local:8123', 'ws://ha.local']],
    // A public address (RFC 5737) without a scheme is never tried unencrypted.
    ['203.0.113.7', ['wss://203.0.113.7', 'wss://203.0.113.7:8123']],
  ])('%s is reached at %j', async (address, expected) => {
    const { scheme, host, port, path: prefix = '' } = metersFrom({ homeAssistant: address, tokenFile })[0]!;
    const urls = await webSocketUrls('Home Assistant', `${scheme}://${host}:${port}${prefix}`);
    expect(urls.map(String)).toEqual(expected.map((base) => `${base}/api/websocket`));
  });

  it.each([
    ['a reverse proxy', '/ha', '/ha'],
    ['a page copied from the browser', '', '/lovelace/0'],
  ])('may have the path of %s', async (_, prefix, given) => {
    const { port } = await serve({ prefix });
    const [meter] = metersFrom({ homeAssistant: `http://127.0.0.1:${port}${given}`, tokenFile });
    expect(await read(meter!)).toEqual(READINGS);
  });

  it('with https never sends the token to a server without TLS', async () => {
    const { port, tokens } = await serve();
    const [meter] = metersFrom({ homeAssistant: `https://127.0.0.1:${port}`, tokenFile });
    expect([(await read(meter!))['grid-power'], tokens]).toEqual([expect.stringContaining('cannot be reached'), []]);
  });

  it.each(['ftp://ha.local', 'http://', 'http://me:secret@ha.local'])('%s is refused', (address) =>
    expect(() => metersFrom({ homeAssistant: address, tokenFile })).toThrow(
      /not an HTTP address|user name or password/,
    ),
  );
});

describe('a meter entry from an older `provide`, which stored no scheme', () => {
  const entry = (port: number) => ({ template: 'home-assistant', host: '127.0.0.1', port, token: `@${tokenFile}` });

  it('logs in over HTTP on the local network', async () => {
    expect(await read(entry((await serve()).port))).toEqual(READINGS);
  });

  it('uses TLS where the server does, and stops at an untrusted certificate', async () => {
    const { port, tokens } = await serve({ tls });
    expect([(await read(entry(port)))['grid-power'], tokens]).toEqual([expect.stringContaining('untrusted TLS'), []]);
    expect(await read({ ...entry(port), selfSigned: true })).toEqual(READINGS);
  });
});

describe('secrets', () => {
  it.each([
    ['UTF-8 with a byte order mark', `\ufeff${TOKEN}\r\n`],
    ['UTF-16', Buffer.from(`\ufeff${TOKEN}\r\n`, 'utf16le')],
  ])('are read from a file in %s', (_, token) =>
    expect(readSecretFile(path.join(folderWith({ token }), 'token'), 'the token')).toBe(TOKEN),
  );

  it.each([
    [{}, /cannot be read \(ENOENT\)/],
    [{ token: '\n' }, /is empty/],
    [{ token: 'name\nsecret' }, /more than one line/],
  ])('are rejected for the files %j', (files, message) =>
    expect(() => readSecretFile(path.join(folderWith(files), 'token'), 'the token')).toThrow(message),
  );

  it('in files are found next to the site file, and a password may begin with @', () => {
    const folder = folderWith({
      key: TOKEN,
      'mine.yaml': '',
      'site.yaml': `location: { latitudeDeg: 48, longitudeDeg: 8 }
meters: [{ template: mine.yaml, token: "@key", password: "@home99" }]`,
    });
    expect(readSiteFile(path.join(folder, 'site.yaml')).meters).toEqual([
      { template: path.join(folder, 'mine.yaml'), token: `@${path.join(folder, 'key')}`, password: '@home99' },
    ]);
  });

  it('keep their digits in --meter', () => {
    expect(metersFrom({ meter: ['nut,port=3493,password=007,user=1.50'] })).toEqual([
      { template: 'nut', port: 3493, password: '007', user: '1.50' },
    ]);
  });
});

it('the guide’s command sets a home up over TLS without another option', async () => {
  const config = { latitude: 48.13743, longitude: 11.57549, time_zone: 'Europe/Berlin' };
  const { port } = await serve({ tls, config });
  const folder = folderWith({ 'token.txt': 'expired\n', 'ca.pem': tls.cert });
  const file = path.join(folder, 'home/site/site.yaml');
  const provide = () =>
    run(['provide', '--home-assistant', `https://127.0.0.1:${port}`, '--token-file', 'token.txt'], folder, {
      NODE_EXTRA_CA_CERTS: path.join(folder, 'ca.pem'),
      TZ: 'UTC',
    });

  expect(await provide()).toMatchObject({ status: 4, stderr: expect.stringContaining('Invalid access token') });
  expect(existsSync(file)).toBe(false);

  writeFileSync(path.join(folder, 'token.txt'), `${TOKEN}\n`);
  const { status, stdout } = await provide();
  expect([status, stdout]).toEqual([0, expect.stringContaining('The home exports 3000 W now.')]);
  expect(stdout).not.toContain('would not have trained');
  expect(readSiteFile(file)).toMatchObject({
    location: { latitudeDeg: 48.14, longitudeDeg: 11.58, timeZone: 'Europe/Berlin' },
    policy: { mode: 'sun' },
  });
  expect([readFileSync(file, 'utf8').includes(TOKEN), statSync(file).mode & 0o777]).toEqual([false, 0o600]);
  expect(await run(['status'], folder)).toMatchObject({
    status: 0,
    stdout: expect.stringMatching(/^home: set up, not started · mode sun\n.*heliotrope join LINK --site/s),
  });
});
