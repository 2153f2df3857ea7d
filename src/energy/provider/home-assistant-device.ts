/**
 * Publishes the island to Home Assistant through MQTT discovery (home-assistant.io/integrations/mqtt): sensors for
 * power, energy and status, and a selector for the mode. The island publishes while it runs, and the provider's page
 * does at other times.
 */
import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { ifDamaged, readIdentifier } from '../../util/json-file.ts';
import { VERSION } from '../../util/package.ts';
import type { Mode } from '../policy/index.ts';
import { modeOf } from '../site/mode.ts';
import type { Site } from '../site/site-schema.ts';
import { ACTIVITY_STATES, type Activity } from './overview/activity.ts';
import { changeMode, modeObstacles } from './site-file.ts';

export interface DeviceState {
  readonly activity: Activity;
  readonly powerW: number;
  readonly todayWh: number;
  readonly mode: Mode;
}

export interface DeviceOptions {
  readonly site: Site;
  /** Without a file, the mode cannot be changed. */
  readonly siteFile: string | undefined;
  readonly folder: string;
  readonly state: () => DeviceState;
  readonly say: (sentence: string) => void;
}

export interface HomeAssistantDevice {
  /** Why the broker is not connected; undefined while it is. */
  readonly problem: string | undefined;
  close(): Promise<void>;
}

const PUBLISH_MS = 5_000;
const CLOSE_TIMEOUT_MS = 2_000;

/** Connects in the background and reconnects by itself. @returns undefined if the site has no `mqtt` section */
export async function openHomeAssistantDevice(options: DeviceOptions): Promise<HomeAssistantDevice | undefined> {
  const { site, siteFile, say } = options;
  if (site.mqtt === undefined) return undefined;
  const { url, user, password, discoveryPrefix } = site.mqtt;
  const id = `heliotrope_${deviceId(options)}`;
  const topic = `heliotrope/${id}`;
  const { connect } = (await import('mqtt')).default;
  const client = connect(url, {
    reconnectPeriod: PUBLISH_MS,
    reconnectOnConnackError: true,
    queueQoSZero: false,
    will: { topic: `${topic}/availability`, payload: Buffer.from('offline'), retain: true, qos: 0 },
    ...(user === undefined ? {} : { username: user }),
    ...(password === undefined ? {} : { password }),
  });
  let problem: string | undefined = 'not connected yet';
  const publish = (): void => {
    if (!client.connected) return;
    const { activity, powerW, todayWh, mode } = options.state();
    const reason = `${activity.headline}. ${activity.detail}`;
    // Repeated, because the process that published before this one may say `offline` late.
    client.publish(`${topic}/availability`, 'online', { retain: true });
    const state = { power: powerW, energy: Math.floor(todayWh) / 1000, status: activity.state, reason, mode };
    client.publish(`${topic}/state`, JSON.stringify(state), { retain: true });
  };
  client.on('connect', () => {
    problem = undefined;
    const modes = Object.entries(modeObstacles(site)).flatMap(([mode, obstacle]) => (obstacle === null ? [mode] : []));
    const config = JSON.stringify(discoveryOf(id, topic, site.name, modes));
    client.publish(`${discoveryPrefix}/device/${id}/config`, config, { retain: true });
    client.subscribe(`${topic}/mode/set`, () => {});
    publish();
  });
  client.on('error', (error) => {
    const now = error.message || String((error as NodeJS.ErrnoException).code);
    if (now !== problem) say(`the MQTT broker ${new URL(url).host} is not connected: ${now}`);
    problem = now;
  });
  client.on('close', () => {
    problem ??= 'the connection was lost';
  });
  client.on('message', (_, payload, { retain }) => {
    const mode = modeOf(payload.toString('utf8', 0, 32));
    // A retained command is an old one, and would undo the owner's later choice at every start.
    if (retain || mode === undefined || siteFile === undefined) return;
    try {
      changeMode(siteFile, mode);
    } catch (error) {
      say(`the mode from Home Assistant was not set: ${error instanceof HelioError ? error.what : String(error)}`);
    }
  });
  const timer = setInterval(publish, PUBLISH_MS);
  return {
    get problem() {
      return problem;
    },
    async close() {
      clearInterval(timer);
      if (client.connected) {
        const offline = client.publishAsync(`${topic}/availability`, 'offline', { retain: true, qos: 1 });
        await Promise.race([offline.catch(() => {}), sleep(CLOSE_TIMEOUT_MS, undefined, { ref: false })]);
      }
      client.end(true);
    },
  };
}

/** A random, stored id: two machines in one home may both be named `home`. */
function deviceId({ folder, say }: DeviceOptions): string {
  const file = path.join(folder, 'device-id');
  const known = ifDamaged(
    () => readIdentifier(file, /^[0-9a-f]{12}$/),
    ({ what }) => void say(`${what} This machine appears in Home Assistant as a new device: delete the old one there.`),
  );
  if (known !== undefined) return known;
  const id = randomBytes(6).toString('hex');
  writeFileAtomic(file, `${id}\n`);
  return id;
}

function discoveryOf(id: string, topic: string, name: string, modes: readonly string[]): object {
  const entity = (key: string, label: string, settings: object): object => ({
    platform: 'sensor',
    name: label,
    unique_id: `${id}_${key}`,
    value_template: `{{ value_json.${key} }}`,
    ...settings,
  });
  return {
    device: { identifiers: [id], name: `Heliotrope ${name}`, model: 'Island', sw_version: VERSION },
    origin: { name: 'Heliotrope', sw_version: VERSION },
    state_topic: `${topic}/state`,
    availability_topic: `${topic}/availability`,
    components: {
      power: entity('power', 'Power', { device_class: 'power', state_class: 'measurement', unit_of_measurement: 'W' }),
      energy: entity('energy', 'Energy today', {
        device_class: 'energy',
        state_class: 'total_increasing',
        unit_of_measurement: 'kWh',
      }),
      status: entity('status', 'Status', {
        device_class: 'enum',
        options: ACTIVITY_STATES,
        json_attributes_topic: `${topic}/state`,
        json_attributes_template: '{{ {"reason": value_json.reason} | tojson }}',
      }),
      mode: entity('mode', 'Mode', { platform: 'select', options: modes, command_topic: `${topic}/mode/set` }),
    },
  };
}
