import { describe, expect, it } from 'vitest';
import { comparisonOf, NO_FOOTPRINT, type Sample, withSample } from '../../../src/energy/queue/footprint.ts';
import { EmissionsHistory, HOUR_S, SCENARIOS } from '../../../src/energy/queue/outlook.ts';
import { placeJobs, type QueuedJob } from '../../../src/energy/queue/place-jobs.ts';
import type { Fit } from '../../../src/energy/queue/supply.ts';
import type { OfferFit } from '../../../src/host/community/fleet.ts';
import { forecastOf } from '../../../src/host/community/forecast.ts';
import { OFFER } from '../../market/world.ts';

const MIDNIGHT_S = Date.UTC(2027, 0) / 1000;
const at = (hour: number): number => MIDNIGHT_S + hour * HOUR_S;
/** 400 g/kWh, and none from 09:00 to 15:00. */
const solarGrid = (hour: number): number => (hour % 24 >= 9 && hour % 24 < 15 ? 0 : 400);

/** A machine of 1 kW and one token per second, whose provider knows the grid's next two days. */
function fitOf(id: string, rate: (hour: number) => number, change: Partial<Fit> = {}, hour = 0, watts = 1_000): Fit {
  const forecastGPerKWh = Array.from({ length: 48 }, (_, ahead) => rate(hour + ahead));
  const outlook = new EmissionsHistory().outlook(at(hour), { nowGPerKWh: rate(hour), forecastGPerKWh });
  return { machine: { id, islands: 1, watts, outlook }, tokensPerS: 1, microPerToken: 1, isOpen: true, ...change };
}
const flat = (id: string, gPerKWh = 400, change: Partial<Fit> = {}): Fit => fitOf(id, () => gPerKWh, change);

function jobOf(
  fits: readonly Fit[],
  workHours: number,
  deadlineHours: number,
  change: Partial<QueuedJob> = {},
): QueuedJob {
  return {
    ...{ id: 'job', fits, tokensLeft: workHours * HOUR_S, deadlineS: at(deadlineHours), finishByS: at(deadlineHours) },
    ...{ uncertainty: 1, minIslands: 1, maxIslands: 4, mayMove: true, criticalIslands: 8, maxMicroPerToken: 1 },
    ...{ holds: [], cached: new Set(), downloadWh: 0, handOverWh: 0, deniedSinceS: null, ...change },
  };
}
const holding = (machine: string, hours = 1) => ({ holds: [{ machine, sinceS: at(-hours) }] });

/** Each job's machines and reason, such as `a b: deadline`. */
const placed = (...jobs: QueuedJob[]): string[] =>
  [
    ...placeJobs(
      jobs.map((job, i) => ({ ...job, id: String(i) })),
      at(0),
    ).values(),
  ].map(({ islands, reason }) => `${islands.map(({ machine }) => machine.id).join(' ')}: ${reason}`);

describe('one job', () => {
  it.each([
    // Four days have 24 clean hours, and two have 12.
    [24, 96, 0],
    [24, 48, 12 * 400],
    [5, 8, 5 * 400],
  ])('of %i hours with a deadline in %i emits the minimum of %i g', (work, deadline, minG) => {
    let [left, grams] = [work, 0];
    for (let hour = 0; hour < deadline && left > 0; hour++) {
      const job = jobOf([fitOf('a', solarGrid, {}, hour)], left, deadline);
      if (placeJobs([job], at(hour)).get('job')!.islands.length === 0) continue;
      left--;
      grams += solarGrid(hour);
    }
    expect([left, grams]).toEqual([0, minG]);
  });

  it('says why it waits and until when, and starts at once if no hour is cleaner', () => {
    expect(placeJobs([jobOf([fitOf('a', solarGrid)], 4, 48)], at(0)).get('job')).toMatchObject({
      ...{ islands: [], reason: 'cleaner-later', declinedGPerKWh: 400, nextS: at(9) },
    });
    expect(placed(jobOf([flat('a')], 4, 48, { handOverWh: 100 }))).toEqual(['a: cleanest']);
  });

  it('waits beside another job only if the fleet usually has the time to spare', () => {
    const fits = ['a', 'b'].map((id) => fitOf(id, solarGrid));
    const jobs = ['x', 'y'].map((id) => jobOf(fits, 12, 96, { id }));
    const reasonsAt = (load: number) => [...placeJobs(jobs, at(0), load).values()].map(({ reason }) => reason);
    // Each machine has 12 hours of work in 96, but at a load of 90 % it has only 9.6 to spare.
    expect([reasonsAt(0.25), reasonsAt(0.9)]).toEqual([Array(2).fill('cleaner-later'), Array(2).fill('queue')]);
  });

  it('does not wait with little work left, an unmeasured speed, or a queue behind it', () => {
    const fits = [fitOf('a', solarGrid)];
    expect(placed(jobOf(fits, 0.1, 48))).toEqual(['a: nearly-done']);
    expect(placed(jobOf(fits, 4, 24, { uncertainty: 5 }))).toEqual(['a: deadline']);
    expect(placed(jobOf(fits, 4, 48, { finishByS: at(6) }))).toEqual(['a: queue']);
  });

  it.each([
    // With a critical batch of 8, two, three and four islands are 1.8, 2.45 and 3 times as fast as one.
    [12, 'a'],
    [7, 'a b'],
    [5, 'a b c'],
    [1, 'a b c d'],
  ])('of ten hours gets the fewest islands that meet a deadline in %i', (deadline, islands) => {
    expect(
      placed(
        jobOf(
          [...'abcde'].map((id) => flat(id)),
          10,
          deadline,
        ),
      ),
    ).toEqual([`${islands}: deadline`]);
  });

  it('gives back an island that the deadline no longer needs, and adds none that would gain nothing', () => {
    const fits = [flat('a'), flat('b')];
    const holds = fits.map(({ machine }) => ({ machine: machine.id, sinceS: at(-1) }));
    expect(placed(jobOf(fits, 2, 4, { holds }))).toEqual(['a: deadline']);
    expect(placed(jobOf(fits, 10, 1, { criticalIslands: 0.1 }))).toEqual(['a: deadline']);
  });

  it('chooses by emissions per token, cached base, budget and the owner’s hours', () => {
    const choice = (b: Fit, change: Partial<QueuedJob> = {}) => placed(jobOf([flat('a'), b], 4, 6, change))[0]![0];
    expect(choice(flat('b', 300))).toBe('b');
    expect(choice(fitOf('b', () => 300, {}, 0, 2_000))).toBe('a');
    expect(choice(flat('b', 300), { cached: new Set(['a']), downloadWh: 2_000 })).toBe('a');
    expect(choice(flat('b', 300, { microPerToken: 2 }))).toBe('a');
    expect(choice(flat('b', 300, { isOpen: false }))).toBe('a');
    // Too slow for the deadline.
    expect(choice(flat('b', 0, { tokensPerS: 0.5 }))).toBe('a');
  });

  it('counts only the hours in which a machine is open', () => {
    const chances = Array.from({ length: 72 }, (_, hour) => Number(hour % 24 < 9));
    expect(placed(jobOf([fitOf('a', solarGrid, { chances })], 4, 48))).toEqual(['a: cleanest']);
    expect(placed(jobOf([flat('a', 0, { isOpen: false })], 4, 48))).toEqual([': closed']);
  });

  it('moves only if that saves more than the hand-over costs, and never if it cannot hand over', () => {
    const moved = (gPerKWh: number, change: object = {}) =>
      placed(jobOf([flat('a'), flat('b', gPerKWh)], 4, 8, { ...holding('a'), handOverWh: 300, ...change }))[0]![0];
    expect([moved(390), moved(100), moved(100, holding('a', 0.1)), moved(100, { mayMove: false })]).toEqual([
      ...'abaa',
    ]);
  });

  it('moves a rollout island to a cleaner machine, and keeps the learner', () => {
    const holds = (hours: number) => [
      { machine: 'learner', sinceS: at(-9) },
      { machine: 'rollout', sinceS: at(-hours), isStateless: true },
    ];
    const placedAfter = (other: Fit, hours = 1, deadline = 48): string => {
      const rl = { minIslands: 2, maxIslands: 2, mayMove: false, holds: holds(hours), handOverWh: 300 };
      return placed(jobOf([flat('learner', 500), flat('rollout'), other], 8, deadline, rl))[0]!;
    };
    expect(placedAfter(flat('clean', 100))).toBe('learner clean: cleanest');
    expect([placedAfter(flat('similar', 390)), placedAfter(flat('clean', 100), 0.1)]).toEqual(
      Array(2).fill('learner rollout: stays'),
    );
    expect(placedAfter(flat('slow', 0, { tokensPerS: 0.5 }), 1, 5)).toBe('learner rollout: deadline');
  });

  it('needs a learner and a rollout island together for reinforcement learning', () => {
    const rl = { minIslands: 2, mayMove: false };
    expect(placed(jobOf([flat('a')], 4, 48, rl))).toEqual([': closed']);
    expect(placed(jobOf([flat('a'), flat('b', 500), flat('c')], 4, 48, rl))).toEqual(['a c: cleanest']);
  });
});

describe('several jobs', () => {
  const fits = [flat('a')];

  it('do not all wait for clean hours that suffice for one', () => {
    const job = jobOf([fitOf('a', solarGrid)], 11, 48);
    expect([placed(job), placed(job, job)]).toEqual([[': cleaner-later'], ['a: cleanest', ': busy']]);
  });

  it('give way to one that cannot wait, but not to one without a deadline', () => {
    const flexible = jobOf(fits, 10, 96, holding('a'));
    expect(placed(flexible, jobOf(fits, 10, 11))).toEqual([': busy', 'a: deadline']);
    expect(placed(flexible, jobOf(fits, 10, 0, { deadlineS: null }))[0]).toBe('a: cleanest');
  });

  it('take turns, so that a tight deadline starves nobody', () => {
    const hog = jobOf(fits, 1_000, 1_000, holding('a', 7));
    for (const deadlineS of [at(11), null]) {
      const other = (hours: number) => jobOf(fits, 10, 11, { deadlineS, deniedSinceS: at(-hours) });
      expect(placeJobs([hog, { ...other(5), id: 'other' }], at(0)).get('other')!.isDenied).toBe(true);
      expect(placed(hog, other(6))).toEqual([': busy', 'a: overdue']);
    }
  });
});

describe('an outlook', () => {
  it('repeats past days as scenarios, and makes curtailed power free', () => {
    const history = new EmissionsHistory();
    // Only the first of two days has a clean noon.
    for (let hour = -48; hour < 0; hour++) history.record(at(hour), hour === -36 ? 0 : 400);
    const { gPerKWh, nowGPerKWh } = history.outlook(at(0), { nowGPerKWh: 400, curtailedShare: [0.75] });
    const noon = [...gPerKWh.subarray(12 * SCENARIOS, 13 * SCENARIOS)];
    expect([nowGPerKWh, noon.filter((rate) => rate === 0).length / SCENARIOS]).toEqual([100, 0.5]);
  });
});

describe("a quote's forecast", () => {
  const always = { fromS: at(0), untilS: at(1_000) };
  const windows = [{ ...always, islands: 1, chance: 1, perHourMicro: 1, gPerKWh: 0, microPerToken: 1 }];
  const fits = ['a', 'b'].map((id) => {
    const fit = fitOf(id, solarGrid);
    return { ...fit, machine: { ...fit.machine, offer: { terms: OFFER } }, windows } as unknown as OfferFit;
  });
  const by = (hours: number) => {
    const job = { ...jobOf(fits, 24, hours, { maxIslands: 2 }), fits, hours: [always] };
    const quoted = { ...job, stopsAtS: Number.POSITIVE_INFINITY, isQuoted: true };
    return forecastOf([quoted], at(0), { fromS: at(0), untilS: at(hours) });
  };

  it('falls with the deadline, and uses a second island only if one is too slow', () => {
    expect([30, 48, 96].map((hours) => [by(hours)!.islands, Math.round(by(hours)!.gCO2e)])).toEqual([
      [1, 18 * 400],
      [1, 12 * 400],
      [1, 0],
    ]);
    expect([by(96)!.startsAtS, by(96)!.endsAtS, by(15)!.islands, by(11)]).toEqual([at(9), at(87), 2, undefined]);
  });
});

describe('the comparison with one machine', () => {
  /** Trains at 1 kW in the given hours of the solar grid. */
  function compared(hours: readonly number[], overheadWh = 0, change: Partial<Sample> = {}, stepS = 60) {
    let footprint = NO_FOOTPRINT;
    for (let atS = 0; atS < (hours.at(-1)! + 1) * HOUR_S; atS += stepS) {
      const hour = Math.floor(atS / HOUR_S);
      const [gPerKWh, speedup] = [solarGrid(hour), Number(hours.includes(hour))];
      const leased = speedup === 0 ? [] : [{ watts: 1_000, gPerKWh }];
      const sample = { fleetGPerKWh: gPerKWh, leased, speedup, watts: 1_000, tokensPerS: 1, isMarginal: true };
      footprint = withSample(footprint, { ...sample, ...change }, atS + stepS);
    }
    expect(footprint.reference.length).toBeLessThan(150);
    return comparisonOf(footprint, overheadWh)!;
  }

  it('states a saving and a loss', () => {
    expect(compared([8, 9]).text).toMatch(/^The job emitted 50 % less than one machine.*400 gCO2e against 800 gCO2e/);
    expect(compared([0, 1], 500).text).toMatch(/^The job emitted 25 % more than one machine/);
  });

  it('names start-up as a cause of the loss only for a short job', () => {
    expect(compared([0], 0, { speedup: 0.25 }).text).toContain('The baseline omits start-up');
    expect(compared([0, 1], 500).text).not.toContain('start-up');
  });

  it('claims no saving from average rates, or from a time that was not observed', () => {
    for (const { saving, text } of [compared([8, 9], 0, { isMarginal: false }), compared([8, 9], 0, {}, HOUR_S)])
      expect([saving, text]).toEqual([null, expect.stringContaining('No marginal saving is claimed')]);
    expect(compared([0, 1], 500, { isMarginal: false }).text).toMatch(/emitted more than.*average grid intensity/);
  });
});
