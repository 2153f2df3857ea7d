import { SUSTAINABLE_WEB_DESIGN } from '../../../src/energy/accounting/network.ts';
import { type Fleet, YEAR_HOURS } from '../../../src/energy/simulate/fleet.ts';
import type { Figure } from '../../common/figures.ts';
import type { Section } from '../../common/sections.ts';
import { heldOutFleet, SEED } from '../fleet.ts';
import { confirm } from './confirm.ts';
import {
  alwaysOnGrams,
  comparableFleet,
  foresightG,
  type Grams,
  gramsBy,
  IDLE_W,
  LOST_SHARE,
  MACHINE_W,
  type PlannedRun,
  plannedRun,
  ROUND_BYTES,
  SLOWER,
  type SteadyRun,
  steadyRuns,
  WORLD_G_PER_KWH,
} from './scenario.ts';

const TARGET_PERCENT = 85;
/** If perfect foresight saves less than the target, this share of its saving is the target. */
const BOUND_SHARE = 0.95;
/** Google's fleet in the second quarter of 2021 (CNBC, 13 April 2022). */
const PUE = 1.1;
/** Sweden in 2023 (Our World in Data, as listed by CodeCarbon). */
const CLEAN_G_PER_KWH = 41;
const METHODS: Readonly<Record<keyof Grams, readonly [id: string, meaning: string]>> = {
  average: ['average', 'extra grid import at average intensity'],
  bySource: ['by-source', 'attributional, solar power at 41 g/kWh'],
  marginal: ['marginal', 'extra import and lost export at an assumed marginal intensity'],
};

/** Emissions to reach one held-out loss, in 16 simulated homes and in data centers. Progress is modelled. */
export const toLoss: Section = {
  id: 'to-loss',
  figures: async (options) => {
    const fleet = comparableFleet(heldOutFleet(options.data, 1));
    const starts = options.short ? 2 : 12;
    const firstHours = Array.from({ length: starts }, (_, i) => Math.floor((i * YEAR_HOURS) / starts / 24) * 24);
    const steady = steadyRuns(fleet.homes.length);
    // One island always needs the least energy, so "best" must also value time.
    const baseline = steady.reduce((a, b) => (a.hours * a.islandHours <= b.hours * b.islandHours ? a : b));
    const slowest = steady.find(({ hours }) => hours <= SLOWER * baseline.hours)!;
    const runs = (idleW: number, limitsIslands: boolean): readonly PlannedRun[] =>
      firstHours.map((firstHour) => plannedRun(fleet, baseline, { firstHour, seed: SEED, idleW, limitsIslands }));
    const planned = runs(IDLE_W, true);
    const ours = meanGrams(planned.map(({ grams }) => grams));
    const always = homesAlwaysOn(fleet, baseline, firstHours);
    const bound = percentLess(mean(firstHours.map((hour) => foresightG(fleet, baseline, hour))), always.any.average);
    const target = bound < TARGET_PERCENT ? BOUND_SHARE * bound : TARGET_PERCENT;
    const saving = percentLess(ours.average, always.any.average);
    const time = Math.max(...planned.map(({ hours }) => hours)) / baseline.hours;
    const dataCenter = (gPerKWh: number, marginalGPerKWh: number): Grams => {
      const kWh = (PUE * slowest.islandHours * (MACHINE_W + IDLE_W)) / 1000;
      return { average: kWh * gPerKWh, bySource: kWh * gPerKWh, marginal: kWh * marginalGPerKWh };
    };
    const marginalG = mean(fleet.zones.map((zone) => mean([...zone.marginalG!])));
    const traces = options.data === undefined ? 'synthetic' : 'real';
    const center = `${slowest.islands} of the same machines (assumed), PUE ${PUE} (Google 2021), no idle time or network`;
    const against = (id: string, grams: Grams, note: string): readonly Figure[] => [
      ...byMethod(id, grams, 'g', note),
      ...byMethod(
        `${id}.saving`,
        gramsBy((method) => percentLess(ours[method], grams[method])),
        '%',
        'negative: the planned run emits more',
      ),
    ];
    const variant = (id: string, variants: readonly PlannedRun[], note: string): readonly Figure[] =>
      byMethod(id, meanGrams(variants.map(({ grams }) => grams)), 'g', note);
    return [
      {
        ...figure(
          'saving',
          saving,
          '%',
          `modelled progress, ${traces} traces, ${starts} starts; ${METHODS.average[1]}`,
        ),
        target: `at least ${target.toFixed(1)} %`,
        met: saving >= target && time <= SLOWER,
      },
      figure('saving.bound', bound, '%', `perfect foresight; below ${TARGET_PERCENT} %, 95 % of it is the target`),
      { ...figure('time', time, '×', 'the slowest start'), target: `at most ${SLOWER} ×`, met: time <= SLOWER },
      figure('work', mean(planned.map(({ islandHours }) => islandHours)) / baseline.islandHours, '×', 'tokens trained'),
      ...byMethod(
        'planned',
        ours,
        'g',
        `${fleet.homes.length} homes; assumed: ${MACHINE_W} W plus ${IDLE_W} W idle, ${100 * LOST_SHARE} % lost work, ${ROUND_BYTES / 1e6} MB each way per hour at ${SUSTAINABLE_WEB_DESIGN.whPerGB} Wh/GB (${SUSTAINABLE_WEB_DESIGN.source})`,
      ),
      ...variant('planned.unlimited', runs(IDLE_W, false), 'the plan without a limit on islands'),
      ...variant('planned.no-idle', runs(0, true), 'machines that draw nothing but their training power above idle'),
      ...against('homes', always.any, `${baseline.islands} average homes always on: the lowest energy × time`),
      ...against('homes-slow', homesAlwaysOn(fleet, slowest, firstHours).any, `${slowest.islands}: the fewest in time`),
      ...against('homes-cleanest', always.cleanest, `the ${baseline.islands} cleanest homes, chosen in hindsight`),
      ...against(
        'center-average',
        dataCenter(WORLD_G_PER_KWH, marginalG),
        `${center}; ${WORLD_G_PER_KWH} g/kWh (world, IEA 2019), marginal ${marginalG.toFixed(0)} (the homes' mean)`,
      ),
      ...against(
        'center-clean',
        dataCenter(CLEAN_G_PER_KWH, CLEAN_G_PER_KWH),
        `the same at ${CLEAN_G_PER_KWH} g/kWh (Sweden 2023, Our World in Data), assumed also as marginal`,
      ),
      ...(options.short ? [] : await confirmed(baseline, planned[0]!)),
    ];
  },
};

/** The emissions of a steady run in homes picked at random, and in the cleanest homes of each start. */
function homesAlwaysOn(fleet: Fleet, { islands, hours }: SteadyRun, firstHours: readonly number[]) {
  const starts = firstHours.map((firstHour) => alwaysOnGrams(fleet, hours, firstHour));
  const total = (homes: readonly Grams[]): Grams => gramsBy((method) => islands * meanGrams(homes)[method]);
  return {
    any: total(starts.flat()),
    cleanest: total(starts.flatMap((homes) => homes.toSorted((a, b) => a.average - b.average).slice(0, islands))),
  };
}

async function confirmed(baseline: SteadyRun, run: PlannedRun): Promise<readonly Figure[]> {
  const { always, planned } = await confirm(baseline, run, 1);
  const gap = 100 * (planned.loss / always.loss - 1);
  const note = `real training on the first start's schedule, one seed: ${planned.loss.toFixed(4)} against ${always.loss.toFixed(4)} always on`;
  return [
    { ...figure('confirmed.loss-gap', gap, '%', note), target: '≤ 1 %', met: gap <= 1 },
    figure('confirmed.lost-work', percentLess(planned.mergedTokens, planned.trainedTokens), '%', 'tokens not merged'),
  ];
}

const figure = (id: string, value: number, unit: string, note: string): Figure => ({
  ...{ id: `energy.to-loss.${id}`, value, unit, note },
  target: null,
  met: null,
});

/** One figure for each accounting method. The first carries `note`. */
const byMethod = (id: string, values: Grams, unit: string, note: string): readonly Figure[] =>
  Object.entries(METHODS).map(([method, [name, meaning]], i) =>
    figure(`${id}.${name}`, values[method as keyof Grams], unit, i === 0 ? note : meaning),
  );

const mean = (values: readonly number[]): number => values.reduce((a, b) => a + b, 0) / values.length;
const meanGrams = (all: readonly Grams[]): Grams => gramsBy((method) => mean(all.map((grams) => grams[method])));
const percentLess = (value: number, baseline: number): number => 100 * (1 - value / baseline);
