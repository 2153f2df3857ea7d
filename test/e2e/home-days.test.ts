import { fork } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import type { Status } from '../../src/cli/common/host-client.ts';
import { askCoordinator } from '../../src/cli/common/host-client.ts';
import type { Decision } from '../../src/energy/policy/index.ts';
import { readSiteFile } from '../../src/energy/provider/site-file.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { firstVariants } from '../soak.ts';
import { type Running, run, scratch, start, tinyRun } from './command.ts';
import { flowsOf, HOMES } from './simulated-homes.ts';

/**
 * One simulated day for each kind of home: `provide` sets it up, `join` trains a real run, and the devices answer over
 * HTTP. The test advances the site's clock, and waits for the host whenever training should start or stop.
 */

slowDownSteps();

const MIDNIGHT_MS = Date.UTC(2026, 2, 20);
const STEP_MINUTES = 5;
/** The policy waits a minute before it starts and tolerates 15 Wh of import before it stops. It is never early. */
const MAX_DELAY_MINUTES = 15;
const IDLE_W = 40;
const LONG_POLL = { timeout: 120_000, interval: 50 };

const hostFolder = scratch();
let host: Running;
let link: string;

beforeAll(async () => {
  const file = tinyRun(hostFolder, 'days', { islands: 1, outer: { innerSteps: 100, quorum: 1 }, stop: { steps: 1e7 } });
  host = start(['serve', file, '--port', '0'], hostFolder);
  const pattern = /heliotrope join '(http[^']+)'/;
  await host.said(pattern);
  link = pattern.exec(host.stderr())![1]!;
});
afterAll(async () => {
  host.child.kill('SIGKILL');
  await host.done;
});

async function device(reply: () => unknown): Promise<string> {
  const server = createServer((request, response) => {
    const body = reply();
    if (body === undefined) request.socket.destroy();
    else response.setHeader('content-type', 'application/json').end(JSON.stringify(body));
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

// The rules for batteries, cars and silent inverters have tests in test/energy/policy and test/energy/provider.
for (const home of firstVariants(1, HOMES))
  it(`a home ${home.title}`, async () => {
    const folder = scratch();
    let storedWh = (home.batteryWh ?? 0) / 2;
    let flows = flowsOf(home, 11, IDLE_W, storedWh);
    const hosts = await Promise.all(home.devices.map((reply) => device(() => reply(flows))));
    const place = ['--lat', '0', '--lon', '0', '--time-zone', 'UTC'];
    expect(await run(['provide', '--name', home.name, ...place, ...home.options(hosts)], folder)).toMatchObject({
      status: 0,
    });
    const siteFile = path.join(folder, 'home/site/site.yaml');
    expect(readSiteFile(siteFile).policy.mode).toBe(home.mode);

    flows = flowsOf(home, 0, IDLE_W, storedWh);
    const island = fork(
      path.join(import.meta.dirname, 'clocked-island.ts'),
      ['join', link, '--site', siteFile, '--threads', '1'],
      {
        cwd: folder,
        env: { ...process.env, HELIOTROPE_HOME: path.join(folder, 'home'), SITE_CLOCK_MS: String(MIDNIGHT_MS) },
        execArgv: [],
        stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
      },
    );
    onTestFinished(() => void island.kill('SIGKILL'));
    const ended = text(island.stderr!);
    const reply = async (): Promise<unknown> =>
      (await Promise.race([once(island, 'message'), ended.then((log) => Promise.reject(new Error(log)))]))[0];
    await reply();

    const atHost = async () => {
      const { islands } = await askCoordinator<Status>(path.join(hostFolder, 'runs/days'), 'GET', '/v1/status');
      return islands.find((each) => each.island === home.name);
    };
    const tokens = async (): Promise<number> => (await atHost())?.tokens ?? 0;
    const switchMinutes: number[] = [];
    const reasons: Record<number, string> = {};
    let tokensAtRest = 0;
    let powerW = 0;
    for (let minute = STEP_MINUTES; minute <= 24 * 60; minute += STEP_MINUTES) {
      const hour = minute / 60;
      storedWh = Math.min(home.batteryWh ?? 0, Math.max(0, storedWh - (flows.batteryW * STEP_MINUTES) / 60));
      flows = flowsOf(home, hour, powerW || IDLE_W, storedWh);
      island.send(MIDNIGHT_MS + 60_000 * minute);
      const decision = (await reply()) as Decision;
      const hasSwitched = decision.powerW > 0 !== powerW > 0;
      ({ powerW } = decision);
      if (Object.hasOwn(home.reasons, hour)) {
        reasons[hour] = decision.standing.reason;
        expect(await tokens(), `tokens trained by ${hour} h while it should rest`).toBe(tokensAtRest);
      }
      if (!hasSwitched) continue;
      switchMinutes.push(minute);
      if (powerW > 0) await expect.poll(tokens, LONG_POLL).toBeGreaterThan(tokensAtRest);
      else {
        await expect.poll(atHost, LONG_POLL).toMatchObject({ status: 'away' });
        tokensAtRest = await tokens();
      }
    }

    const expected = home.trainingHours.flat().map((hour) => Math.round(60 * hour));
    const isOnTime = (minute: number, i: number) =>
      minute >= expected[i]! && minute <= expected[i]! + MAX_DELAY_MINUTES;
    expect(switchMinutes.map((minute, i) => (isOnTime(minute, i) ? expected[i] : minute))).toEqual(expected);
    expect(reasons).toEqual(home.reasons);
    expect(await tokens()).toBe(tokensAtRest);

    island.kill('SIGINT');
    await ended;
    expect(JSON.parse((await run(['status', '--json'], folder)).stdout)).toMatchObject({ hasEnded: true });
  });
