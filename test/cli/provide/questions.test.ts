import { PassThrough } from 'node:stream';
import { describe, expect, it } from 'vitest';
import { parsePlace } from '../../../src/cli/provide/location.ts';
import { previewOf } from '../../../src/cli/provide/preview.ts';
import { type Answers, askAll, type Flags } from '../../../src/cli/provide/questions.ts';
import { openTerminal } from '../../../src/cli/provide/terminal.ts';
import { siteText } from '../../../src/energy/provider/setup/site-text.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';

/** Answers the questions with lines that are all typed ahead. */
async function typed(lines: readonly string[], flags: Flags = { timeZone: 'UTC' }) {
  const [input, output] = [new PassThrough(), new PassThrough()];
  const terminal = openTerminal(input, output);
  input.write(lines.map((line) => `${line}\n`).join(''));
  const answers = await askAll(flags, terminal.ask).finally(terminal.close);
  return { answers, shown: (await output.end().toArray()).join('') };
}

describe('the location', () => {
  // Atlas coordinates, to a tenth of a degree.
  it.each([
    ['Berlin', 'UTC', 52.5, 13.4, 'Europe/Berlin'],
    ['münchen', 'UTC', 48.1, 11.6, 'Europe/Berlin'],
    ['Sao Paulo, Brazil', 'UTC', -23.55, -46.6, 'America/Sao_Paulo'],
    ['New York', 'UTC', 40.7, -74, 'America/New_York'],
    ['London', 'UTC', 51.5, -0.1, 'Europe/London'],
    ['London', 'America/Toronto', 43, -81.2, 'America/Toronto'],
    ['Portland, ME', 'America/Los_Angeles', 43.7, -70.3, 'America/New_York'],
    ['-33.9, 151.2', 'UTC', -33.9, 151.2, undefined],
    ['52,5 13,4', 'UTC', 52.5, 13.4, undefined],
  ])('%s on a machine in %s', (text, zone, latitudeDeg, longitudeDeg, timeZone) => {
    const place = parsePlace('--town', text, zone);
    expect([place.latitudeDeg, place.longitudeDeg, place.timeZone]).toEqual([
      expect.closeTo(latitudeDeg, 1),
      expect.closeTo(longitudeDeg, 1),
      timeZone,
    ]);
  });

  it.each(['Nowhere-on-Sea', 'Berlin, FR', ',', '100, 10'])('refuses %j', (text) =>
    expect(() => parsePlace('--town', text, 'UTC')).toThrow(/Use (a nearby town|degrees)/),
  );

  it('takes the time zone from the town unless one is given', async () => {
    const zoneOf = async (flags: Flags) => (await askAll({ town: 'Tokyo', pvPeak: '4', ...flags }, undefined)).timeZone;
    expect([await zoneOf({}), await zoneOf({ timeZone: 'UTC' })]).toEqual(['Asia/Tokyo', 'UTC']);
  });
});

describe('questions on a terminal', () => {
  it('repeats a question after an invalid answer, and drops no input line', async () => {
    const lines = ['', 'Atlantiss', 'Berlin', '8 kW', '', '', 'none', '', '300 W', 'sun-battery', 'sun-only'];
    lines.push('none', '1,500 GB');
    const { answers, shown } = await typed(lines);
    expect(answers).toMatchObject({ placeLabel: 'Berlin, DE', roofW: 8_000, batteryWh: 0, trainW: 300, mode: 'sun' });
    expect(parseSite(siteText(answers), 'site.yaml').policy.monthlyDataGB).toBe(1_500);
    expect(shown).toMatch(/Atlantiss is not in the list of towns.*\nWhere is the home\?/);
    expect(shown).toContain('sun-and-battery needs a battery');
  });

  it('asks for the longitude after a latitude', async () => {
    const { answers } = await typed(['48', '7.85', '', '', '', '', '', '']);
    expect(answers).toMatchObject({ latitudeDeg: 48, longitudeDeg: 7.85, mode: 'always' });
  });

  it('stops with a message at the end of input', async () => {
    const input = new PassThrough().end('Berlin\n');
    await expect(askAll({}, openTerminal(input, new PassThrough()).ask)).rejects.toThrow(/cancelled/);
  });
});

it('does not default to grid power when a solar meter is temporarily silent', async () => {
  const asleep = { power: false, battery: false, isPowerMeterSilent: true };
  expect((await askAll({ lat: '48', lon: '8' }, async () => '', asleep)).mode).toBe('sun');
});

it('keeps the reserve for a battery that is known only from a meter', async () => {
  const answers = await askAll({ lat: '48', lon: '8', reserve: '70' }, undefined, { power: true, battery: true });
  const { policy } = parseSite(siteText(answers, [{ template: 'evcc' }]), 'site.yaml');
  expect(policy).toMatchObject({ mode: 'sun-and-battery', batteryStopPercent: 70 });
});

it.each<[Flags, RegExp]>([
  [{ pvPeak: '300 W' }, /the panels produce \d+ W, the household uses \d+ W, and training needs 120 W/],
  [{ pvPeak: '2 kW', battery: '30 kWh', mode: 'sun' }, /the battery has no meter and may need the rest/],
  [{ quietHours: '06:00-20:00' }, /Quiet hours until 20:00/],
  [{ mode: 'off' }, /mode is "off"/],
  [{ lat: '78' }, /the panels produce nothing/],
])('says why a winter day would not have trained with %j', async (flags, reason) => {
  const answers = await askAll({ lat: '48', lon: '8', timeZone: 'Europe/Berlin', pvPeak: '8 kW', ...flags }, undefined);
  const text = siteText(answers);
  const { lines, json } = previewOf(parseSite(text, 'site.yaml'), {}, Date.UTC(2026, 11, 21, 22), false);
  expect(lines.find((line) => line.includes('would not have trained'))).toMatch(reason);
  expect(json.last24Hours.whyNot).toMatch(reason);
});

it('waits for the battery of a home in Munich that has no meter', async () => {
  const previewWith = async (battery: string, month: number) => {
    const answers = await askAll({ town: 'Munich', pvPeak: '8.4kW', battery, mode: 'sun' }, undefined);
    const site = parseSite(siteText(answers), 'site.yaml');
    // The margin alone would end all winter training.
    const policy = { ...site.policy, unmeteredMarginPercent: 0 };
    return previewOf({ ...site, policy }, {}, Date.UTC(2027, month, 2, 20), false);
  };
  expect((await previewWith('none', 0)).json.today.trainedHours).toBeGreaterThan(4);
  expect((await previewWith('10kWh', 0)).json.today.whyNot).toMatch(
    /the battery has no meter and may need the rest.*\. With a meter, /,
  );
  const [plain, stored] = [await previewWith('none', 2), await previewWith('10kWh', 2)];
  // The night takes about 400 W for 14 hours. All but the last 2 kWh of that are charged first.
  const { hours } = stored.json.today;
  const charging = hours.slice(0, hours.findIndex(({ trains }) => trains > 0) + 1);
  expect(charging.reduce((wh, { pvW }) => wh + Math.max(0, pvW - 400) / 2, 0)).toBeGreaterThan(5_600 - 2_000);
  const gridPercent = ({ json }: typeof plain): number => {
    const { pv, battery, grid } = json.today.computeWh;
    return (100 * grid) / (pv + battery + grid);
  };
  expect(gridPercent(stored) - gridPercent(plain)).toBeLessThan(5);
  expect(stored.lines.join('\n')).toMatch(
    /about \d+ % \(\d+ to \d+ %\) of it from the grid.*today and tomorrow: about \d+ % \(\d+ to \d+ %\).*\nWithout a meter/s,
  );
});

describe('the grid signal', () => {
  const intensityOf = (answers: Answers) => parseSite(siteText(answers), 'site.yaml').grid.intensity;

  it.each([
    [{ town: 'Sacramento' }, { kind: 'midas', region: 'SMUD' }],
    [
      { town: 'Sacramento', gridRegion: 'pg&e' },
      { kind: 'midas', region: 'PGE' },
    ],
    [{ town: 'Sacramento', gridRegion: 'none' }, { kind: 'constant' }],
    [
      { town: 'Reno', gridRegion: 'NVENERGY' },
      { kind: 'midas', region: 'NVENERGY' },
    ],
    [{ town: 'Cardiff' }, { kind: 'gb-carbon-intensity' }],
    [{ town: 'Belfast, GB' }, { kind: 'constant' }],
  ])('follows %j', async (flags, intensity) => {
    expect(intensityOf(await askAll({ ...flags, pvPeak: 'none' }, undefined))).toMatchObject(intensity);
  });

  it('is proposed in a question, which is repeated after an unknown region', async () => {
    const { answers, shown } = await typed(['Fresno', 'CAISO', 'sce', '', '', '', '', '', '']);
    expect(shown).toMatch(/probably Pacific Gas & Electric.*CAISO is not a grid region.*SCE \(Southern/s);
    expect(intensityOf(answers)).toMatchObject({ region: 'SCE' });
  });
});
