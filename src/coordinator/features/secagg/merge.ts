import { boundedExamples, maxWeightRatioOf, wholeExamplesOf } from '../../../exchange/outer/example-weights.ts';
import { weightInMerge } from '../../../exchange/outer/merge.ts';
import { innerStepsAt, type OuterSettings } from '../../../exchange/outer/settings.ts';
import { nextClip } from '../../../exchange/privacy/differential/adaptive-clip.ts';
import {
  countHiding,
  MAX_COMPLETE_SITES,
  MAX_SUM_SITES,
  type Sum,
  trainedSteps,
} from '../../../exchange/protocol/secure-sum.ts';
import type { Event } from '../../core/events.ts';
import { sumsOf } from '../../core/membership/sampling.ts';
import { merge } from '../../core/merge/merging.ts';
import { discardRound } from '../../core/merge/updates.ts';
import { entriesOf, entryOf, has, keysOf, valuesOf } from '../../core/persistent-map.ts';
import { trainingIslands } from '../../core/schedule/schedule.ts';
import type { FragmentState, Island, Pulling, RunState } from '../../core/state.ts';
import type { MergeHooks, Transition } from '../../core/transition.ts';

/**
 * Merge decisions for secure aggregation (`privacy/`). All participants are pulled together, because they share
 * pairwise masks. Before the merge, a committee of them supplies the masks that do not cancel.
 */
export const secaggHooks: MergeHooks = {
  planPull(tx, index, plan) {
    const sum = planSecureSum(tx, index, plan.islands);
    if (sum === undefined) return plan;
    // Islands refuse a secure sum with too few participants, as happens when one disconnects just before the merge.
    if (sum.sites.length < tx.settings.outer.secureAggregation!.minSites) return undefined;
    return { ...plan, sum, islands: sum.sites.map(({ island }) => tx.islandOf(island)) };
  },
  aggregate(tx, index, stage) {
    if (stage.kind !== 'pulling' || stage.sum === undefined) return false;
    endSecurePull(tx, index, stage.sum, stage);
    return true;
  },
  advance(tx, index, stage) {
    if (stage.kind === 'unmasking' && tx.nowMs >= stage.untilMs)
      dropSum(tx, index, stage, 'too few committee members answered in time');
  },
};

/** The participants and session ID of a new secure sum; undefined without secure aggregation. */
export function planSecureSum(tx: Transition, index: number, islands: readonly Island[]): Sum | undefined {
  const { outer, tokensPerStep = 1 } = tx.settings;
  if (outer.secureAggregation === undefined) return undefined;
  const { version, nextStep, runStep } = tx.state.fragments[index]!;
  const steps = Math.max(1, nextStep - runStep) + outer.overlapSteps;
  return {
    session: `${version}-${Math.floor(tx.nowMs)}`,
    sites: islands
      .flatMap(({ name, key, masking }) => (masking === undefined ? [] : [{ island: name, key, ...masking }]))
      .slice(0, outer.secureAggregation.committee === 'all' ? MAX_COMPLETE_SITES : MAX_SUM_SITES),
    wholeWeight: islands.reduce(
      (max, { name }) => Math.max(max, weightInMerge(outer, { island: name, tokens: tokensPerStep * steps, steps })),
      0,
    ),
    ...exampleWeights(outer, islands, steps),
    ...(outer.differentialPrivacy?.adaptiveClip ? { clipScale: tx.state.clipScale ?? 1 } : {}),
  };
}

/** Weights by examples, if all sites reported theirs: one that did not is of a release that knows only token weights. */
function exampleWeights(
  outer: OuterSettings,
  islands: readonly Island[],
  steps: number,
): Partial<Pick<Sum, 'wholeWeight' | 'wholeExamples'>> {
  const claimed = islands.map(({ examples }) => examples);
  const counts = outer.weightByExamples && !claimed.includes(undefined) ? boundedExamples(claimed) : undefined;
  if (counts === undefined) return {};
  return { wholeWeight: steps, wholeExamples: wholeExamplesOf(counts, maxWeightRatioOf(outer.secureAggregation!)) };
}

/** Adapts the clipping norm to the share of updates that were within it. */
export function clipMeasured(tx: Transition, { within }: Event & { readonly kind: 'clip-measured' }): void {
  if (tx.settings.outer.differentialPrivacy?.adaptiveClip)
    tx.update({ clipScale: nextClip(tx.state.clipScale ?? 1, within) });
}

/** Asks the committee for the remaining masks. The deadline is one heartbeat timeout, or several for a large sum. */
export function requestUnmasking(tx: Transition, index: number, sum: Sum, { asked, arrived }: Pulling): void {
  const { version } = tx.state.fragments[index]!;
  const untilMs = tx.nowMs + tx.settings.leaseMs * Math.ceil(sum.sites.length / MAX_COMPLETE_SITES);
  tx.fragment(index, { stage: { kind: 'unmasking', sum, asked, arrived, untilMs } });
  countSum(tx, keysOf(asked));
  tx.effect({ kind: 'unmask', fragment: index, version, sum, contributors: contributorsOf(sum, arrived) });
}

/** Charges a secure sum to the privacy budget. With client sampling, the island that took part most often counts. */
function countSum(tx: Transition, sites: readonly string[]): void {
  const { sums = 0 } = tx.state;
  if (tx.settings.outer.sampling === undefined) return tx.update({ sums: sums + 1 });
  for (const name of sites) tx.island(name, { sums: (tx.islandOf(name).sums ?? 0) + 1 });
  tx.update({ sums: sites.reduce((max, name) => Math.max(max, sumsOf(tx.islandOf(name))), sums) });
}

const contributorsOf = ({ sites }: Sum, arrived: Pulling['arrived']) =>
  sites.flatMap(({ island }, site) => {
    const contribution = entryOf(arrived, island);
    return contribution === undefined ? [] : [{ site, round: contribution.round }];
  });

/** After a restart, marks the rounds being unmasked as merged: their sum may be known, so none may enter another. */
export function withInterruptedSums(state: RunState, name: string, merged: readonly number[]): readonly number[] {
  return merged.map((round, index) => {
    const { stage } = state.fragments[index]!;
    return stage.kind === 'unmasking' ? Math.max(round, entryOf(stage.arrived, name)?.round ?? 0) : round;
  });
}

/** Starts unmasking. With too few real updates to hide each other, the sum stays masked and the pull is repeated. */
function endSecurePull(tx: Transition, index: number, sum: Sum, stage: Pulling): void {
  const { outer } = tx.settings;
  const { secureAggregation, sampling, graceS } = outer;
  const { runStep } = tx.state.fragments[index]!;
  const updates = valuesOf(stage.arrived);
  if (countHiding(updates.map(trainedSteps), innerStepsAt(outer, runStep)) < secureAggregation!.minSites) {
    // Sites whose DP-SGD budget is spent never train again, so waiting for them would not end.
    const spent = updates.filter(({ steps, tokens }) => steps > 0 && tokens === 0).length;
    const candidates = Math.max(stage.asked.size, tx.state.islands.training.size + tx.state.islands.away.size);
    if (spent > 0 && candidates - spent < secureAggregation!.minSites) tx.update({ isSpent: true });
    // A merge does not wait for a site that joined during the round, but this sum needs its steps.
    if (sampling === undefined)
      for (const { name, expected } of trainingIslands(tx.state))
        if (!expected[index] && has(stage.arrived, name)) tx.island(name, { expected: expected.with(index, true) });
    const { due, lacking } = tx.state.islands.tallies[index]!;
    if (sampling === undefined && due.size > 0 && lacking > 0) return backOff(tx, index);
    const { round } = tx.state.fragments[index]!;
    // Pulled islands block for the grace window and then need time to train; an earlier pull would get the same update.
    const untilMs = tx.nowMs + 1000 * (graceS + (sampling?.deadlineS ?? 0));
    return tx.fragment(index, {
      stage: { kind: 'open' },
      ...(round === undefined || sampling?.deadlineS === undefined ? {} : { round: { ...round, untilMs } }),
    });
  }
  requestUnmasking(tx, index, sum, stage);
}

/**
 * Repeats a pull once all sites are due, or else with exponential backoff, up to the heartbeat timeout. Each pull costs
 * every site an upload, and interrupts the slow site that the sum waits for.
 */
function backOff(tx: Transition, index: number): void {
  const { outer, leaseMs } = tx.settings;
  const firstDueMs = keysOf(tx.state.islands.tallies[index]!.due).reduce(
    (first, name) => Math.min(first, tx.islandOf(name).due[index]!),
    tx.nowMs,
  );
  const untilMs = tx.nowMs + Math.max(1000 * outer.graceS, Math.min(leaseMs, tx.nowMs - firstDueMs));
  tx.fragment(index, { stage: { kind: 'grace', sinceMs: tx.nowMs, untilMs, holdsMs: firstDueMs } });
}

/** Merges a secure sum whose masks were recovered, or drops it. */
export function handleUnmasked(
  tx: Transition,
  { fragment, session, masks }: Event & { readonly kind: 'unmasked' },
): void {
  const { stage } = tx.state.fragments[fragment]!;
  if (stage.kind !== 'unmasking' || stage.sum.session !== session) return;
  if (masks) merge(tx, fragment, stage);
  else dropSum(tx, fragment, stage, 'the shares from a participant or from committee members are inconsistent');
}

/** Drops a secure sum and its rounds. The coordinator may know the sum anyway, so no round may be uploaded again. */
function dropSum(tx: Transition, index: number, { arrived }: Unmasking, why: string): void {
  tx.fragment(index, { stage: { kind: 'open' } });
  for (const [island, { round }] of entriesOf(arrived))
    discardRound(tx, island, index, round, `the secure sum could not be unmasked: ${why}`);
}
type Unmasking = FragmentState['stage'] & { readonly kind: 'unmasking' };
