import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { batteryOf, type Home } from '../../../src/energy/home/index.ts';
import { type Decision, decide } from '../../../src/energy/policy/decide.ts';
import { type Policy, policySchema } from '../../../src/energy/policy/policy-schema.ts';
import { newMemory, type PolicyMemory, type SiteForecast, type SiteNow } from '../../../src/energy/policy/site-now.ts';
import { seriesOf } from '../../../src/energy/series.ts';
import { REASONS } from '../../../src/exchange/protocol/status.ts';
import { seededRandom } from '../../../src/util/random.ts';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
/** A Tuesday, 12:00 in Berlin. */
const NOON = Date.UTC(2026, 5, 16, 10);
const ZONE = 'Europe/Berlin';
const policyOf = (change: Partial<Policy> = {}): Policy => ({ ...policySchema.parse({}), ...change });
const siteOf = (power: Partial<SiteNow['power']> = {}, change: Partial<SiteNow> = {}): SiteNow => ({
  power: { computeW: 40, ...power },
  reservePercent: 0,
  isGridConnected: true,
  machine: { idleW: 40, leastW: 150, mostW: 250 },
  dataThisMonthBytes: 0,
  signals: [],
  override: null,
  ...change,
});

/** A site's controller, which decides every ten seconds. */
class Controller {
  memory: PolicyMemory = newMemory(NOON);
  nowMs = NOON;
  last: Decision | undefined;
  readonly policy: Policy;
  forecast: SiteForecast = {};

  constructor(change: Partial<Policy> = {}) {
    this.policy = policyOf(change);
  }

  decide(site: SiteNow): Decision {
    this.last = decide(site, this.forecast, { policy: this.policy, timeZone: ZONE }, this.memory, this.nowMs);
    this.memory = this.last.memory;
    return this.last;
  }

  /** @param siteNow returns the site's state, given the machine's training power */
  for(ms: number, siteNow: (trainsW: number) => SiteNow): Decision {
    for (const end = this.nowMs + ms; this.nowMs < end; this.nowMs += 10_000)
      this.decide(siteNow(this.last?.powerW ?? 0));
    return this.last!;
  }
}

/** A home with a grid meter and `leftW` of solar surplus before training. */
const surplus =
  (leftW: number, change: Partial<SiteNow> = {}) =>
  (trainsW: number) => {
    const computeW = Math.max(40, trainsW);
    return siteOf({ computeW, gridW: computeW - leftW }, change);
  };

describe('a battery that no meter reports', () => {
  const unlimited = { exportLimitW: Number.POSITIVE_INFINITY, importLimitW: Number.POSITIVE_INFINITY };
  const home: Home = { battery: batteryOf(10_000, 5_000, 5_000, 1), reserveWh: 2_000, ...unlimited };
  const estimated = (percent: number, powerW: number) => () =>
    siteOf({ pvW: 2_400, loadW: 400 }, { home, reservePercent: 20, estimatedBattery: { percent, powerW } });

  it('charges first, and training is expected when it is full', () => {
    const site = new Controller();
    const constant = (powerW: number) =>
      seriesOf(NOON, 15 * MINUTE, new Array(40).fill(powerW), { quality: 'modelled', method: 'test' });
    site.forecast = { pvW: { low: constant(0), mid: constant(2_400), high: constant(0) }, loadW: constant(400) };
    // From the next quarter hour, the missing 4 kWh take two hours at 2 kW.
    expect(site.for(5 * MINUTE, estimated(60, -2_000)).standing.next!.what).toMatch(
      /^0 W surplus while the battery charges \(estimated at 60 %\);.* expected at 14:15\.$/,
    );
    // 400 Wh more take 12 minutes, which is rounded to a quarter hour.
    expect(site.decide(estimated(56, -2_000)()).standing.next!.what).toMatch(/expected at 14:30\.$/);
    expect(site.for(5 * MINUTE, estimated(97, -2_000)).powerW).toBe(0);
    expect(site.for(5 * MINUTE, estimated(100, 0)).standing.next!.what).toBe(
      'Using 250 W of an estimated 2000 W of solar surplus.',
    );
  });

  it('without batteryFirst, charges first only up to its reserve', () => {
    const powerAt = (percent: number) =>
      new Controller({ batteryFirst: false }).for(5 * MINUTE, estimated(percent, -2_000)).powerW;
    expect([powerAt(10), powerAt(30)]).toEqual([0, 250]);
  });

  it('is never used for training', () => {
    const night = () => siteOf({ pvW: 0, loadW: 400 }, { home, estimatedBattery: { percent: 90, powerW: 400 } });
    expect(new Controller({ mode: 'sun-and-battery' }).for(5 * MINUTE, night).powerW).toBe(0);
  });

  it('is not taken for solar surplus when it holds a grid meter at 0 W', () => {
    const site = new Controller();
    expect(site.for(HOUR, surplus(300, { home })).powerW).toBe(200);
    const dusk = (trainsW: number) => siteOf({ computeW: Math.max(40, trainsW), gridW: 0 }, { home });
    expect(site.for(15 * MINUTE, dusk).standing.reason).toBe('no-sun');
  });
});

describe('mode sun', () => {
  it.each([
    [4_300, 'Using 250 W of the 4300 W of solar surplus.'],
    [200, 'Using all of the 200 W of solar surplus.'],
  ])('says how much of a surplus of %d W it uses', (leftW, what) => {
    expect(new Controller().for(5 * MINUTE, surplus(leftW)).standing.next!.what).toBe(what);
  });

  it('starts after a minute of surplus, and shows a countdown until then', () => {
    const home = new Controller();
    expect(home.decide(surplus(300)(0)).standing).toMatchObject({ state: 'away', reason: 'starts-soon' });
    home.nowMs += 15_000;
    expect(home.decide(surplus(300)(0)).standing.next).toEqual({
      what: '300 W surplus: starts in 0:45 if it lasts.',
      atS: (NOON + MINUTE) / 1000,
    });
    home.nowMs = NOON + MINUTE;
    expect(home.decide(surplus(300)(0))).toMatchObject({ standing: { state: 'training' }, powerW: 250 });
  });

  it('waits on a small surplus, and reports the required power and the expected start', () => {
    const home = new Controller();
    const at = (i: number) => (i >= 7 ? 900 : 100);
    const mid = seriesOf(
      NOON,
      15 * MINUTE,
      Array.from({ length: 40 }, (_, i) => at(i)),
      { quality: 'modelled', method: 'test' },
    );
    home.forecast = { pvW: { low: mid, mid, high: mid } };
    expect(home.decide(surplus(110)(0)).standing).toEqual({
      state: 'away',
      reason: 'no-sun',
      next: {
        what: '110 W surplus; needs 150 W to train at reduced speed (full speed takes 250 W), expected at 13:45.',
        atS: (NOON + 105 * MINUTE) / 1000,
      },
      fix: null,
    });
  });

  it('does not predict an immediate start when the forecast exceeds the measured surplus', () => {
    const home = new Controller();
    const mid = seriesOf(NOON, 30 * MINUTE, Array<number>(20).fill(900), { quality: 'modelled', method: 'test' });
    home.forecast = { pvW: { low: mid, mid, high: mid } };
    expect(home.decide(surplus(0)(0)).standing.next?.atS).toBe((NOON + 30 * MINUTE) / 1000);
  });

  it('draws at most the surplus, and at least the minimum training power', () => {
    const home = new Controller();
    const powers = [180, 900, 130].map((leftW) => home.for(2 * MINUTE, surplus(leftW)).powerW);
    expect(powers).toEqual([180, 250, 150]);
  });

  it('starts on a smaller surplus when a grid share is allowed', () => {
    expect(new Controller().for(2 * MINUTE, surplus(110)).powerW).toBe(0);
    const shared = new Controller({ gridSharePercent: 40 });
    expect(shared.for(2 * MINUTE, surplus(110)).powerW).toBeCloseTo(110 / 0.6);
    const limited = new Controller({ gridSharePercent: 40, maxIntensityGPerKWh: 200 });
    expect(limited.for(2 * MINUTE, surplus(110, { intensityGPerKWh: 300 })).powerW).toBe(0);
  });

  it('tolerates a cloud or a load spike, and stops beyond the import tolerance', () => {
    const home = new Controller();
    home.for(12 * MINUTE, surplus(400));
    // A kettle: 2 kW for three minutes far exceeds the 15 Wh tolerance. Half a minute does not.
    home.for(30_000, surplus(-100));
    expect(home.last!.powerW).toBeGreaterThan(0);
    home.for(2 * MINUTE, surplus(400));
    home.for(30 * MINUTE, surplus(-100));
    expect(home.last!.standing.state).toBe('away');
  });

  it('starts at most twice an hour on a cloudy day, with little grid import', () => {
    for (const seed of [1, 2, 3, 4, 5]) {
      const random = seededRandom(seed);
      const home = new Controller();
      let starts = 0;
      let computeWh = 0;
      let importWh = 0;
      const startedMs: number[] = [];
      let cloud = 1;
      for (let minute = 0; minute < 10 * 60; minute++) {
        if (random.uniform() < 0.25) cloud = 0.1 + 0.9 * random.uniform();
        const bell = Math.sin((Math.PI * minute) / 600);
        const leftW = 1_500 * bell * cloud - 350;
        for (let i = 0; i < 6; i++) {
          const before = home.last?.powerW ?? 0;
          home.decide(surplus(leftW)(before));
          home.nowMs += 10_000;
          if (before === 0 && home.last!.powerW > 0) {
            starts++;
            startedMs.push(home.nowMs);
          }
          computeWh += home.last!.powerW / 360;
          importWh += Math.max(0, home.last!.powerW - Math.max(0, leftW)) / 360;
        }
      }
      expect(starts).toBeGreaterThan(0);
      for (const ms of startedMs)
        expect(startedMs.filter((other) => other > ms - HOUR && other <= ms).length).toBeLessThanOrEqual(2);
      // With clouds changing every four minutes, the unwanted import per start stays bounded.
      expect(importWh / starts).toBeLessThan(4 * home.policy.importToleranceWh);
      expect(importWh / computeWh).toBeLessThan(0.2);
    }
  });

  it('gives the battery priority until it is full', () => {
    const charging = (percent: number) => siteOf({ gridW: 0, batteryW: -800 }, { batteryPercent: percent });
    const home = new Controller();
    expect(home.decide(charging(50)).standing.reason).toBe('no-sun');
    const full = new Controller();
    expect(full.decide(charging(96)).standing.reason).toBe('starts-soon');
    const second = new Controller({ batteryFirst: false });
    expect(second.decide(charging(50)).standing.reason).toBe('starts-soon');
  });

  it('uses curtailed power first', () => {
    expect(new Controller().decide(siteOf({ gridW: 40, curtailedW: 500 })).standing.reason).toBe('starts-soon');
  });

  it('does not treat a missing reading as zero surplus', () => {
    const home = new Controller();
    home.for(12 * MINUTE, surplus(400));
    home.decide(siteOf({}, { silentMeter: { name: 'grid', sinceMs: home.nowMs - 5_000 } }));
    expect(home.last!.powerW).toBe(150);
    home.decide(siteOf({}, { silentMeter: { name: 'grid', sinceMs: home.nowMs - 121_000 } }));
    expect(home.last!.standing).toMatchObject({ reason: 'meter-silent', fix: 'heliotrope doctor' });
  });
});

describe('mode sun-and-battery', () => {
  const at = (percent: number) => (trainsW: number) =>
    siteOf({ gridW: 0, batteryW: Math.max(40, trainsW) }, { batteryPercent: percent, reservePercent: 20 });

  it('starts and stops with hysteresis on the state of charge', () => {
    const home = new Controller({ mode: 'sun-and-battery' });
    expect(home.for(30 * MINUTE, at(55)).powerW).toBe(0);
    expect(home.for(2 * MINUTE, at(61)).powerW).toBe(250);
    expect(home.for(30 * MINUTE, at(35)).powerW).toBe(250);
    expect(home.for(30 * MINUTE, at(29)).powerW).toBe(0);
  });

  it('never uses the reserve, whatever the thresholds', async () => {
    await fc.assert(
      fc.property(fc.nat(100), fc.integer({ min: 1, max: 100 }), fc.nat(99), (reservePercent, start, stop) => {
        fc.pre(stop < start);
        const home = new Controller({
          mode: 'sun-and-battery',
          batteryStartPercent: start,
          batteryStopPercent: stop,
          minOnMinutes: 0,
          stopDelayS: 0,
        });
        for (let percent = 100; percent >= 0; percent -= 5) {
          home.for(3 * MINUTE, (trainsW) =>
            siteOf({ gridW: 0, batteryW: Math.max(40, trainsW) }, { batteryPercent: percent, reservePercent }),
          );
          // Near the reserve, the import tolerance stops training within minutes and a few Wh.
          if (percent <= reservePercent - 10) expect(home.last!.powerW).toBe(0);
        }
      }),
      { numRuns: 60 },
    );
  });
});

describe('a grid signal', () => {
  const always = (): Controller => new Controller({ mode: 'always' });
  const signal = (limitW: number, of?: 'home') => [{ from: 'The grid operator', limitW, untilMs: NOON + HOUR, of }];

  it('is named while it limits training power', () => {
    const { standing, powerW } = always().decide(siteOf({}, { signals: signal(200) }));
    expect([powerW, standing.reason, standing.next!.what]).toEqual([
      200,
      'grid-signal',
      'The energy mode is "always". The grid operator allows 200 W until 13:00.',
    ]);
    // A limit above the machine's power has no effect and is not reported.
    expect(always().decide(siteOf({}, { signals: signal(900) })).standing.reason).toBe('at-work');
  });

  it('for the whole home allows what the other loads leave', () => {
    const home = always();
    home.memory = { ...home.memory, isOn: true };
    const taking = (gridW: number, computeW: number) => siteOf({ gridW, computeW }, { signals: signal(2_000, 'home') });
    // Other loads of 1,800 W leave 200 W.
    expect(home.decide(taking(2_050, 250)).powerW).toBe(200);
    const stopped = home.decide(taking(2_500, 200));
    expect([stopped.powerW, stopped.standing.next!.what]).toEqual([
      0,
      'The grid operator allows the home to import 2000 W until 13:00, which leaves 0 W, and training needs 150 W.',
    ]);
    // Restarting requires some headroom.
    expect(home.decide(taking(1_860, 40)).powerW).toBe(0);
    expect(home.decide(taking(1_800, 40)).powerW).toBe(240);
    // Exported solar power adds to the allowance.
    expect(home.decide(taking(-500, 40)).powerW).toBe(250);
  });
});

describe('solar-charging vehicles have priority', () => {
  const eager: Partial<Policy> = { startDelayS: 0, minOffMinutes: 0 };
  const garage = { name: 'Garage', leastW: 1_380, moreW: 3_680 };

  it('a charging vehicle takes the surplus, and is named', () => {
    const vehicles = [{ ...garage, leastW: 0, moreW: 920 }];
    const { standing, powerW } = new Controller(eager).decide(surplus(700, { vehicles })(0));
    expect([powerW, standing.reason]).toEqual([0, 'no-sun']);
    expect(standing.next!.what).toMatch(/^0 W surplus after Garage, which would take 920 W more; needs 150 W/);
    // Training gets the remaining surplus.
    expect(new Controller(eager).decide(surplus(1_120, { vehicles })(0)).powerW).toBe(200);
  });

  it('a waiting vehicle ignores a surplus below its minimum', () => {
    const home = new Controller({ ...eager, importToleranceWh: 0, minOnMinutes: 0, stopDelayS: 0 });
    expect(home.decide(surplus(1_000, { vehicles: [garage] })(0)).powerW).toBe(250);
    home.nowMs += MINUTE;
    // The surplus now suffices for the car, but evcc cannot see that while training uses it.
    expect(home.decide(surplus(1_500, { vehicles: [garage] })(250)).powerW).toBe(0);
  });

  it('the battery is not used for training while a vehicle waits', () => {
    const percent = { batteryPercent: 90, vehicles: [{ ...garage, leastW: 0 }] };
    const policy: Partial<Policy> = { ...eager, mode: 'sun-and-battery' };
    expect(new Controller(policy).decide(siteOf({ gridW: 0, batteryW: 0 }, percent)).powerW).toBe(0);
    expect(new Controller(policy).decide(siteOf({ gridW: 0, batteryW: 0 }, { ...percent, vehicles: [] })).powerW).toBe(
      250,
    );
  });

  it('training uses grid power in evcc’s cheap hours, subject to the other rules', () => {
    const cheap = siteOf({ gridW: 3_000 }, { isCheapNow: true, intensityGPerKWh: 500 });
    expect(new Controller().decide(cheap)).toMatchObject({ powerW: 250, standing: { reason: 'at-work' } });
    expect(new Controller({ maxIntensityGPerKWh: 300 }).decide(cheap).powerW).toBe(0);
  });
});

describe('in an outage', () => {
  const outage: Partial<SiteNow> = {
    isGridConnected: false,
    batteryPercent: 63,
    reservePercent: 100,
    batteryLastsHours: 14.2,
  };

  it('the battery is reserved for the home, and its remaining time is reported', () => {
    const { standing } = new Controller({ mode: 'always' }).decide(surplus(1_000, outage)(0));
    expect(standing.next!.what).toBe('The grid is down: the battery (63 %) is reserved for the home, about 14 h.');
  });

  it('mode always trains on solar power only, if the owner allows it', () => {
    const home = new Controller({ mode: 'always', trainInOutage: true, startDelayS: 0, minOffMinutes: 0 });
    const dark = siteOf({ gridW: 0, batteryW: 700 }, outage);
    expect(home.decide(dark)).toMatchObject({ standing: { reason: 'no-sun' }, powerW: 0 });
    // The battery is full and the inverter curtails solar power.
    const spills = siteOf({ gridW: 0, batteryW: 0, curtailedW: 900 }, { ...outage, batteryPercent: 100 });
    expect(home.decide(spills).powerW).toBe(250);
  });

  it('battery charging below the reserve is not surplus, even without batteryFirst', () => {
    const home = new Controller({ trainInOutage: true, batteryFirst: false, startDelayS: 0, minOffMinutes: 0 });
    const charges = siteOf({ gridW: 0, batteryW: -2_000 }, outage);
    expect(home.decide(charges).powerW).toBe(0);
    expect(home.decide({ ...charges, isGridConnected: true, reservePercent: 20 }).powerW).toBe(250);
  });
});

describe('the rule with the highest priority is reported', () => {
  const busy = surplus(1_000, {
    override: { kind: 'pause', untilMs: NOON + HOUR },
    signals: [{ from: 'The home’s energy manager', limitW: 0, untilMs: NOON + 2 * HOUR }],
    temperatureC: 90,
    idleSinceMs: NOON - 1_000,
    dataThisMonthBytes: 1e12,
    isGridConnected: false,
  })(0);
  const all: Partial<Policy> = {
    maxTemperatureC: 80,
    idleOnly: true,
    monthlyDataGB: 10,
    quietHours: [{ from: '10:00', to: '14:00' }],
  };
  it.each([
    ['paused-by-owner', {}, {}],
    ['grid-signal', {}, { override: null }],
    ['grid-outage', {}, { override: null, signals: [] }],
    ['too-hot', {}, { override: null, signals: [], isGridConnected: true }],
    ['owner-active', {}, { override: null, signals: [], isGridConnected: true, temperatureC: 20 }],
    ['quiet-hours', {}, { override: null, signals: [], isGridConnected: true, temperatureC: 20, idleSinceMs: 0 }],
    [
      'data-budget',
      { quietHours: [] },
      { override: null, signals: [], isGridConnected: true, temperatureC: 20, idleSinceMs: 0 },
    ],
    ['switched-off', { mode: 'off' }, { override: null }],
  ] as const)('%s', (reason, policy, change) => {
    const home = new Controller({ ...all, ...policy } as Partial<Policy>);
    const { standing, powerW } = home.decide({ ...busy, ...change });
    expect([standing.reason, powerW]).toEqual([reason, 0]);
  });

  it('reports the end of quiet hours across a daylight saving change', () => {
    // The night in which clocks go forward: 01:59 is followed by 03:00.
    const home = new Controller({ quietHours: [{ from: '22:00', to: '06:00' }] });
    home.nowMs = Date.UTC(2026, 2, 28, 23);
    const { standing } = home.decide(surplus(1_000)(0));
    expect(standing.next).toEqual({ what: 'Quiet hours until 06:00.', atS: Date.UTC(2026, 2, 29, 4) / 1000 });
  });

  it('reports no end for quiet hours that cover the whole week', () => {
    const home = new Controller({ quietHours: [{ from: '00:00', to: '24:00' }] });
    const { standing } = home.decide(surplus(1_000)(0));
    expect(standing.next).toEqual({ what: 'Quiet hours.', atS: null });
  });

  it('pauses at once on user activity, and restarts without the minimum off time', () => {
    const home = new Controller({ idleOnly: true });
    home.for(2 * MINUTE, surplus(400, { idleSinceMs: 0 }));
    expect(home.last!.powerW).toBeGreaterThan(0);
    expect(home.decide(surplus(400, { idleSinceMs: home.nowMs })(250)).standing.reason).toBe('owner-active');
    const left = home.nowMs;
    home.for(4 * MINUTE, (w) => surplus(400, { idleSinceMs: left })(w));
    expect(home.last!.powerW).toBeGreaterThan(0);
  });

  it('an external limit caps the power, and stops training below the minimum power', () => {
    const signal = (limitW: number) => surplus(1_000, { signals: [{ from: 'The grid', limitW, untilMs: null }] });
    const home = new Controller();
    home.for(2 * MINUTE, signal(200));
    expect(home.last!.powerW).toBe(200);
    expect(home.decide(signal(149)(200))).toMatchObject({ powerW: 0, standing: { reason: 'grid-signal' } });
  });

  it.each<readonly [string, Partial<SiteNow>]>([
    ["the owner's pause", { override: { kind: 'pause', untilMs: NOON + HOUR } }],
    ['an external limit', { signals: [{ from: 'The grid', limitW: 0, untilMs: null }] }],
  ])('mode always restarts without a delay when %s is lifted', (_, obstacle) => {
    const home = new Controller({ mode: 'always' });
    const powers = [{}, obstacle, {}].map((change) => home.decide(surplus(0, change)(0)).powerW);
    expect(powers).toEqual([250, 0, 250]);
  });

  it('resume trains without a surplus, and still obeys grid signals', () => {
    const resumed = { override: { kind: 'resume', untilMs: NOON + HOUR } } as const;
    const home = new Controller({ idleOnly: true, quietHours: [{ from: '00:00', to: '24:00' }] });
    expect(home.decide(surplus(-500, { ...resumed, idleSinceMs: NOON })(0))).toMatchObject({
      powerW: 250,
      standing: { state: 'training', reason: 'resumed-by-owner', next: { what: 'Resumed by you until 13:00.' } },
    });
    const signals = [{ from: 'The grid', limitW: 0, untilMs: null }];
    expect(home.decide(surplus(0, { ...resumed, signals })(0)).powerW).toBe(0);
    home.nowMs = NOON + HOUR;
    expect(home.decide(surplus(-500, resumed)(0)).powerW).toBe(0);
  });
});

describe('with carbon and price limits', () => {
  const hours = (...values: number[]) => seriesOf(NOON, HOUR, values, { quality: 'modelled', method: 'test' });

  it('trains below the intensity limit, and reports when that is expected', () => {
    const home = new Controller({ mode: 'always', maxIntensityGPerKWh: 200 });
    home.forecast = { intensityGPerKWh: hours(400, 350, 150) };
    expect(home.decide(siteOf({ gridW: 40 }, { intensityGPerKWh: 400 })).standing).toMatchObject({
      reason: 'dirty-power',
      next: {
        what: "The grid's carbon intensity is 400 g/kWh; training starts below 200 g/kWh, expected at 14:00.",
        atS: (NOON + 2 * HOUR) / 1000,
      },
    });
    expect(home.decide(siteOf({ gridW: 40 }, { intensityGPerKWh: 199 })).powerW).toBe(250);
  });

  it('does not train if the value is unknown', () => {
    expect(new Controller({ mode: 'always', maxIntensityGPerKWh: 200 }).decide(siteOf()).standing.reason).toBe(
      'dirty-power',
    );
    expect(new Controller({ mode: 'always', maxPricePerKWh: 0.1 }).decide(siteOf()).standing.reason).toBe('dear-power');
  });

  it('still trains on solar surplus', () => {
    const home = new Controller({ mode: 'always', maxIntensityGPerKWh: 200 });
    expect(home.for(2 * MINUTE, surplus(500, { intensityGPerKWh: 400 })).powerW).toBe(250);
  });
});

it('returns a consistent decision for any input', async () => {
  const watt = fc.option(fc.oneof(fc.double({ min: -20_000, max: 20_000, noNaN: true }), fc.constant(0)), {
    nil: undefined,
  });
  const site = fc.record({
    power: fc.record({
      pvW: watt.map((w) => (w === undefined ? w : Math.abs(w))),
      gridW: watt,
      batteryW: watt,
      loadW: watt.map((w) => (w === undefined ? w : Math.abs(w))),
      computeW: fc.double({ min: 0, max: 1_000, noNaN: true }),
      curtailedW: watt.map((w) => (w === undefined ? w : Math.abs(w))),
    }),
    batteryPercent: fc.option(fc.double({ min: 0, max: 100, noNaN: true }), { nil: undefined }),
    reservePercent: fc.nat(100),
    isGridConnected: fc.boolean(),
    machine: fc.constant({ idleW: 40, leastW: 150, mostW: 250 }),
    temperatureC: fc.option(fc.integer({ min: -20, max: 110 }), { nil: undefined }),
    idleSinceMs: fc.option(fc.constantFrom(0, NOON - 1, NOON + 10), { nil: undefined }),
    dataThisMonthBytes: fc.constantFrom(0, 1e12),
    signals: fc.array(
      fc.record({ from: fc.constant('x'), limitW: fc.nat(400), untilMs: fc.constantFrom(null, NOON + 5, NOON - 5) }),
      { maxLength: 3 },
    ),
    override: fc.option(
      fc.record({
        kind: fc.constantFrom('pause', 'resume', 'drain'),
        untilMs: fc.constantFrom(null, NOON - 1, NOON + HOUR),
      }),
    ),
    intensityGPerKWh: fc.option(fc.nat(900), { nil: undefined }),
  }) as fc.Arbitrary<SiteNow>;
  const policy = fc.record({
    mode: fc.constantFrom('off', 'sun', 'sun-and-battery', 'always'),
    gridSharePercent: fc.nat(100),
    batteryFirst: fc.boolean(),
    maxIntensityGPerKWh: fc.option(fc.constant(300), { nil: undefined }),
    idleOnly: fc.boolean(),
    maxTemperatureC: fc.option(fc.constant(50), { nil: undefined }),
    powerCapW: fc.option(fc.integer({ min: 150, max: 300 }), { nil: undefined }),
    startDelayS: fc.constantFrom(0, 60),
    minOnMinutes: fc.constantFrom(0, 10),
    minOffMinutes: fc.constantFrom(0, 20),
  }) as fc.Arbitrary<Partial<Policy>>;
  await fc.assert(
    fc.property(
      policy,
      fc.array(fc.tuple(site, fc.nat(20 * MINUTE)), { minLength: 1, maxLength: 30 }),
      (change, steps) => {
        const home = new Controller(change);
        for (const [now, ms] of steps) {
          home.nowMs += ms;
          const { standing, powerW, memory } = home.decide(now);
          expect(REASONS).toContain(standing.reason);
          expect(standing.state).toBe(powerW > 0 ? 'training' : 'away');
          expect(memory.isOn).toBe(powerW > 0);
          expect(standing.next!.what.length).toBeGreaterThan(5);
          expect(standing.next!.what).not.toMatch(/NaN|undefined|Infinity/);
          if (powerW > 0) expect(powerW >= 150 && powerW <= 250).toBe(true);
          // The state survives a JSON round trip.
          expect(JSON.parse(JSON.stringify(memory))).toEqual(memory);
          const limits = now.signals
            .filter(({ untilMs }) => untilMs === null || untilMs > home.nowMs)
            .map(({ limitW }) => limitW);
          expect(powerW).toBeLessThanOrEqual(Math.min(...limits, 250));
        }
      },
    ),
    { numRuns: 500 },
  );
});
