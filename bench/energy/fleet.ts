import { type Fleet, YEAR_HOURS } from '../../src/energy/simulate/fleet.ts';
import { seeded } from '../../test/energy/schedule/islands.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { readRealTraces } from './real-traces.ts';
import { drawFleet, type RealTraces } from './simulation/draw-fleet.ts';
import { leastPossibleG } from './simulation/foresight.ts';
import { planned } from './simulation/planned.ts';
import { type FleetJob, type FleetOutcome, runFleet } from './simulation/run-fleet.ts';
import { alwaysOn, fedZeroLike, greedyGreen, sunOnly } from './simulation/strategies.ts';

/** A held-out seed. Our policy was tuned on seeds 7 and 101, and on the other half of the real households. */
export const SEED = 2026;
const HOMES_PER_ZONE = 7;
/** 20,000 tokens/s at 360 W. */
const TOKENS_PER_WH = 200_000;
/** The always-on baseline takes half a year, so a strategy that is twice as slow spans all seasons. */
const ALWAYS_ON_HOURS = YEAR_HOURS / 2;
const SLOWER = 2;
/** Leaves a margin of one or two days. */
const DEADLINE_HOURS = SLOWER * ALWAYS_ON_HOURS * 0.995;
const BILLION = 1e9;

/** Simulates five strategies hour by hour, with the same homes and token count. */
export const fleet: Section = {
  id: 'fleet',
  figures: async (options) => {
    const homes = heldOutFleet(options.data, options.short ? 1 : HOMES_PER_ZONE);
    const machinesW = homes.homes.reduce((sum, { machineW }) => sum + machineW, 0);
    const job = { tokens: machinesW * ALWAYS_ON_HOURS * TOKENS_PER_WH, tokensPerWh: TOKENS_PER_WH };
    // Real islands send a forecast every hour, which takes minutes to simulate for a year.
    const forecastHours = 6;
    const outcomes = {
      'always-on': runFleet(homes, job, alwaysOn()),
      greedy: runFleet(homes, job, greedyGreen(1 / SLOWER)),
      'sun-only': runFleet(homes, job, sunOnly()),
      fedzero: runFleet(homes, job, fedZeroLike(0.5, seeded(SEED))),
      ours: runFleet(homes, job, planned(homes, { ...job, deadlineHours: DEADLINE_HOURS, seed: SEED, forecastHours })),
    };
    const data = options.data === undefined ? '' : '.data';
    const strategies = Object.entries(outcomes).flatMap(([id, outcome]) =>
      figuresOf(`energy.fleet${data}.${id}`, outcome, job, DESCRIPTIONS[id as keyof typeof outcomes]),
    );
    return [
      {
        ...plain(`energy.fleet${data}.energy`, (job.tokens / TOKENS_PER_WH / job.tokens) * 1e6, 'kWh'),
        note: `per 10⁹ tokens, for every strategy; ${homes.homes.length} simulated homes, ${homes.zones.length} zones, seed ${SEED}`,
      },
      ...strategies,
      ...targets(`energy.fleet${data}`, homes, job, outcomes),
    ];
  },
};

/** Homes that no policy was tuned on, with the real traces of the folder `data` if given. */
export function heldOutFleet(data: string | undefined, homesPerZone: number): Fleet {
  const real = data === undefined ? undefined : readRealTraces(data);
  return drawFleet({
    homesPerZone,
    seed: SEED,
    startMs: Date.UTC(real === undefined ? 2025 : 2024, 0),
    ...(real === undefined ? {} : { real: { ...real, ...heldOut(real) } }),
  });
}

const heldOut = ({ households }: RealTraces): Pick<RealTraces, 'households'> =>
  households === undefined ? {} : { households: households.filter((_, i) => i % 2 === 1) };

const DESCRIPTIONS = {
  'always-on': 'the baseline: every machine trains every hour, on sun, battery or grid',
  greedy: 'each hour, the half of the machines with the lowest carbon intensity',
  'sun-only': 'the default policy of real islands (mode sun, battery first)',
  fedzero: 'FedZero-style: one-hour rounds on surplus solar power, at most half of the homes',
  ours: 'the planner and policy of real runs with energy.plan, without a limit on islands',
} as const;
type Outcomes = Readonly<Record<keyof typeof DESCRIPTIONS, FleetOutcome>>;

const plain = (id: string, value: number, unit: string): Figure => ({
  id,
  value,
  unit,
  target: null,
  met: null,
  note: '',
});

function figuresOf(id: string, { books, days, balance }: FleetOutcome, { tokens }: FleetJob, description: string) {
  const per = BILLION / tokens;
  return [
    { ...plain(`${id}.attributional`, books.attributionalG * per, 'g'), note: `per 10⁹ tokens; ${description}` },
    {
      ...plain(`${id}.counterfactual`, books.counterfactualG * per, 'g'),
      note: 'extra import × its average intensity',
    },
    { ...plain(`${id}.extra-import`, (books.extraImportWh * per) / 1000, 'kWh'), note: 'per 10⁹ tokens' },
    {
      ...plain(`${id}.cost`, books.cost * per, 'units'),
      note: 'extra import at a mean of 0.25 per kWh, lost export at 0.08',
    },
    { ...plain(`${id}.days`, days, 'd'), note: 'time to completion' },
    {
      ...plain(`${id}.fairness`, balance, ''),
      note: "Jain's index of each home's energy use relative to its annual surplus",
    },
  ];
}

/** Marginal emissions of the extra import, plus those of the power plants that replace the lost export. */
const withLostExportG = ({ books }: FleetOutcome): number => books.counterfactualMarginalG + books.lostExportMarginalG;

const percentLess = (value: number, baseline: number): number => 100 * (1 - value / baseline);

/** Savings against the same homes training continuously. Real traces have no marginal intensity, which gives NaN. */
export function savingsOf(outcome: FleetOutcome, always: FleetOutcome) {
  return {
    counterfactual: percentLess(outcome.books.counterfactualG, always.books.counterfactualG),
    attributional: percentLess(outcome.books.attributionalG, always.books.attributionalG),
    withLostExport: percentLess(withLostExportG(outcome), withLostExportG(always)),
    time: outcome.days / always.days,
  };
}

function targets(id: string, homes: Fleet, { tokens }: FleetJob, outcomes: Outcomes): readonly Figure[] {
  const { 'always-on': always, 'sun-only': sun, greedy, ours } = outcomes;
  const zonesMeanG = homes.zones.reduce((sum, { averageG }) => sum + mean(averageG), 0) / homes.zones.length;
  const gridOnlyG = (always.computeWh / 1000) * zonesMeanG;
  const noted = (name: string, value: number, unit: string, note: string): Figure => ({
    ...plain(`${id}.${name}`, value, unit),
    note,
  });
  const atLeast = (name: string, value: number, note: string): Figure => ({
    ...noted(name, value, '%', note),
    target: 'at least 95 %',
    met: value >= 95,
  });
  const atMost = (name: string, value: number, max: number, note: string): Figure => ({
    ...noted(name, value, '×', note),
    target: `at most ${max} ×`,
    met: value <= max,
  });
  const [planned, byDefault] = [savingsOf(ours, always), savingsOf(sun, always)];
  const baseline = 'against the same homes always on';
  const lostExport = 'marginal intensity, lost export included';
  const [withPlan, real] = ['energy.plan', 'default policy of real islands'];
  const overGreedy = `${withPlan} relative to greedy`;
  return [
    noted('sun-only.less.counterfactual', byDefault.counterfactual, '%', `${real}, ${baseline}: extra grid import`),
    noted('sun-only.less.attributional', byDefault.attributional, '%', 'the same, by source'),
    noted('sun-only.less.with-lost-export', byDefault.withLostExport, '%', `the same, ${lostExport}`),
    noted('sun-only.time', byDefault.time, '×', `${real} relative to always on`),
    atLeast('less.counterfactual', planned.counterfactual, `${withPlan}, ${baseline}: extra grid import`),
    noted(
      'less.possible',
      percentLess(leastPossibleG(homes, 1 / SLOWER), always.books.counterfactualG),
      '%',
      `upper bound within a year with perfect foresight, ${baseline}`,
    ),
    atLeast('less.attributional', planned.attributional, `${withPlan}, ${baseline}: by source`),
    noted('less.with-lost-export', planned.withLostExport, '%', `the same, ${lostExport}`),
    atMost('time', planned.time, SLOWER, `${withPlan} relative to always on`),
    atMost('over-greedy.counterfactual', ours.books.counterfactualG / greedy.books.counterfactualG, 1, overGreedy),
    atMost('over-greedy.attributional', ours.books.attributionalG / greedy.books.attributionalG, 1, overGreedy),
    atMost('over-greedy.time', ours.days / greedy.days, 1, overGreedy),
    noted(
      'less-than-grid-only.counterfactual',
      percentLess(ours.books.counterfactualG, gridOnlyG),
      '%',
      `not like for like: ${withPlan} against machines without panels, at ${zonesMeanG.toFixed(0)} g/kWh`,
    ),
    ...(['always-on', 'sun-only', 'ours'] as const).map((name) =>
      noted(
        `${name}.with-lost-export`,
        (withLostExportG(outcomes[name]) * BILLION) / tokens,
        'g',
        `per 10⁹ tokens; ${lostExport}`,
      ),
    ),
  ].filter(({ value }) => !Number.isNaN(value));
}

const mean = (values: Float64Array): number => values.reduce((sum, value) => sum + value, 0) / values.length;
