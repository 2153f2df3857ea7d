import { syntheticGrid } from '../../src/energy/grid/synthetic.ts';
import { zoneOf } from '../../src/energy/grid/zones.ts';
import { type IslandEnergyOutlook, planRun } from '../../src/energy/schedule/run-plan.ts';
import { HOUR_MS, type Series, valueAt } from '../../src/energy/series.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { type Losses, lossesOf } from './curtail-training.ts';
import { FORECAST_ERRORS, forecastFrom } from './simulation/forecast.ts';

/**
 * The scenario of curtail-llm (Wiesner et al. 2026, arXiv 2602.22760): three sites, each training while its marginal
 * emissions are below a threshold.
 */
const ZONES = ['US-CAL-CISO', 'US-TEX-ERCO', 'AU-VIC'];
const THRESHOLD_G = 100;
const SITE_W = 200;
const SITE_HOURS = 40;
const TOKENS_PER_WH = 1_000;
/** One run starts in each month. */
const STARTS = 12;
const DAYS = 365;
const FORECAST_HOURS = 48;
const SEED = 11;
/** A short deadline, which rules out waiting for a cleaner season. */
const SOON_DAYS = 7;
/** A model is really trained for every fourth month's run, at `STEPS_PER_HOUR` steps per site-hour. */
const TRAINED_EVERY = 4;
const STEPS_PER_HOUR = 40;
const NOTE = `${SITE_HOURS} site-hours at ${SITE_W} W, mean of runs starting in each month`;

interface Outcome {
  readonly grams: number;
  readonly hours: number;
  /** Fraction of energy used below the threshold. */
  readonly inside: number;
}

/** Returns the fraction of the current hour (0 to 1) for which each site trains. */
type Rule = (nowMs: number, left: number) => readonly number[];

/**
 * Runs the same work under their threshold rule, under our planner with the same end time, and always on in one zone.
 * Both rules see the same synthetic hourly marginal emissions.
 */
export const curtail: Section = {
  id: 'curtail',
  figures: async ({ short }) => {
    const starts = Array.from({ length: short ? 2 : STARTS }, (_, month) => Date.UTC(2025, month, 1));
    const runs = starts.map((startMs) => {
      const toMs = startMs + DAYS * 24 * HOUR_MS;
      const grids = ZONES.map((zone) => syntheticGrid(zoneOf(zone)!, SEED, startMs, toMs).marginalG);
      const theirs = run(grids, startMs, (nowMs) => grids.map((g) => (valueAt(g, nowMs) < THRESHOLD_G ? 1 : 0)));
      const deadlineMs = startMs + theirs.hours * HOUR_MS;
      const soonMs = startMs + SOON_DAYS * 24 * HOUR_MS;
      return {
        theirs,
        ours: run(grids, startMs, planned(grids, deadlineMs, THRESHOLD_G)),
        soon: run(grids, startMs, planned(grids, soonMs)),
        foresight: foresight(grids, SOON_DAYS * 24),
        places: grids.map((grid) =>
          run(
            grids.map(() => grid),
            startMs,
            () => [1, 1, 1],
          ),
        ),
      };
    });
    const mean = (of: (each: (typeof runs)[number]) => number): number =>
      runs.reduce((sum, each) => sum + of(each), 0) / runs.length;
    const figure = (
      id: string,
      value: number,
      unit: string,
      note: string,
      target: string | null = null,
      met: boolean | null = null,
    ): Figure => ({
      id: `energy.curtail.${id}`,
      value,
      unit,
      target,
      met,
      note,
    });
    const grams = (of: (each: (typeof runs)[number]) => Outcome): number => mean((each) => of(each).grams);
    const [theirs, ours, soon] = [grams((each) => each.theirs), grams((each) => each.ours), grams((each) => each.soon)];
    const best = mean(({ places }) => Math.min(...places.map((place) => place.grams)));
    const time = mean((each) => each.ours.hours / each.theirs.hours);
    const over = soon / mean((each) => each.foresight);
    const alwaysOn = 'of always-on emissions in the cleanest of the three zones';
    const losses: Losses[] = [];
    for (const [i, startMs] of starts.filter((_, month) => month % TRAINED_EVERY === 0).entries()) {
      const grids = ZONES.map(
        (zone) => syntheticGrid(zoneOf(zone)!, SEED, startMs, startMs + DAYS * 24 * HOUR_MS).marginalG,
      );
      const sites = { grids, startMs, siteHours: SITE_HOURS, stepsPerHour: STEPS_PER_HOUR, thresholdG: THRESHOLD_G };
      losses.push(await lossesOf(sites, i + 1));
    }
    const lossOf = (of: (each: Losses) => number): number =>
      losses.reduce((sum, each) => sum + of(each), 0) / losses.length;
    const gap = 100 * (lossOf((each) => each.sites / each.central) - 1);
    const trained = `${SITE_HOURS * STEPS_PER_HOUR} steps of a small model, ${losses.length} runs`;
    return [
      figure('threshold.emissions', theirs, 'g', `their rule: below ${THRESHOLD_G} g/kWh; ${NOTE}`),
      figure(
        'threshold.days',
        mean((each) => each.theirs.hours / 24),
        'd',
        'time to completion',
      ),
      figure('threshold.share', (100 * theirs) / best, '%', alwaysOn),
      figure('ours.emissions', ours, 'g', 'maxIntensityGPerKWh per site, plus a plan with the same end time'),
      figure('ours.over-threshold', ours / theirs, '×', 'emissions', '≤ 1 ×', ours <= theirs * (1 + 1e-9)),
      figure('ours.time', time, '×', 'duration relative to theirs; the plan skips hours just below the threshold'),
      figure('soon.emissions', soon, 'g', `plan only, with a ${SOON_DAYS}-day deadline`),
      figure('soon.share', (100 * soon) / best, '%', alwaysOn),
      figure(
        'loss.sites',
        lossOf((each) => each.sites),
        'nats',
        `three sites under the threshold rule: ${trained}`,
      ),
      figure(
        'loss.central',
        lossOf((each) => each.central),
        'nats',
        'one always-on machine, same token count and weight averaging',
      ),
      figure(
        'loss.gap',
        gap,
        '%',
        losses.map(({ sites, central }) => `${sites.toFixed(3)} and ${central.toFixed(3)}`).join('; '),
        '≤ 1 %',
        gap <= 1,
      ),
      figure(
        'loss.extra-energy',
        100 * lossOf((each) => each.extraEnergy),
        '%',
        'for training; idle power not counted',
      ),
      figure(
        'soon.over-foresight',
        over,
        '×',
        'emissions relative to perfect foresight, with realistic forecast errors',
      ),
    ];
  },
};

function run(grids: readonly Series[], startMs: number, rule: Rule): Outcome {
  let [left, grams, inside, hours] = [SITE_HOURS, 0, 0, 0];
  for (; left > 1e-9; hours++) {
    const nowMs = startMs + hours * HOUR_MS;
    if (hours >= DAYS * 24)
      throw new Error(`The work is unfinished after ${DAYS} days: ${left.toFixed(1)} site-hours remain.`);
    const shares = rule(nowMs, left);
    const wanted = shares.reduce((a, b) => a + b, 0);
    // The last hour is only partly used.
    const used = Math.min(1, left / Math.max(1e-12, wanted));
    for (const [site, share] of shares.entries()) {
      const g = valueAt(grids[site]!, nowMs);
      grams += (used * share * SITE_W * g) / 1000;
      if (g < THRESHOLD_G) inside += used * share;
    }
    left -= used * wanted;
  }
  return { grams, hours, inside: inside / SITE_HOURS };
}

/**
 * The schedule that the coordinator would compute from its islands' forecasts.
 * @param limitG the owners' limit on grid carbon intensity (`maxIntensityGPerKWh`)
 */
function planned(grids: readonly Series[], deadlineMs: number, limitG = Number.POSITIVE_INFINITY): Rule {
  return (nowMs, left) => {
    const expected = grids.map((grid, site): IslandEnergyOutlook => {
      const predicted = forecastFrom(grid, {
        issuedMs: nowMs,
        hours: FORECAST_HOURS,
        error: FORECAST_ERRORS.intensity,
        seed: SEED + site,
      });
      // The current hour is known exactly.
      const intensityGPerKWh = [valueAt(grid, nowMs), ...predicted.mid.values.subarray(1)];
      const zeros = intensityGPerKWh.map(() => 0);
      return {
        island: ZONES[site]!,
        tokensPerWh: TOKENS_PER_WH,
        forecast: {
          startS: nowMs / 1000,
          sunW: { low: zeros, mid: zeros, high: zeros },
          gridW: intensityGPerKWh.map((g) => (g < limitG ? SITE_W : 0)),
          intensityGPerKWh,
          pricePerKWh: zeros.map(() => null),
          mostW: SITE_W,
          tokensPerWh: TOKENS_PER_WH,
        },
      };
    });
    const tokensLeft = left * SITE_W * TOKENS_PER_WH;
    const plan = planRun({ tokensLeft, deadlineMs, objective: 'carbon', trust: 'mid' }, expected, nowMs);
    // Without a plan, each site follows its owner's policy.
    return expected.map(({ forecast }, site) =>
      plan.rule === null ? plan.islands[site]!.gridWh[0]! / SITE_W : forecast.gridW[0]! > 0 ? 1 : 0,
    );
  };
}

/** Emissions in grams with perfect foresight: the cleanest hours across all zones. */
function foresight(grids: readonly Series[], hours: number): number {
  const cleanest = grids.flatMap(({ values }) => [...values.subarray(0, hours)]).sort((a, b) => a - b);
  return cleanest.slice(0, SITE_HOURS).reduce((sum, g) => sum + (SITE_W * g) / 1000, 0);
}
