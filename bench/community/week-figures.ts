/** The figures of a simulated week, from the homes' own records, the tenants' views and the audit. */
import type { HostedJob, JobQuote } from '../../src/api/schemas/community.ts';
import { type Figure, median } from '../common/figures.ts';
import {
  IDLE_CAUSES,
  type IdleCause,
  type IslandEvent,
  idleShare,
  idleShares,
  jobIdOf,
  type Sample,
} from './activity.ts';
import type { Findings } from './audit.ts';
import type { Home } from './home.ts';
import { isSound, type Job } from './jobs.ts';

export interface Submission {
  readonly id: string;
  readonly job: Job;
  readonly quote: JobQuote;
  /** Whether every working home had trained a job before the quote. */
  readonly areHomesKnown: boolean;
}

export interface JobOutcome extends Submission {
  readonly view: HostedJob;
  readonly isDownloaded: boolean;
}

export interface WeekOutcome {
  readonly jobs: readonly JobOutcome[];
  readonly homes: readonly Home[];
  readonly samples: readonly Sample[];
  readonly findings: Findings;
  readonly stepsOutsideHours: number;
  readonly unexpectedExits: number;
  /** Describes the week's length and faults. */
  readonly note: string;
}

/** The time that an island may take to start, or wait between steps, before its machine counts as unused. */
const GRACE_MS = 30_000;

const tokensOf = (steps: readonly IslandEvent[]): number => steps.reduce((sum, { tokens = 0 }) => sum + tokens, 0);

export function weekFigures(week: WeekOutcome): readonly Figure[] {
  const sound = week.jobs.filter(({ job }) => isSound(job));
  const finished = new Set(sound.filter(({ isDownloaded }) => isDownloaded).map(({ id }) => id));
  const events = week.homes.flatMap((home) => home.events);
  const { faults, merges, mergedTokens, forfeitedTokens, paidMicro } = week.findings;
  const mergedPercent = (100 * mergedTokens) / tokensOf(events);
  const idle = idleShares(week.samples, events, finished, GRACE_MS);
  const idlePercent = 100 * idle.total;
  const steps = events.filter(({ tokens }) => tokens !== undefined);
  return [
    {
      ...{ id: 'community.finished', value: (100 * finished.size) / sound.length, unit: '%', target: '100 %' },
      met: finished.size === sound.length && week.unexpectedExits === 0,
      note: `${finished.size} of ${sound.length} sound jobs downloaded; ${week.unexpectedExits} unexpected exits; ${week.note}`,
    },
    {
      ...{ id: 'community.lost', value: faults.length, unit: 'faults', target: '0', met: faults.length === 0 },
      note: `${merges} merges, ${paidMicro / 1e6} credits paid, ${forfeitedTokens} of ${mergedTokens} tokens forfeited`,
    },
    {
      ...{ id: 'community.merged', value: mergedPercent, unit: '%', target: '≥ 95 %', met: mergedPercent >= 95 },
      note: `${mergedTokens} of ${tokensOf(events)} trained tokens`,
    },
    coverage(sound, steps, week.findings),
    {
      ...{ id: 'community.idle', value: idlePercent, unit: '%', target: '≤ 5 %', met: idlePercent <= 5 },
      note: `of ${week.samples.flatMap(({ homes }) => homes).length} machine-seconds`,
    },
    ...Object.entries(IDLE_CAUSES).map(([cause, note]) => ({
      id: `community.idle.${cause}`,
      value: 100 * (idle.byCause.get(cause as IdleCause) ?? 0),
      ...{ unit: '%', target: null, met: null, note: `the part of the idle time ${note}` },
    })),
    {
      id: 'community.idle.with-start-up',
      value: 100 * idleShare(week.samples, steps, finished, 2_000),
      ...{ unit: '%', target: null, met: null, note: 'counts every machine without a step for two seconds as unused' },
    },
    quoteError(sound),
    ...quoteRange(sound),
    mishandled(week),
  ];
}

/** Tokens count only as far as the homes have computed them and the server has merged them. */
function coverage(jobs: readonly JobOutcome[], steps: readonly IslandEvent[], { mergedByJob }: Findings): Figure {
  const byJob = Map.groupBy(steps, jobIdOf);
  const percents = jobs.map(
    ({ id, quote }) => (100 * Math.min(mergedByJob.get(id) ?? 0, tokensOf(byJob.get(id) ?? []))) / quote.tokens,
  );
  const value = Math.min(...percents);
  const note = `in ${jobs[percents.indexOf(value)]!.job.name}; at most ${Math.max(...percents).toFixed(1)} %`;
  return { id: 'community.coverage', value, unit: '%', target: '100 %', met: value >= 100, note };
}

/** The error is relative to the quote. A quote without a price counts as 100 % off. */
function quoteError(jobs: readonly JobOutcome[]): Figure {
  const quoted = jobs.filter(({ areHomesKnown }) => areHomesKnown);
  const percents = quoted.map(({ quote: { costMicro }, view }) =>
    costMicro ? 100 * Math.abs(view.spentMicro / costMicro - 1) : 100,
  );
  const value = quoted.length === 0 ? Number.NaN : median(percents);
  const unpriced = quoted.filter(({ quote }) => quote.costMicro === null).length;
  const note = `of ${quoted.length} quotes, ${unpriced} without a price; at most ${Math.max(0, ...percents).toFixed(1)} %`;
  return { id: 'community.quote-error', value, unit: '%', target: '≤ 20 %', met: value <= 20, note };
}

/** A quote without a range has missed, and counts as ±100 % wide. A width is relative to the middle of its range. */
function quoteRange(jobs: readonly JobOutcome[]): readonly Figure[] {
  const quoted = jobs.filter(({ areHomesKnown }) => areHomesKnown);
  const countOf = (isMiss: (spentMicro: number, lowMicro: number, highMicro: number) => boolean): number =>
    quoted.filter(
      ({ quote: { costRange }, view }) => costRange && isMiss(view.spentMicro, costRange.lowMicro, costRange.highMicro),
    ).length;
  const [below, above] = [countOf((spent, low) => spent < low), countOf((spent, _, high) => spent > high)];
  const missing = quoted.filter(({ quote }) => quote.costRange == null).length;
  const within = (100 * (quoted.length - below - above - missing)) / quoted.length;
  const widths = quoted.map(({ quote: { costRange } }) =>
    costRange ? (100 * (costRange.highMicro - costRange.lowMicro)) / (costRange.highMicro + costRange.lowMicro) : 100,
  );
  const width = quoted.length === 0 ? Number.NaN : median(widths);
  return [
    {
      ...{ id: 'community.quote-range', value: within, unit: '%', target: '≥ 90 %', met: within >= 90 },
      note: `of ${quoted.length} jobs cost within their range; ${below} below, ${above} above, ${missing} without one`,
    },
    {
      ...{ id: 'community.quote-range.width', value: width, unit: '± %', target: '≤ 25 %', met: width <= 25 },
      note: `the median; at most ${Math.max(0, ...widths).toFixed(1)} %`,
    },
  ];
}

/** What the server got wrong about the jobs and homes that do not behave. */
function mishandled({ jobs, homes, stepsOutsideHours }: WeekOutcome): Figure {
  const viewOf = (kind: Job['kind']): HostedJob => jobs.find(({ job }) => job.kind === kind)!.view;
  const eventsOf = (flaw: Home['setup']['flaw']) => homes.find(({ setup }) => setup.flaw === flaw)!.events;
  const problems = Object.entries({
    'the unapproved machine started an island': eventsOf('unapproved').length > 0,
    'the night job trained outside its hours': stepsOutsideHours > 0,
    'the oversized job started': viewOf('oversized').startedAtS !== null,
    'the crashes of a job are not explained':
      viewOf('crashing').error === null && viewOf('crashing').status.reason !== 'crashing',
    'a quote differs from the steps of its run file': jobs.some(
      ({ job, quote }) => quote.totalSteps !== job.totalSteps,
    ),
  }).flatMap(([problem, isFound]) => (isFound ? [problem] : []));
  const brokenJobs = new Set(eventsOf('broken').flatMap((event) => jobIdOf(event) ?? [])).size;
  const note = [...problems, `the broken home was tried for ${brokenJobs} jobs`].join('; ');
  return {
    id: 'community.mishandled',
    value: problems.length,
    unit: 'faults',
    target: '0',
    met: problems.length === 0,
    note,
  };
}
