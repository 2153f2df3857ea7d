import { describe, expect, it } from 'vitest';
import { EmissionsHistory, HOUR_S } from '../../../src/energy/queue/outlook.ts';
import { placeJobs } from '../../../src/energy/queue/place-jobs.ts';
import type { Fit, Machine, QueuedJob } from '../../../src/energy/queue/supply.ts';
import { planWakeUps, type WakeRequest } from '../../../src/energy/queue/wake-plan.ts';
import { seededRandom } from '../../../src/util/random.ts';

const at = (hour: number): number => Date.UTC(2027, 0) / 1000 + hour * HOUR_S;
type Rate = (hour: number) => number;
/** 400 g/kWh, and none from 04:00 to 10:00. */
const cleanMorning: Rate = (hour) => (hour % 24 >= 4 && hour % 24 < 10 ? 0 : 400);

/** A machine of 350 W and one token per second, whose provider knows the grid's next three days. */
function fitOf(id: string, rate: Rate, change: Partial<Machine> = {}, hour = 0, nowGPerKWh = rate(hour)): Fit {
  const forecastGPerKWh = Array.from({ length: 72 }, (_, ahead) => rate(hour + ahead));
  const outlook = new EmissionsHistory().outlook(at(hour), { nowGPerKWh, forecastGPerKWh });
  const machine = { id, islands: 1, watts: 350, outlook, ...change };
  return { machine, tokensPerS: 1, microPerToken: 1, isOpen: true };
}

const [RESUME_WH, HAND_OVER_WH] = [27, 57];
const jobOf = (fits: readonly Fit[], change: Partial<QueuedJob> = {}): QueuedJob => ({
  ...{ id: 'job', fits, tokensLeft: 6 * HOUR_S, deadlineS: at(48), finishByS: at(48), uncertainty: 1 },
  ...{ minIslands: 1, maxIslands: 1, mayMove: true, criticalIslands: 4, maxMicroPerToken: 1, holds: [] },
  ...{ cached: new Set(), downloadWh: 0, handOverWh: HAND_OVER_WH, resumeWh: RESUME_WH, deniedSinceS: null, ...change },
});
const TRAINING = { holds: [{ machine: 'a', sinceS: at(-1), isWorking: true }] };
const decide = (job: QueuedJob, load = 0, hour = 0) => placeJobs([job], at(hour), load).get(job.id)!;

describe('a job is not delayed if that is expected to emit more', () => {
  it.each([3, 60, 150])('on random grids, with a machine that draws %i W between jobs', (standbyWatts) => {
    const random = seededRandom(standbyWatts);
    let delayed = 0;
    for (let grid = 0; grid < 30; grid++) {
      const swing = 400 * random.uniform();
      const day = Array.from({ length: 24 }, () => 400 - swing * random.uniform());
      const rate: Rate = (hour) => day[hour % 24]!;
      const resumeG = (RESUME_WH * day.reduce((a, b) => a + b)) / 24_000;
      // The machine draws its standby power in every hour, so only the rest depends on the schedule.
      const hourG = (hour: number): number => ((350 - standbyWatts) * rate(hour)) / 1000;
      let [left, grams, state] = [6, 0, TRAINING as Partial<QueuedJob>];
      for (let hour = 0; left > 0; hour++) {
        const job = jobOf([fitOf('a', rate, { standbyWatts }, hour)], { ...state, tokensLeft: left * HOUR_S });
        const { islands, pausedOn } = decide(job, 0, hour);
        if (islands.length > 0) [left, grams] = [left - 1, grams + hourG(hour) + (state === TRAINING ? 0 : resumeG)];
        else delayed++;
        state = islands.length > 0 ? TRAINING : { pausedOn };
      }
      expect(grams).toBeLessThanOrEqual([0, 1, 2, 3, 4, 5].reduce((sum, hour) => sum + hourG(hour), 1e-9));
    }
    expect(delayed).toBeGreaterThan(0);
  });

  it('since only the power above standby can move to another hour', () => {
    const reasonAt = (standbyWatts: number) =>
      decide(jobOf([fitOf('a', (hour) => (hour < 4 ? 400 : 335), { standbyWatts })], TRAINING)).reason;
    expect([3, 150].map(reasonAt)).toEqual(['cleaner-later', 'cleanest']);
  });

  it('in a full fleet, whose clean hours other jobs would use anyway', () => {
    const job = jobOf([fitOf('a', cleanMorning)]);
    expect([0.25, 0.9].map((load) => decide(job, load).reason)).toEqual(['cleaner-later', 'queue']);
  });

  it('without a signal, even if another machine assumes a lower constant', () => {
    const reasonOf = (hasNoSignal: boolean) =>
      decide(jobOf([fitOf('a', () => 700), { ...fitOf('b', () => 50, { hasNoSignal }), isOpen: false }])).reason;
    expect([false, true].map(reasonOf)).toEqual(['cleaner-later', 'cleanest']);
  });
});

it("follows the live rate, not the hour's forecast", () => {
  const reasonAt = (nowGPerKWh: number) => decide(jobOf([fitOf('a', cleanMorning, {}, 0, nowGPerKWh)])).reason;
  expect([400, 0].map(reasonAt)).toEqual(['cleaner-later', 'cleanest']);
});

describe('a job that waits for cleaner hours', () => {
  const placed = (job: QueuedJob): string => {
    const { islands, reason } = decide(job);
    return islands[0]?.machine.id ?? reason;
  };

  it('pauses in place, unless the machine will be closed then', () => {
    const fit = fitOf('a', cleanMorning);
    expect(decide(jobOf([fit], TRAINING))).toMatchObject({ islands: [], pausedOn: 'a' });
    const chances = Array.from({ length: 72 }, (_, hour) => Number(hour % 24 < 2));
    const { reason, pausedOn } = decide(
      jobOf(
        [
          { ...fit, chances },
          { ...fitOf('b', cleanMorning), isOpen: false },
        ],
        TRAINING,
      ),
    );
    expect([reason, pausedOn]).toEqual(['cleaner-later', undefined]);
  });

  it('resumes there, unless another machine pays for the move', () => {
    const fits = (rate: number) => [fitOf('b', () => rate), fitOf('a', () => 400)];
    expect([380, 100].map((rate) => placed(jobOf(fits(rate), { pausedOn: 'a' })))).toEqual(['a', 'b']);
  });

  it('leaves a sleeping machine that has its state only for its deadline', () => {
    const fits = [fitOf('b', () => 0), { ...fitOf('a', () => 400), isOpen: false }];
    const paused = { pausedOn: 'a', isStateAsleep: true };
    expect([48, 9].map((hour) => placed(jobOf(fits, { ...paused, deadlineS: at(hour) })))).toEqual(['asleep', 'b']);
  });
});

describe('the next wake-up', () => {
  const fits = ['a', 'b', 'c'].map((id) => fitOf(id, cleanMorning, { grid: 'zone' }));
  const hoursOf = (jobs: QueuedJob[], change: Partial<WakeRequest> = {}): number[] => {
    const request = { free: fits.map(({ machine }) => machine), asleep: [], jobs, decisions: placeJobs(jobs, at(0)) };
    return [...planWakeUps({ ...request, expectsRush: false, ...change }, at(0)).values()].map(
      (atS) => (atS - at(0)) / HOUR_S,
    );
  };

  it('is in 45 minutes for one machine of a grid, and in six hours for the others', () => {
    expect(hoursOf([])).toEqual([0.75, 6, 6]);
    const free = fits.map(({ machine }) => ({ ...machine, grid: undefined }));
    expect(hoursOf([], { free })).toEqual([0.75, 0.75, 0.75]);
  });

  it('is in 45 minutes for all where jobs want a machine at once', () => {
    expect(hoursOf([], { expectsRush: true })).toEqual([0.75, 0.75, 0.75]);
  });

  it('is at the first clean hour for as many machines as jobs wait', () => {
    expect(hoursOf([jobOf(fits), jobOf(fits, { id: 'other' })])).toEqual([0.75, 4, 6]);
    expect(hoursOf([jobOf(fits, { pausedOn: 'c' })])).toEqual([0.75, 6, 4]);
  });

  it('is before a paused job stops waiting', () => {
    const dirty = ['a', 'b', 'c'].map((id) => fitOf(id, () => 400, { grid: 'zone' }));
    const job = jobOf(dirty, { pausedOn: 'c', deadlineS: at(11) });
    // 1.1 × 6 hours of work and 3 of reserve leave 1.4.
    expect(hoursOf([job], { decisions: new Map() })[2]).toBeLessThanOrEqual(1.4);
  });
});
