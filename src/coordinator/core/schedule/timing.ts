import { emptyMap, entryOf, withEntry } from '../persistent-map.ts';
import type { Island, MergedUpdate } from '../state.ts';
import type { Transition } from '../transition.ts';
import { countsMeanSteps } from './round-state.ts';
import { trainingIslands } from './schedule.ts';
import type { Counters, IslandTiming, MeasuredSchedule } from './schedule-state.ts';

/**
 * Measures steps, merges and validations once per merge, for `round-plan.ts` and `intervals.ts`. The inputs are the
 * islands' progress counters and the times of logged events, so a replay measures the same. Reported times are bounded
 * by the coordinator's clock, and one island cannot lengthen the rounds by claiming to wait.
 */

const NEVER = { atMs: 0, runStep: 0, costMs: 0 };
const UNMEASURED: MeasuredSchedule = {
  islands: emptyMap,
  exchangeMs: 0,
  blockedMs: 0,
  validation: NEVER,
  checkpoint: NEVER,
};
const NO_COUNTERS: Counters = { tokens: 0, computeS: 0, waitS: 0, exchangeS: 0, evaluateS: 0 };

/** Until a whole exchange is seen: its time relative to the upload, which the merge and the download follow. */
const FIRST_EXCHANGE_UPLOADS = 2.5;
export const MIN_EXCHANGE_UPLOADS = 1.5;
/** While overlap hides the exchange, its time is unknown. The estimate then decays until an island waits again. */
const HIDDEN_DECAY = 0.9;
/** Limits the effect of one outage. */
const MAX_EXCHANGE_GROWTH = 3;
/** A shorter wait, as a share of the round, is scheduling noise. */
const MIN_WAIT_SHARE = 0.01;
/** Time that the counters do not explain counts as throttling by the owner, if it is this long and this large a share. */
const MIN_THROTTLED_MS = 2_000;
const MIN_THROTTLED_SHARE = 0.1;

interface Sample {
  readonly timing: IslandTiming;
  readonly blockedMs: number;
  readonly validationMs: number;
  /** The previous exchange as this island saw it: null if overlap hid it, undefined if the round was interrupted. */
  readonly exchangeMs?: number | null;
}

/** The measurements after the round that ends with these updates. Linear in the number of islands. */
export function measureRound(tx: Transition, updates: readonly MergedUpdate[], runStep: number): MeasuredSchedule {
  const before = tx.state.schedule ?? UNMEASURED;
  const advanced = runStep - tx.state.fragments[0]!.runStep;
  const updateOf = new Map(updates.map((update) => [update.island, update]));
  const tokensPerStep = upperMedian(updates.flatMap(({ tokens, steps }) => (steps > 0 ? [tokens / steps] : [])));
  const samples: Sample[] = [];
  let { islands } = before;
  for (const name of new Set([...updateOf.keys(), ...trainingIslands(tx.state).map(({ name }) => name)])) {
    const update = updateOf.get(name);
    const sample = sampleOf(tx, before, tx.islandOf(name), update, tokensPerStep);
    // An island continues in its data where its merged steps ended.
    const lead = countsMeanSteps(tx) && update !== undefined ? update.steps - advanced : 0;
    islands = withEntry(islands, name, { ...sample.timing, dataLead: sample.timing.dataLead + lead });
    samples.push(sample);
  }
  const uploadMs = upperMedian(updates.flatMap(({ island }) => tx.islandOf(island).answerMs ?? []));
  // In short rounds, most of the time to an upload is the rest of a step, which the download does not repeat.
  const minUploads = tx.settings.outer.targetRounds === undefined ? MIN_EXCHANGE_UPLOADS : 1;
  const maxValidationMs = (tx.state.evaluateMs ?? 0) * tx.settings.evaluation.parts;
  const validationMs = samples.reduce((max, sample) => Math.max(max, sample.validationMs), 0);
  return {
    ...before,
    islands,
    exchangeMs: exchangeMsOf(before.exchangeMs, uploadMs, minUploads, samples),
    blockedMs: smoothed(before.blockedMs || null, lowerMedian(samples.map(({ blockedMs }) => blockedMs))),
    validation: { ...before.validation, costMs: Math.min(maxValidationMs, before.validation.costMs + validationMs) },
  };
}

/** @param tokensPerStep of the other islands, for one that is too slow to have an update in this merge */
function sampleOf(
  tx: Transition,
  schedule: MeasuredSchedule,
  island: Island,
  update: MergedUpdate | undefined,
  tokensPerStep: number,
): Sample {
  const known: IslandTiming = entryOf(schedule.islands, island.name) ?? {
    counters: NO_COUNTERS,
    stepMs: null,
    dataLead: 0,
  };
  const { tokens, computeS, waitS, exchangeS, evaluateS } = island.progress ?? NO_COUNTERS;
  const counters = { tokens, computeS, waitS, exchangeS, evaluateS };
  // Counters restart with the island's process.
  const from = computeS < known.counters.computeS ? NO_COUNTERS : known.counters;
  const spentMs = (key: Exclude<keyof Counters, 'tokens'>): number => 1_000 * Math.max(0, counters[key] - from[key]);
  const ended = island.due[0] !== null && island.expected[0] === true ? island.roundEnd : undefined;
  const timing = { ...known, counters, ended, waitedMs: spentMs('waitS') };
  const costs = { blockedMs: spentMs('exchangeS'), validationMs: spentMs('evaluateS') };
  const hasSteps = update !== undefined && update.steps > 0;
  const work = hasSteps ? update : { steps: 1, tokens: tokensPerStep };
  const computeMs = (spentMs('computeS') * work.tokens) / (tokens - from.tokens);
  if (!(computeMs > 0 && Number.isFinite(computeMs))) return { timing, ...costs };
  const withBusy = (busyMs: number): IslandTiming => ({
    ...timing,
    stepMs: smoothed(known.stepMs, Math.max(MIN_STEP_MS, Math.min(busyMs, tx.trainedMs) / work.steps)),
  });
  if (!hasSteps || ended === undefined || known.ended === undefined) return { timing: withBusy(computeMs), ...costs };
  // From the end of one round to the end of the next, the island took the update's steps and waited for one merge.
  const cycleMs = ended.atMs - known.ended.atMs;
  const idleMs = Math.max(0, cycleMs - computeMs - costs.validationMs);
  const waitedMs = Math.min(spentMs('waitS'), idleMs);
  // The wait for the others after the previous round is in this cycle, but was counted before the previous merge.
  const unexplainedMs = idleMs - waitedMs - (known.waitedMs ?? 0) - costs.blockedMs;
  const hasSaved = tx.state.checkpointMerges === tx.state.merges;
  const isThrottled = !hasSaved && unexplainedMs > Math.max(MIN_THROTTLED_MS, MIN_THROTTLED_SHARE * computeMs);
  const { slackMs } = known.ended;
  // Islands behind a relay, of early releases or with recomputed rounds wait although they were offered overlap.
  const cannotOverlap = slackMs === 0 && ended.slackMs === 0 && (schedule.plan?.overlapMs ?? 0) > 0;
  return {
    timing: withBusy(computeMs + (isThrottled ? unexplainedMs : 0)),
    validationMs: costs.validationMs,
    blockedMs: Math.min(idleMs, costs.blockedMs + (cannotOverlap ? waitedMs : 0)),
    exchangeMs: slackMs > 0 && waitedMs < MIN_WAIT_SHARE * cycleMs ? null : Math.min(cycleMs, slackMs + waitedMs),
  };
}

const MIN_STEP_MS = 0.001;

/** The island that finishes last waits only for the exchange, and all others wait longer. */
function exchangeMsOf(beforeMs: number, uploadMs: number, minUploads: number, samples: readonly Sample[]): number {
  if (beforeMs === 0) return FIRST_EXCHANGE_UPLOADS * uploadMs;
  const seen = samples.flatMap(({ exchangeMs }) => (exchangeMs === undefined ? [] : [exchangeMs]));
  const minMs = minUploads * uploadMs;
  if (seen.length === 0) return Math.max(minMs, beforeMs);
  if (seen.includes(null)) return Math.max(minMs, HIDDEN_DECAY * beforeMs);
  const seenMs = seen.reduce<number>((min, ms) => Math.min(min, ms!), MAX_EXCHANGE_GROWTH * beforeMs);
  // The estimate rises at once and falls slowly, because a round that is too short leaves devices idle.
  return Math.max(minMs, seenMs, smoothed(beforeMs, seenMs));
}

const smoothed = (before: number | null, now: number): number => (before === null ? now : 0.3 * before + 0.7 * now);

const ascending = (values: readonly number[]): readonly number[] => values.toSorted((a, b) => a - b);
export const lowerMedian = (values: readonly number[]): number => ascending(values)[(values.length - 1) >> 1] ?? 0;
export const upperMedian = (values: readonly number[]): number => ascending(values)[values.length >> 1] ?? 0;
