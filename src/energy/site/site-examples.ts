/** Valid YAML for a site file's keys, which errors show. */
import type { Site } from './site-schema.ts';

const VALUES: Readonly<Record<keyof Site, string>> = {
  name: 'attic',
  publicProfile: '{ name: Ada Lovelace, region: Kent }',
  location: '{ latitudeDeg: 48.0, longitudeDeg: 7.85, timeZone: Europe/Berlin }',
  solar: '{ arrays: [{ peakW: 8000, tiltDeg: 30, azimuthDeg: 180 }] }',
  battery: '{ capacityWh: 10000, chargeW: 5000, dischargeW: 5000 }',
  household: '{ averageW: 400 }',
  grid: '{ zone: DE, tariff: { kind: constant, perKWh: 0.3, currency: EUR } }',
  weather: '{ kind: open-meteo }',
  machine: '{ idleW: 60, trainW: 350 }',
  meters: '[{ template: evcc, host: 192.168.1.10 }]',
  signals: '{ port: 7421 }',
  evcc: '{ host: evcc.local }',
  gridOperator:
    '{ kind: openadr-3, baseUrl: https://vtn.example.org, program: Flex, clientId: { env: ID }, clientSecret: { env: SECRET } }',
  mqtt: '{ url: mqtt://homeassistant.local:1883 }',
  market: '{ pricePerHour: 0.5 }',
  policy: '{ mode: always }',
};

/** One line that sets a top-level key; undefined for an unknown key. */
export const siteExample = (key: string): string | undefined =>
  Object.hasOwn(VALUES, key) ? `${key}: ${VALUES[key as keyof Site]}` : undefined;

/** The lines of the shortest valid site file. */
export const MINIMAL_SITE: readonly string[] = [siteExample('location')!, siteExample('policy')!];
