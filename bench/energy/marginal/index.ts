/**
 * Marginal emissions of a community server's jobs, against one machine that starts at once and is off afterwards. The
 * scheduler was tuned on the first year of the series. The figures are of the second.
 */

import { LIFECYCLE_G_PER_KWH } from '../../../src/energy/accounting/index.ts';
import type { Figure } from '../../common/figures.ts';
import type { Section } from '../../common/sections.ts';
import { minRateSum } from './bounds.ts';
import { DAY_STEPS, MISSING, meanAt, type Rates, readRates, STEP_S } from './series.ts';
import { ASSUMED, type Outcome, PARTS, type Scenario, simulate } from './simulate.ts';

const TARGETS = { savingPercent: 27, deadlinesPercent: 99 };
const HEADLINE: Scenario = { slack: 4, load: 0.25, sleeps: true };
const VARIANTS: Readonly<Record<string, readonly [Partial<Scenario>, string]>> = {
  'deadline-2': [{ slack: 2 }, 'deadline 2 ×'],
  'deadline-7': [{ slack: 7 }, 'deadline 7 ×'],
  // No queue with random arrivals is stable at 100 %.
  'full-fleet': [{ load: 0.9 }, "jobs for 90 % of the machines' time"],
  'no-sleep': [{ sleeps: false }, `waiting machines idle at ${ASSUMED.idleW} W`],
  'fleet-16': [{ machines: 16 }, 'the same jobs on 16 machines'],
  'traffic-6': [{ whPerGB: 6 }, 'traffic at 6 Wh/GB'],
  'mixed-queue': [{ expectsRush: true }, 'machines wake at least every 45 minutes, for jobs without a deadline'],
};
/** Where the fleet's overheads exceed the saving, the scheduler is also compared with starting every job at once. */
const LOSING = ['full-fleet', 'no-sleep'];
const SEASONS = ['winter', 'spring', 'summer', 'autumn'] as const;
/** The provider needs ten seconds. The time that a real PC needs to resume and reconnect was not measured. */
const SHORT_WAKE_UP_S = 30;
const DATA_CENTER = { gPerKWh: LIFECYCLE_G_PER_KWH['solar-rooftop'], pue: 1.1 };

const YEAR_STEPS = 365 * DAY_STEPS;
const SHORT_STEPS = 30 * DAY_STEPS;
const WORK_STEPS = ASSUMED.workS / STEP_S;
const STEP_KWH = (ASSUMED.trainW * STEP_S) / 3.6e6;

export const marginal: Section = {
  id: 'marginal',
  async figures({ data, short }) {
    const rates = data === undefined ? undefined : readRates(data);
    if (rates === undefined) {
      console.error(`marginal is skipped: it ${MISSING}.`);
      return [];
    }
    const steps = rates.zones[0]?.length ?? 0;
    if (steps < 2 * YEAR_STEPS) throw new Error(`The series has ${steps} rows, but needs two years.`);
    const first = steps - YEAR_STEPS;
    const run = (change: Partial<Scenario>): Outcome =>
      simulate(rates, { ...HEADLINE, ...change }, first, short ? first + SHORT_STEPS : steps);
    return [
      ...headline(rates, run({})),
      ...Object.entries(VARIANTS).flatMap(([id, [change, note]]) => {
        const outcome = run(change);
        const { slack } = { ...HEADLINE, ...change };
        return [
          percentage(`${id}.saving`, savingOf(rates, outcome), note),
          percentage(`${id}.deadlines`, metOf(outcome), `${outcome.jobs.length} jobs`),
          ...(LOSING.includes(id)
            ? [percentage(`${id}.at-once.saving`, savingOf(rates, run({ ...change, atOnce: true })), 'no job waits')]
            : []),
          ...(change.slack === undefined ? [] : [percentage(`${id}.bound`, boundOf(rates, outcome, slack), BOUND)]),
        ];
      }),
    ];
  },
};

const BOUND = 'perfect foresight, no overheads, no competition for machines';

function headline(rates: Rates, outcome: Outcome): Figure[] {
  const { jobs, grams } = outcome;
  const baselineG = sum(baselineOf(rates, outcome));
  const [saving, met] = [savingOf(rates, outcome), metOf(outcome)];
  const share = (series: Float64Array): number => (100 * sum(series)) / baselineG;
  const cleanest = Math.min(...rates.zones.map((zone) => sum(baselineOf({ ...rates, zones: [zone] }, outcome))));
  const dataCenterG = jobs.length * WORK_STEPS * STEP_KWH * DATA_CENTER.pue * DATA_CENTER.gPerKWh;
  const note = `${jobs.length} jobs of 24 h, deadline 4 ×, ${ASSUMED.machines} machines, a quarter full; simulated`;
  return [
    {
      ...percentage('saving', saving, note),
      target: `≥ ${TARGETS.savingPercent}`,
      met: saving >= TARGETS.savingPercent,
    },
    {
      ...percentage('deadlines', met, ''),
      target: `≥ ${TARGETS.deadlinesPercent}`,
      met: met >= TARGETS.deadlinesPercent,
    },
    percentage('bound', boundOf(rates, outcome, HEADLINE.slack), BOUND),
    percentage(
      'bound-8',
      boundOf(rates, outcome, HEADLINE.slack, ASSUMED.machines),
      'perfect foresight, no overheads, eight machines, one per job',
    ),
    figure('baseline', baselineG / jobs.length, 'gCO2e', "per job, at the zones' mean rate"),
    ...PARTS.map((part) => percentage(`part.${part}`, share(grams[part]), "of the baseline's emissions")),
    figure('starts', sum(jobs.map(({ handOvers }) => handOvers)) / jobs.length, '', 'per job, on any machine'),
    figure('resumes', sum(jobs.map(({ resumes }) => resumes)) / jobs.length, '', 'per job, where it had paused'),
    figure('wake-ups', outcome.wakeUpsPerDay, '', 'per machine and day, without work'),
    ...SEASONS.flatMap((season, i) => {
      const isIn = (step: number): boolean =>
        Math.floor(((new Date(1000 * (rates.startS + step * STEP_S)).getUTCMonth() + 1) % 12) / 3) === i;
      const value = savingOf(rates, outcome, isIn);
      return Number.isFinite(value) ? [percentage(`${season}.saving`, value, 'by the time of the emissions')] : [];
    }),
    percentage('without-network.saving', saving + share(grams.network), 'if traffic adds no energy to the network'),
    percentage(
      'short-wake-ups.saving',
      saving + (100 * outcome.wakeUpG * (1 - SHORT_WAKE_UP_S / ASSUMED.pollS)) / baselineG,
      `if a wake-up without work lasts ${SHORT_WAKE_UP_S} s`,
    ),
    percentage(
      'cleaner-zone.saving',
      100 - ((100 - saving) * baselineG) / cleanest,
      'the baseline in the cleaner zone',
    ),
    percentage(
      'data-center.saving',
      100 * (1 - dataCenterG / baselineG),
      `one such machine at an assumed ${DATA_CENTER.gPerKWh} g/kWh and PUE ${DATA_CENTER.pue}`,
    ),
  ];
}

const figure = (id: string, value: number, unit: string, note: string): Figure => ({
  ...{ id: `energy.marginal.${id}`, value, unit, note },
  ...{ target: null, met: null },
});
const percentage = (id: string, value: number, note: string): Figure => figure(id, value, '%', note);

function sum(values: ArrayLike<number>, isIn: (step: number) => boolean = () => true): number {
  let total = 0;
  for (let step = 0; step < values.length; step++) if (values[step] !== 0 && isIn(step)) total += values[step]!;
  return total;
}

/** gCO2e by step. The baseline is in either zone with equal probability, and has no overhead of any kind. */
function baselineOf(rates: Rates, { jobs }: Outcome): Float64Array {
  const grams = new Float64Array(rates.zones[0]!.length);
  for (const { arrivalStep } of jobs)
    for (let step = arrivalStep; step < arrivalStep + WORK_STEPS; step++)
      grams[step]! += STEP_KWH * meanAt(rates, step);
  return grams;
}

/** A late job trains on to its end. Work that is left at the end of the series is charged at the baseline's mean. */
export function savingOf(rates: Rates, outcome: Outcome, isIn?: (step: number) => boolean): number {
  const { jobs, grams } = outcome;
  const emitted = sum(PARTS.map((part) => sum(grams[part], isIn)));
  const leftShare = sum(jobs.map(({ tokensLeft }) => tokensLeft)) / (jobs.length * ASSUMED.workS * ASSUMED.tokensPerS);
  return 100 * (1 - emitted / sum(baselineOf(rates, outcome), isIn) - leftShare);
}

const metOf = ({ jobs }: Outcome): number =>
  (100 * jobs.filter(({ endS, deadlineS }) => endS <= deadlineS).length) / jobs.length;

/** Each job takes the cleanest steps before its deadline, in whichever zone. @param machines by default unlimited */
export function boundOf(rates: Rates, outcome: Outcome, slack: number, machines = Number.POSITIVE_INFINITY): number {
  const arrivalSteps = outcome.jobs.map(({ arrivalStep }) => arrivalStep);
  const demand = { arrivalSteps, workSteps: WORK_STEPS, windowSteps: slack * WORK_STEPS };
  const grams = STEP_KWH * minRateSum(rates, demand, machines / rates.zones.length);
  return 100 * (1 - grams / sum(baselineOf(rates, outcome)));
}
