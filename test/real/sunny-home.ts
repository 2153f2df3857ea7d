/**
 * Runs the real Home Assistant as a home at solar noon with two arrays and no battery, until it is interrupted.
 *
 * Usage: node scripts/install/home-assistant.mjs && node test/real/sunny-home.ts FOLDER
 *
 * It runs in a Linux network namespace that has only loopback, where `homeassistant.local` is 127.0.0.1. It writes
 * FOLDER/token.txt and prints the `nsenter` command that enters the namespace. Everything is set up through Home
 * Assistant's own APIs: onboarding, the long-lived token, the Energy settings and the sensor states.
 * Each line on stdin is JSON that changes the home: `{"states": {ID: [STATE, UNIT]}, "sources": [ENERGY_SOURCE]}`.
 * `{"mqtt": true}` starts mosquitto on port 1883 and sets up the MQTT integration. `{"select": [ID, OPTION]}` chooses an
 * option of an entity. The line `states` prints all entities as JSON.
 */
import { execFileSync, spawn } from 'node:child_process';
import { on, once } from 'node:events';
import { mkdirSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { WebSocket } from 'ws';
import { findHomeAssistant } from '../../scripts/install/home-assistant.mjs';
import { findMosquitto } from '../../scripts/install/meter-servers.mjs';
import { listening } from '../services/ports.ts';

export interface Change {
  readonly states?: Readonly<Record<string, readonly [state: string, unit: string]>>;
  readonly sources?: readonly unknown[];
  readonly mqtt?: boolean;
  readonly select?: readonly [entity: string, option: string];
}

const ORIGIN = 'http://homeassistant.local:8123';
const START_TIMEOUT_MS = 600_000;

const SUNNY: Change = {
  states: {
    // This meter counts export as positive, so Home Assistant derives an inverted sensor from it.
    'sensor.feed_in': ['3', 'kW'],
    'sensor.east_power': ['2000', 'W'],
    'sensor.west_power': ['1.5', 'kW'],
    'sensor.imported': ['1200', 'kWh'],
    'sensor.exported': ['3.4', 'MWh'],
    'sensor.east_yield': ['2500', 'kWh'],
    'sensor.west_yield': ['2000', 'kWh'],
  },
  sources: [
    {
      type: 'grid',
      stat_energy_from: 'sensor.imported',
      stat_energy_to: 'sensor.exported',
      power_config: { stat_rate_inverted: 'sensor.feed_in' },
    },
    { type: 'solar', stat_energy_from: 'sensor.east_yield', stat_rate: 'sensor.east_power' },
    { type: 'solar', stat_energy_from: 'sensor.west_yield', stat_rate: 'sensor.west_power' },
  ],
};

async function post(route: string, body: string | URLSearchParams, token = ''): Promise<Record<string, string>> {
  const response = await fetch(`${ORIGIN}${route}`, {
    method: 'POST',
    body,
    headers: token === '' ? {} : { authorization: `Bearer ${token}` },
  });
  if (!response.ok) throw new Error(`${route}: HTTP ${response.status} ${await response.text()}`);
  return (await response.json()) as Record<string, string>;
}

/** One WebSocket command on its own connection. It does not use the client under test. */
async function command(token: string, message: object): Promise<unknown> {
  const socket = new WebSocket(`${ORIGIN}/api/websocket`);
  for await (const [data] of on(socket, 'message', { close: ['close'] })) {
    const { type, success, result } = JSON.parse(String(data));
    if (type === 'auth_required') socket.send(JSON.stringify({ type: 'auth', access_token: token }));
    else if (type === 'auth_ok') socket.send(JSON.stringify({ id: 1, ...message }));
    else {
      socket.close();
      if (success !== true) throw new Error(String(data));
      return result;
    }
  }
  throw new Error('Home Assistant closed the connection.');
}

async function whenItWorks<T>(attempt: () => Promise<T>): Promise<T> {
  for (const deadline = Date.now() + START_TIMEOUT_MS; ; await sleep(1_000))
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
}

async function addMqtt(token: string): Promise<void> {
  // The namespace has only one user, so mosquitto must not switch to its own.
  const config = path.join(folder!, 'mosquitto.conf');
  writeFileSync(config, 'listener 1883 127.0.0.1\nallow_anonymous true\nuser root\n');
  spawn(findMosquitto()!, ['-c', config], { stdio: 'ignore' });
  await listening(1883);
  const flows = '/api/config/config_entries/flow';
  const { flow_id } = await post(flows, JSON.stringify({ handler: 'mqtt' }), token);
  await post(`${flows}/${flow_id}`, JSON.stringify({ next_step_id: 'broker' }), token);
  const broker = { broker: '127.0.0.1', other_settings: { set_client_cert: false, set_ca_cert: 'off' } };
  const result = await post(`${flows}/${flow_id}`, JSON.stringify(broker), token);
  if (result.type !== 'create_entry') throw new Error(`MQTT was not set up: ${JSON.stringify(result.errors)}`);
}

async function apply(token: string, { states = {}, sources, mqtt, select }: Change): Promise<void> {
  if (mqtt === true) await addMqtt(token);
  if (select !== undefined)
    await post(
      '/api/services/select/select_option',
      JSON.stringify({ entity_id: select[0], option: select[1] }),
      token,
    );
  for (const [entity, [state, unit]] of Object.entries(states))
    await post(`/api/states/${entity}`, JSON.stringify({ state, attributes: { unit_of_measurement: unit } }), token);
  if (sources !== undefined) await command(token, { type: 'energy/save_prefs', energy_sources: sources });
}

async function serve(hass: string, folder: string): Promise<void> {
  const config = path.join(folder, 'home-assistant');
  mkdirSync(config, { recursive: true });
  writeFileSync(path.join(config, 'hosts'), '127.0.0.1 localhost homeassistant.local\n');
  execFileSync('mount', ['--bind', path.join(config, 'hosts'), '/etc/hosts']);
  execFileSync('ip', ['link', 'set', 'lo', 'up']);
  const noonLongitude = Math.round(15 * (12 - ((Date.now() / 3_600_000) % 24)));
  writeFileSync(
    path.join(config, 'configuration.yaml'),
    `homeassistant: { latitude: 10, longitude: ${noonLongitude}, time_zone: UTC }\nenergy:\n`,
  );
  const log = openSync(path.join(config, 'output.log'), 'w');
  const server = spawn(hass, ['--config', config, '--skip-pip'], { stdio: ['ignore', log, log] });
  server.once('exit', () => {
    process.stderr.write(`Home Assistant has stopped: see ${config}/output.log\n`);
    process.exit(1);
  });

  const client_id = `${ORIGIN}/`;
  const owner = { client_id, name: 'Owner', username: 'owner', password: 'only-for-this-test', language: 'en' };
  const { auth_code: code } = await whenItWorks(() => post('/api/onboarding/users', JSON.stringify(owner)));
  const session = await post(
    '/auth/token',
    new URLSearchParams({ grant_type: 'authorization_code', code: code!, client_id }),
  );
  const token = String(
    await command(session.access_token!, {
      type: 'auth/long_lived_access_token',
      client_name: 'Heliotrope',
      lifespan: 1,
    }),
  );
  writeFileSync(path.join(folder, 'token.txt'), `${token}\n`);
  await whenItWorks(async () => {
    const { state } = (await command(token, { type: 'get_config' })) as { state: string };
    if (state !== 'RUNNING') throw new Error(`Home Assistant is ${state}.`);
  });
  await apply(token, SUNNY);
  // The process id outside the namespace: /proc is still the parent's.
  const [pid] = readFileSync('/proc/self/stat', 'utf8').split(' ');
  process.stdout.write(`ready: nsenter -t ${pid} -U -n -m --preserve-credentials --wd=${folder}\n`);
  for await (const line of createInterface({ input: process.stdin })) {
    if (line === 'states') {
      process.stdout.write(`${JSON.stringify(await command(token, { type: 'get_states' }))}\n`);
      continue;
    }
    await apply(token, JSON.parse(line));
    process.stdout.write('changed\n');
  }
}

const [folder, stage] = process.argv.slice(2);
const hass = findHomeAssistant();
if (folder === undefined || hass === undefined)
  throw new Error('Usage: node scripts/install/home-assistant.mjs && node test/real/sunny-home.ts FOLDER');
if (stage === 'inside') await serve(hass, folder);
else {
  // With its own PID namespace, Home Assistant ends when `unshare` does.
  const namespaces = ['--map-root-user', '--net', '--mount', '--pid', '--kill-child'];
  const inside = spawn(
    'unshare',
    [...namespaces, process.execPath, import.meta.filename, path.resolve(folder), 'inside'],
    {
      stdio: 'inherit',
    },
  );
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => inside.kill('SIGKILL'));
  [process.exitCode] = await once(inside, 'exit');
}
