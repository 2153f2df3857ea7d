import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { VERSION } from '../../scripts/install/home-assistant.mjs';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { MAIN, NOVEL, ROOT, scratch, tinyRun } from '../e2e/command.ts';
import type { Change } from './sunny-home.ts';

/**
 * The homeowner's path against the real Home Assistant, which `node scripts/install/home-assistant.mjs` installs. Linux only:
 * every process runs in a network namespace with nothing but loopback (see sunny-home.ts).
 * HELIOTROPE_TEST_BIN names an installed `heliotrope` executable to test instead of this checkout.
 */

const installed = process.env.HELIOTROPE_TEST_BIN;
const HELIOTROPE = installed === undefined ? [process.execPath, MAIN] : [path.resolve(installed)];
const LONG_POLL = { timeout: 300_000, interval: 500 };

const folder = scratch();
const children: ChildProcessWithoutNullStreams[] = [];
let home: ChildProcessWithoutNullStreams;
let homeLines: AsyncIterator<string>;
/** The command that enters Home Assistant's namespace. */
let enter: readonly string[];

function heliotrope(args: readonly string[], state = 'state') {
  const child = spawn(enter[0]!, [...enter.slice(1), ...HELIOTROPE, ...args], {
    env: { ...process.env, NO_COLOR: '1', TZ: 'UTC', HELIOTROPE_HOME: path.join(folder, state) },
  });
  children.push(child);
  const output = { stdout: '', stderr: '' };
  for (const stream of ['stdout', 'stderr'] as const)
    child[stream].on('data', (data) => {
      output[stream] += data;
    });
  return { child, output, done: once(child, 'close').then(([status]) => ({ status, ...output })) };
}

async function change(what: Change): Promise<void> {
  home.stdin.write(`${JSON.stringify(what)}\n`);
  expect((await homeLines.next()).value).toBe('changed');
}

/** The entities that Home Assistant has for the island, by id. */
async function entities(): Promise<Record<string, { state: string; attributes: Record<string, unknown> }>> {
  home.stdin.write('states\n');
  const all: { entity_id: string }[] = JSON.parse((await homeLines.next()).value);
  return Object.fromEntries(
    all.filter((each) => each.entity_id.includes('heliotrope')).map((each) => [each.entity_id, each as never]),
  );
}

async function readings(): Promise<Record<string, unknown>> {
  const { stdout } = await heliotrope(['meters', 'check', 'home-assistant', '--set', 'token=@token.txt', '--json'])
    .done;
  const values: { quantity: string; value?: number }[] = JSON.parse(stdout).values;
  return Object.fromEntries(values.map(({ quantity, value }) => [quantity, value ?? 'unknown']));
}

describe.runIf(process.platform === 'linux')(`Home Assistant ${VERSION}`, { timeout: 900_000 }, () => {
  beforeAll(async () => {
    home = spawn(process.execPath, [path.join(import.meta.dirname, 'sunny-home.ts'), folder]);
    children.push(home);
    home.stderr.pipe(process.stderr);
    homeLines = createInterface({ input: home.stdout })[Symbol.asyncIterator]();
    const { value } = await homeLines.next();
    expect(value, 'Is it installed? node scripts/install/home-assistant.mjs').toMatch(/^ready: /);
    enter = value.slice('ready: '.length).split(' ');
  }, 900_000);
  afterAll(() => {
    for (const child of children) child.kill();
  });

  it("reports a sunny home without a battery, connects with the guide's command, and completes a run", async () => {
    const guide = readFileSync(path.join(ROOT, 'docs/guides/provider.md'), 'utf8');
    const [, command] = /^ *heliotrope (provide --home-assistant .*)$/m.exec(guide)!;
    const provided = await heliotrope(command!.split(' ')).done;
    expect(provided).toMatchObject({
      status: 0,
      stderr: expect.stringMatching(/grid-power -3000 W.*pv-power 3500 W.*readings are consistent/s),
    });
    const [, siteFile] = /heliotrope join LINK --site (.*)/.exec(provided.stdout)!;
    expect((await heliotrope(['status']).done).stdout).toContain('set up, not started · mode sun\n');

    const runFile = tinyRun(folder, 'sunny', { data: NOVEL, islands: 1, stop: { steps: 60 } });
    const host = heliotrope(['serve', runFile], 'host-state');
    const link = /heliotrope join '(http[^']+)'/;
    await expect.poll(() => host.output.stderr, LONG_POLL).toMatch(link);
    const island = heliotrope(['join', link.exec(host.output.stderr)![1]!, '--site', siteFile!, '--threads', '1']);
    expect(await island.done).toMatchObject({
      status: 0,
      stderr: expect.stringMatching(/training: Using \d+ W of the 3\d{3} W of solar surplus.*trained 60 steps/s),
    });
    expect((await host.done).status).toBe(0);
    const summary = JSON.parse(readFileSync(path.join(folder, 'runs/sunny/summary.json'), 'utf8')) as Summary;
    expect(summary.status).toBe('finished');
    expect(summary.validationLoss.after).toBeLessThan(summary.validationLoss.before! - 1);
    expect(existsSync(path.join(folder, 'runs/sunny/model.safetensors'))).toBe(true);
    expect((await heliotrope(['status']).done).stdout).toContain('home: not running');
  });

  it('refuses a wrong token, and `provide` writes nothing', async () => {
    writeFileSync(path.join(folder, 'wrong.txt'), 'wrong\n');
    const args = ['provide', '--home-assistant', 'homeassistant.local', '--token-file', 'wrong.txt'];
    expect(await heliotrope(args, 'refused').done).toMatchObject({
      status: 4,
      stderr: expect.stringContaining('Invalid access token'),
    });
    expect(existsSync(path.join(folder, 'refused'))).toBe(false);
  });

  it('is found from the address of one of its pages', async () => {
    const args = ['provide', '--home-assistant', 'http://homeassistant.local:8123/energy', '--token-file', 'token.txt'];
    expect((await heliotrope(args, 'pasted').done).stdout).toContain('exports 3000 W');
  });

  it('reads entities that the owner names', async () => {
    const settings = 'token=@token.txt,grid=sensor.feed_in,sign.grid-power=-1,pv=sensor.west_power';
    const args = ['provide', '--town', 'Berlin', '--meter', `home-assistant-entities,${settings}`];
    expect((await heliotrope(args, 'entities').done).stderr).toMatch(/grid-power -3000 W.*pv-power 1500 W/s);
  });

  it('works with a site file from an older `provide`, which stored no scheme', async () => {
    const meter = {
      template: 'home-assistant',
      host: 'homeassistant.local',
      port: 8123,
      token: `@${folder}/token.txt`,
    };
    const site = { location: { latitudeDeg: 10, longitudeDeg: 0 }, meters: [meter] };
    writeFileSync(path.join(folder, 'pasted/site/site.yaml'), JSON.stringify(site));
    expect((await heliotrope(['provide'], 'pasted').done).stdout).toContain('exports 3000 W');
  });

  it('discovers the island through MQTT, with and without a run, and sets its mode', async () => {
    await change({ mqtt: true });
    const siteFile = path.join(folder, 'mqtt/site/site.yaml');
    mkdirSync(path.dirname(siteFile), { recursive: true });
    const site = `name: attic
location: { latitudeDeg: 10, longitudeDeg: 0 }
machine: { trainW: 3000 }
mqtt: { url: 'mqtt://homeassistant.local' }
policy:
  mode: off # until Home Assistant says otherwise
`;
    writeFileSync(siteFile, site);
    const page = heliotrope(['provide', '--page'], 'mqtt');
    await expect.poll(entities, LONG_POLL).toMatchObject({
      'sensor.heliotrope_attic_power': { state: '0', attributes: { device_class: 'power', unit_of_measurement: 'W' } },
      'sensor.heliotrope_attic_energy_today': {
        state: '0',
        attributes: { device_class: 'energy', state_class: 'total_increasing', unit_of_measurement: 'kWh' },
      },
      'sensor.heliotrope_attic_status': { state: 'off', attributes: { reason: expect.stringContaining('"off"') } },
      'select.heliotrope_attic_mode': { state: 'off', attributes: { options: ['off', 'always'] } },
    });
    const stateOf = (id: string) => async () => (await entities())[id]?.state;
    const status = stateOf('sensor.heliotrope_attic_status');
    await change({ select: ['select.heliotrope_attic_mode', 'always'] });
    await expect.poll(status, LONG_POLL).toBe('idle');
    expect(readFileSync(siteFile, 'utf8')).toBe(site.replace('mode: off', 'mode: always'));

    // An island that the page did not start takes over, and goes on after the page has ended.
    const host = heliotrope(['serve', tinyRun(folder, 'mqtt', { islands: 1, stop: { steps: 1e6 } })], 'host-state');
    const link = /heliotrope join '(http[^']+)'/;
    await expect.poll(() => host.output.stderr, LONG_POLL).toMatch(link);
    const island = heliotrope(
      ['join', link.exec(host.output.stderr)![1]!, '--site', siteFile, '--threads', '1'],
      'mqtt',
    );
    await expect.poll(status, LONG_POLL).toBe('training');
    page.child.kill();
    await page.done;
    await expect.poll(stateOf('sensor.heliotrope_attic_power'), LONG_POLL).toBe('3000');
    await expect.poll(stateOf('sensor.heliotrope_attic_energy_today'), LONG_POLL).toMatch(/^0\.\d*[1-9]/);
    await change({ select: ['select.heliotrope_attic_mode', 'off'] });
    await expect.poll(status, LONG_POLL).toBe('off');
    island.child.kill('SIGKILL');
    await expect.poll(status, LONG_POLL).toBe('unavailable');
    expect(Object.keys(await entities())).toHaveLength(4);
    host.child.kill();
  });

  it('reports an unavailable array, an unknown grid power and two batteries', async () => {
    await change({ states: { 'sensor.east_power': ['unavailable', 'W'], 'sensor.feed_in': ['unknown', 'kW'] } });
    expect(await readings()).toEqual({
      'pv-power': 1_500,
      'pv-energy': 4_500_000,
      'grid-power': 'unknown',
      'import-energy': 1_200_000,
      'export-energy': 3_400_000,
    });

    const battery = (name: string) => ({
      type: 'battery',
      stat_energy_from: `sensor.${name}_discharged`,
      stat_energy_to: `sensor.${name}_charged`,
      stat_soc: `sensor.${name}_soc`,
    });
    await change({
      states: {
        'sensor.large_in': ['1.2', 'kW'],
        'sensor.large_out': ['0', 'W'],
        'sensor.large_soc': ['80', '%'],
        'sensor.small_power': ['200', 'W'],
        'sensor.small_soc': ['40', '%'],
        'sensor.panel': ['500', 'W'],
      },
      sources: [
        {
          ...battery('large'),
          capacity: 15,
          power_config: { stat_rate_from: 'sensor.large_out', stat_rate_to: 'sensor.large_in' },
        },
        { ...battery('small'), capacity: 5, stat_rate: 'sensor.small_power' },
        { type: 'home', stat_energy_to: 'sensor.used', stat_rate: 'sensor.panel' },
      ],
    });
    // 1,200 W go into one battery and 200 W come out of the other; 14 of 20 kWh are stored.
    await expect
      .poll(readings, LONG_POLL)
      .toEqual({ 'battery-power': -1_000, 'battery-charge': 70, 'load-power': 500 });
  });
});
