/** The OpenADR client against OpenLEADR's 3.1 server. Needs scripts/install/openadr-vtn.mjs. */
import { type ChildProcess, spawn } from 'node:child_process';
import { createHmac, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { findVtn, findVtnPostgres } from '../../scripts/install/openadr-vtn.mjs';
import { openSite } from '../../src/energy/provider/control-loop.ts';
import { gridOperatorSchema } from '../../src/energy/site/grid-operator-schema.ts';
import { parseSite } from '../../src/energy/site/site-file.ts';
import { GridOperator } from '../../src/energy/sources/grid-operator.ts';
import { type PostgresServer, startPostgres } from '../services/postgres.ts';

const HOUR = 3_600_000;
const MACHINE = { idleW: 40, leastW: 150, mostW: 250 };
const SECRET = randomBytes(16).toString('hex');
type Json = Record<string, unknown>;

async function freePort(): Promise<number> {
  const probe = createServer().listen(0, '127.0.0.1');
  await once(probe, 'listening');
  const { port } = probe.address() as AddressInfo;
  await once(probe.close(), 'close');
  return port;
}

/** The server starts without users. As its operator, the test signs a token with the key that it gave the server. */
function operatorToken(key: Buffer): string {
  const scope = 'read_all write_programs write_events write_vens_bl write_users';
  const claims = { sub: 'operator', exp: Math.floor(Date.now() / 1000) + 3_600, scope };
  const signed = [{ alg: 'HS256', typ: 'JWT' }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
    .join('.');
  return `${signed}.${createHmac('sha256', key).update(signed).digest('base64url')}`;
}

describe.skipIf(findVtn() === undefined || findVtnPostgres() === undefined)('openleadr-vtn', () => {
  const key = randomBytes(32);
  let postgres: PostgresServer | undefined;
  let server: ChildProcess | undefined;
  let baseUrl: string;
  let program: { readonly id: string; readonly name: string };
  let said: string[];
  let nowMs: number;

  async function api(method: string, route: string, body?: Json): Promise<string> {
    const response = await fetch(baseUrl + route, {
      method,
      headers: { authorization: `Bearer ${operatorToken(key)}`, 'content-type': 'application/json' },
      body: body === undefined ? null : JSON.stringify(body),
    });
    const text = await response.text();
    if (!response.ok) throw new Error(`${method} ${route}: ${response.status} ${text}`);
    return (JSON.parse(text) as { id: string }).id;
  }

  beforeAll(async () => {
    vi.stubEnv('HELIOTROPE_POSTGRES', findVtnPostgres());
    postgres = await startPostgres();
    const port = await freePort();
    baseUrl = `http://127.0.0.1:${port}`;
    server = spawn(findVtn()!, {
      stdio: ['ignore', 'ignore', 'inherit'],
      env: {
        PORT: String(port),
        DATABASE_URL: postgres!.url,
        OAUTH_BASE64_SECRET: key.toString('base64'),
        OAUTH_TOKEN_URL: `${baseUrl}/auth/token`,
      },
    });
    await vi.waitFor(() => fetch(`${baseUrl}/health`), { timeout: 60_000 });
    const user = await api('POST', '/users', { reference: 'home', scope: ['read_targets', 'read_ven_objects'] });
    await api('POST', `/users/${user}`, { client_id: 'home-7', client_secret: SECRET });
    const ven = { objectType: 'BL_VEN_REQUEST', clientID: 'home-7', venName: 'home-7', targets: ['street-7', 'town'] };
    await api('POST', '/vens', ven);
  });
  afterAll(async () => {
    if (server?.exitCode === null && server.kill('SIGKILL')) await once(server, 'exit');
    await postgres?.stop();
  });
  beforeEach(async () => {
    [said, nowMs] = [[], Math.floor(Date.now() / 1000) * 1000];
    const name = `Flex ${randomBytes(4).toString('hex')}`;
    const payloadDescriptors = [
      { objectType: 'EVENT_PAYLOAD_DESCRIPTOR', payloadType: 'DISPATCH_SETPOINT', units: 'PERCENT' },
    ];
    program = {
      name,
      id: await api('POST', '/programs', { programName: name, targets: ['town'], payloadDescriptors }),
    };
  });

  const interval = (type: string, values: unknown[], intervalPeriod?: Json): Json => ({
    id: 0,
    intervalPeriod,
    payloads: [{ type, values }],
  });
  const at = (hours: number): string => new Date(nowMs + hours * HOUR).toISOString();
  /** An event that stops training for the next hour, with optional overrides. */
  const event = (change: Json = {}): Json => ({
    programID: program.id,
    eventName: 'peak',
    intervalPeriod: { start: at(0), duration: 'PT1H' },
    intervals: [interval('SIMPLE', [2])],
    ...change,
  });
  const publish = (change: Json = {}): Promise<string> => api('POST', '/events', event(change));
  const config = (change: Json = {}): Json => ({
    kind: 'openadr-3',
    baseUrl,
    program: program.name,
    clientId: { text: 'home-7' },
    clientSecret: { text: SECRET },
    ...change,
  });
  async function polled(change: Json = {}): Promise<GridOperator> {
    const operator = new GridOperator(gridOperatorSchema.parse(config(change)), {
      nowMs: () => nowMs,
      random: Math.random,
      env: {},
      say: (sentence) => said.push(sentence),
      // An unoptimized build hashes the secret slowly.
      timeoutMs: 60_000,
    });
    await operator.poll();
    return operator;
  }
  const limits = (operator: GridOperator, hours = 0): number[] =>
    operator
      .signals(nowMs + hours * HOUR, MACHINE)
      .map(({ limitW }) => limitW)
      .sort((a, b) => a - b);

  it.each([[['street-7', 'town']], [undefined]])(
    'with targets %j, targeted and untargeted events are obeyed, and a neighbour’s are not',
    async (targets) => {
      await publish({ targets: ['street-7'] });
      await publish({ intervals: [interval('IMPORT_CAPACITY_LIMIT', [2.5])] });
      await publish({ targets: ['street-8'], intervals: [interval('SIMPLE', [1])] });
      expect([limits(await polled({ targets })), said]).toEqual([[0, 2_500], []]);
    },
  );

  it('a daily stop with a duration of P7D happens seven times', async () => {
    const rest = interval('SIMPLE', [0], { start: '0001-01-01T00:00:00Z', duration: 'PT23H' });
    await publish({ duration: 'P7D', intervals: [interval('SIMPLE', [2]), rest] });
    const operator = await polled();
    const stopped = Array.from({ length: 9 * 24 }, (_, hour) => hour).filter(
      (hour) => limits(operator, hour).length > 0,
    );
    expect([stopped, said]).toEqual([[0, 24, 48, 72, 96, 120, 144], []]);
  });

  it('a "do it now" alert lasts until it is cancelled by an update, and a deleted event ends', async () => {
    const start = '0001-01-01T00:00:00Z';
    const intervals = [interval('ALERT_GRID_EMERGENCY', ['save power'])];
    const alert = await publish({ intervalPeriod: { start, duration: 'P9999Y' }, intervals });
    const dimming = await publish({ intervals: [interval('SIMPLE', [1])] });
    nowMs = Date.now();
    const operator = await polled();
    const next = async (): Promise<number[]> => {
      nowMs += 20_000;
      await operator.poll();
      return limits(operator);
    };
    expect(limits(operator)).toEqual([0, 150]);
    await api('PUT', `/events/${alert}`, event({ intervalPeriod: { start, duration: 'PT0S' }, intervals }));
    expect(await next()).toEqual([150]);
    await api('DELETE', `/events/${dimming}`);
    expect([await next(), said]).toEqual([[], []]);
  });

  it("applies priorities and the program's units, and reports an unknown payload type", async () => {
    await publish({ priority: 5, intervals: [interval('DISPATCH_SETPOINT', [0.0])] });
    await publish({ priority: 1, intervals: [interval('DISPATCH_SETPOINT', [80.5])] });
    await publish({ intervals: [interval('PRIVATE_SHED', [1])] });
    expect(limits(await polled())).toEqual([expect.closeTo(0.805 * 250)]);
    expect(said).toEqual([expect.stringContaining('the payload type PRIVATE_SHED')]);
  });

  it('a stop on the second page is obeyed', async () => {
    await publish();
    for (let i = 0; i < 60; i++) await publish({ priority: 0, intervals: [interval('PRICE', [0.25])] });
    expect([limits(await polled()), said]).toEqual([[0], []]);
  });

  it('a wrong secret is explained', async () => {
    await polled({ clientSecret: { text: 'mistyped' } });
    expect(said).toEqual([expect.stringMatching(/refused \(40[01]\).*Check `clientId`, `clientSecret`/)]);
  });

  it('a site stops training for an unannounced event', async () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'openadr-site-'));
    const text = JSON.stringify({
      location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: 'Europe/Berlin' },
      machine: { idleW: 40, trainW: 200 },
      policy: { mode: 'always' },
      gridOperator: config({ targets: ['street-7', 'town'], pollS: 5 }),
    });
    const site = await openSite({ site: parseSite(text, 'site.yaml'), folder, say: (each) => said.push(each) });
    try {
      await expect.poll(() => site.governor.decision.powerW, { timeout: 60_000 }).toBe(200);
      await publish({ targets: ['street-7'] });
      await expect.poll(() => site.governor.decision.standing.reason, { timeout: 90_000 }).toBe('grid-signal');
      expect(site.governor.decision.powerW).toBe(0);
    } finally {
      await site.close();
      rmSync(folder, { recursive: true });
    }
  });
});
