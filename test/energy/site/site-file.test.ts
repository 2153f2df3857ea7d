import { describe, expect, it } from 'vitest';
import { MINIMAL_SITE } from '../../../src/energy/site/site-examples.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';
import { siteSchema } from '../../../src/energy/site/site-schema.ts';
import type { HelioError } from '../../../src/util/errors.ts';

const HOME = `name: attic
location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }
solar:
  arrays:
    - { peakW: 8000, tiltDeg: 35, azimuthDeg: 180 }
battery: { capacityWh: 10000, chargeW: 5000, dischargeW: 5000 }
policy: { mode: sun-and-battery }
`;
const errorOf = (source: string): string => {
  try {
    parseSite(source, 'site.yaml');
    return 'no error';
  } catch (error) {
    return (error as Error).message;
  }
};

it('requires only a location and panels', () => {
  const site = parseSite(
    'location: { latitudeDeg: 48, longitudeDeg: 8 }\nsolar: { arrays: [{ peakW: 5000, tiltDeg: 30, azimuthDeg: 180 }] }',
    'site.yaml',
  );
  expect(site.policy).toMatchObject({ mode: 'sun', startDelayS: 60, importToleranceWh: 15 });
  expect(site).toMatchObject({ name: 'home', machine: { trainW: 200 }, grid: { intensity: { gPerKWh: 475 } } });
});

describe('reports the location of an error and a remedy', () => {
  it.each([
    ['an unknown key', HOME.replace('tiltDeg', 'tilt'), /site\.yaml:5:22: unknown key solar\.arrays\.0\.tilt/],
    [
      'an invalid location',
      HOME.replace('48', '148'),
      /site\.yaml:2:13: location\.latitudeDeg is 148: too big: it must be at most 90\./,
    ],
    ['an invalid time zone', HOME.replace('Europe/Berlin', 'Europe/Freiburg'), /timeZone.*IANA time zone/],
    ['no YAML', `${HOME}  x: [`, /site\.yaml:\d+:\d+/],
    [
      'a secret in two places',
      `${HOME}gridOperator: { kind: openadr-3, baseUrl: "https://vtn.example", program: p, clientId: { text: a }, clientSecret: { env: A, file: b } }`,
      /gridOperator\.clientSecret.*give one of env, file, text/s,
    ],
    [
      'a password in an address',
      `${HOME}gridOperator: { kind: openadr-3, baseUrl: "https://me:pw@vtn.example", program: p, clientId: { text: a }, clientSecret: { env: A } }`,
      /gridOperator\.baseUrl.*must not contain a user, password/s,
    ],
    [
      'an operator that is polled too rarely',
      `${HOME}gridOperator: { kind: openadr-3, baseUrl: "https://vtn.example", program: p, clientId: { text: a }, clientSecret: { env: A }, pollS: 60 }`,
      /gridOperator\.pollS is 60: too big/,
    ],
    [
      'an address of evcc with a scheme',
      `${HOME}evcc: { host: "http://evcc.local" }`,
      /evcc\.host.*without http:\/\//s,
    ],
    ['panel power in kW', HOME.replace('8000', '8'), /peakW is 8.*If you meant 8 kW, write 8000/s],
    [
      'an export limit in kW',
      HOME.replace('solar:', 'solar:\n  exportLimitW: 5'),
      /exportLimitW is 5 W.*5000 for 5 kW/s,
    ],
    ['battery power in kW', HOME.replace('dischargeW: 5000', 'dischargeW: 5'), /dischargeW is 5 W, .* write 5000/s],
    ['household load in kW', `${HOME}household: { averageW: 0.4 }`, /averageW is 0\.4 W, .* write 400/s],
    ['machine power in kW', `${HOME}machine: { trainW: 0.3 }`, /trainW is 0\.3 W, .* write 300/s],
    ['battery capacity in kWh', HOME.replace('10000', '10'), /capacityWh is 10.*If you meant 10 kWh, write 10000/s],
    ['a battery mode without a battery', HOME.replace(/^battery.*$/m, ''), /no battery/],
    ['mode sun without panels', 'location: { latitudeDeg: 1, longitudeDeg: 1 }', /no solar panels/],
    [
      'a start threshold below the stop threshold',
      HOME.replace('mode: sun-and-battery', 'mode: sun-and-battery, batteryStartPercent: 20'),
      /batteryStopPercent is 30/,
    ],
    [
      'a power cap below the minimum training power',
      `${HOME.replace('mode: sun-and-battery', 'mode: sun, powerCapW: 50')}`,
      /powerCapW is 50.*120 W/s,
    ],
    [
      'a reserve of 100 %',
      HOME.replace('dischargeW: 5000', 'dischargeW: 5000, reservePercent: 100'),
      /reservePercent is 100, so training can never use the battery/,
    ],
    [
      'an outage reserve that takes the whole battery',
      HOME.replace('dischargeW: 5000', 'dischargeW: 5000, outageHours: 100'),
      /outageHours 100 reserves the whole battery/,
    ],
    ['a price without a tariff', HOME.replace('mode: sun-and-battery', 'mode: sun, maxPricePerKWh: 0.1'), /no tariff/],
    [
      'quiet hours with an invalid time',
      HOME.replace('mode: sun-and-battery', 'mode: sun, quietHours: [{ from: "25:00", to: "06:00" }]'),
      /a time like 07:30/,
    ],
    [
      'a training power below the idle power',
      `${HOME}machine: { idleW: 90, trainW: 60 }`,
      /training power must exceed idle power/,
    ],
  ])('%s', (_, source, message) => {
    expect(errorOf(source)).toMatch(message);
  });
});

it.each(Object.keys(siteSchema.shape))('shows an example that corrects an invalid %s', (key) => {
  const others = MINIMAL_SITE.filter((line) => !line.startsWith(`${key}:`));
  let example = '';
  try {
    parseSite([...others, `${key}: [[]]`].join('\n'), 'site.yaml');
  } catch (error) {
    example = /Example: (.+)$/.exec((error as HelioError).remedy)![1]!;
  }
  expect(example).toMatch(new RegExp(`^${key}: `));
  expect(parseSite([...others, example].join('\n'), 'site.yaml')).toHaveProperty(key);
});
