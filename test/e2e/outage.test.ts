import { readFileSync, writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import path from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { httpDevice } from '../services/http-device.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { IS_SOAK } from '../soak.ts';
import { run, scratch, startWarm, tinyRun, type WarmCommand } from './command.ts';

/** Outages at a home: the grid fails and recovers; the primary uplink fails over to the secondary. */

slowDownSteps();

interface Island {
  readonly island: string;
  readonly status: string;
  readonly tokens: number;
  readonly asleepSinceS: number | null;
  readonly standing: { readonly reason: string; readonly next: { readonly what: string } | null };
}
interface Status {
  readonly mergedTokens: number;
  readonly islands: readonly Island[];
}

const ends: (() => unknown)[] = [];
afterEach(async () => {
  for (const end of ends.splice(0).reverse()) await end();
});

async function served(
  folder: string,
  name: string,
): Promise<{ serving: WarmCommand; link: string; status: () => Promise<Status> }> {
  const serving = startWarm(
    ['serve', tinyRun(folder, name, { islands: 1, stop: { steps: 100_000 } }), '--port', '0'],
    folder,
  );
  ends.push(() => serving.child.kill('SIGKILL'));
  const link = /heliotrope join '(https?:[^']+)'/;
  await serving.said(link);
  return {
    serving,
    link: link.exec(serving.stderr())![1]!,
    status: async () => JSON.parse((await run(['status', name, '--json'], folder)).stdout) as Status,
  };
}

const soon = { interval: 300 };

describe('a grid outage', () => {
  it('reserves the battery for the home: the island uploads its work, pauses, and resumes once grid and battery recover', async () => {
    const folder = scratch();
    const home = { gridW: 0, batteryW: 700, percent: 80, mains: 'on' };
    const device = await httpDevice(() => ({ body: home }));
    ends.push(() => device.stop());
    writeFileSync(
      path.join(folder, 'inverter.yaml'),
      `name: Inverter
about: an inverter with a battery
source: http
url: "http://${device.host}"
values:
  - { quantity: grid-power, unit: W, from: { get: /, path: gridW } }
  - { quantity: battery-power, unit: W, from: { get: /, path: batteryW } }
  - { quantity: battery-charge, unit: "%", from: { get: /, path: percent } }
  - { quantity: mains, unit: on/off, from: { get: /, path: mains, is: "on", isNot: "off" } }
`,
    );
    const site = path.join(folder, 'site.yaml');
    writeFileSync(
      site,
      `location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }
battery: { capacityWh: 10000, chargeW: 5000, dischargeW: 5000, reservePercent: 20, outageHours: 10 }
meters: [{ template: ${JSON.stringify(path.join(folder, 'inverter.yaml'))} }]
policy: { mode: sun-and-battery, startDelayS: 0, minOffMinutes: 0 }
`,
    );
    const { serving, link, status } = await served(folder, 'outage');
    const attic = async (): Promise<Island> => (await status()).islands[0]!;
    const island = startWarm(
      ['join', link, '--name', 'attic', '--threads', '1', '--site', site, '--state', path.join(folder, 'attic')],
      folder,
    );
    ends.push(() => island.child.kill('SIGKILL'));
    // The island trains on battery power down to the reserve for a 10 h outage.
    await island.said(/training: Using the battery at 80 %; training stops at 42 %\./);
    await expect.poll(async () => (await attic()).tokens, soon).toBeGreaterThan(0);

    Object.assign(home, { mains: 'off', batteryW: 900, percent: 79 });
    await island.said('not training: The grid is down: the battery (79 %) is reserved for the home, about 19 h.');
    await expect.poll(async () => (await attic()).status, soon).toBe('away');
    const dark = await attic();
    expect(dark.standing.reason).toBe('grid-outage');
    expect((await run(['status', 'outage'], folder)).stdout).toContain(
      'grid outage: The grid is down: the battery (79 %)',
    );
    const shown = JSON.parse(readFileSync(path.join(folder, 'home/site/standing.json'), 'utf8')) as {
      standing: unknown;
    };
    expect(shown.standing).toMatchObject({ state: 'away', reason: 'grid-outage' });
    // All trained tokens are merged exactly once.
    await expect.poll(async () => (await status()).mergedTokens, soon).toBe(dark.tokens);

    // The grid is back, but the battery is below the reserve for the next outage.
    Object.assign(home, { mains: 'on', batteryW: 0, percent: 40 });
    await island.said(/not training: .* battery at 40 % of 60 %/);
    // The island sleeps disconnected. The coordinator keeps its last status and does not mark it as gone.
    await expect.poll(async () => (await attic()).asleepSinceS, soon).toBeGreaterThan(Date.now() / 1000 - 300);
    expect(await attic()).toMatchObject({ status: 'away', tokens: dark.tokens });
    expect((await run(['status', 'outage'], folder)).stdout).toMatch(
      /grid outage: .* \(reported .* ago; the island is asleep\)/,
    );

    Object.assign(home, { batteryW: 700, percent: 70 });
    await expect.poll(async () => (await attic()).status, soon).toBe('training');
    await expect.poll(async () => (await attic()).tokens, soon).toBeGreaterThan(dark.tokens);
    await island.said('training: Using the battery at 70 %');
    expect(serving.stderr()).not.toContain('attic is gone');
    for (const each of [island, serving]) each.child.kill('SIGINT');
    await Promise.all([island.done, serving.done]);
  });
});

describe('an uplink failure', () => {
  it.runIf(IS_SOAK)(
    '[soak] is detected by the coordinator and fails over to the second uplink, with no token lost or counted twice',
    async () => {
      const folder = scratch();
      const { serving, link, status } = await served(folder, 'uplinks');
      const port = Number(new URL(link).port);
      // A TCP proxy in front of the host distinguishes the uplinks by source address.
      const open = new Map<Socket, string>();
      const down = new Set<string>();
      const router = createServer((socket) => {
        const from = socket.remoteAddress!.replace(/^::ffff:/, '');
        if (down.has(from)) return void socket.destroy();
        const server = connect(port, '127.0.0.1');
        open.set(socket, from);
        socket.on('error', () => {}).on('close', () => server.destroy());
        server.on('error', () => {}).on('close', () => socket.destroy());
        socket.pipe(server).pipe(socket);
      });
      await new Promise<void>((resolve) => router.listen(0, '0.0.0.0', resolve));
      ends.push(() => {
        router.close();
        for (const socket of open.keys()) socket.destroy();
      });
      const cut = (from: string): void => {
        down.add(from);
        for (const [socket, address] of open) if (address === from) socket.destroy();
      };
      const address = `127.0.0.1:${(router.address() as AddressInfo).port}`;
      const site = path.join(folder, 'site.yaml');
      writeFileSync(site, 'location: { latitudeDeg: 48, longitudeDeg: 7.85 }\npolicy: { mode: always }\n');
      const through = link.replace(new URL(link).host, address);
      const uplinks = ['--bind-address', '127.0.0.2', '--bind-address', '127.0.0.3'];
      const island = startWarm(
        [
          'join',
          through,
          '--name',
          'attic',
          '--threads',
          '1',
          '--site',
          site,
          '--state',
          path.join(folder, 'attic'),
          ...uplinks,
        ],
        folder,
      );
      ends.push(() => island.child.kill('SIGKILL'));
      const attic = async (): Promise<Island> => (await status()).islands[0]!;
      await serving.said('attic is ready');
      await expect.poll(async () => (await attic()).tokens, soon).toBeGreaterThan(0);
      // Data downloads use separate connections over the same uplink.
      expect([...new Set(open.values())]).toEqual(['127.0.0.2']);

      cut('127.0.0.2');
      await serving.said(/attic is gone/);
      const before = (await attic()).tokens;
      await island.said(`connected via ${address} from 127.0.0.3`);
      await expect.poll(async () => (await attic()).tokens, soon).toBeGreaterThan(before);
      expect((await attic()).status).toBe('training');

      // Both uplinks are down. The island keeps retrying, and the coordinator keeps its slot.
      cut('127.0.0.3');
      await expect.poll(async () => (await attic()).status, soon).toBe('gone');
      expect((await attic()).standing.reason).toBe('connection-lost');
      down.clear();
      const lost = (await attic()).tokens;
      await expect.poll(async () => (await attic()).tokens, soon).toBeGreaterThan(lost);
      // After the owner pauses the island, every token that it trained is merged exactly once.
      await run(['pause'], folder);
      await expect.poll(async () => (await attic()).status, soon).toBe('away');
      await expect.poll(async () => (await status()).mergedTokens - (await attic()).tokens, soon).toBe(0);
      for (const each of [island, serving]) each.child.kill('SIGINT');
      await Promise.all([island.done, serving.done]);
    },
  );
});
