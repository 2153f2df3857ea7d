import { isMomentum } from '../../outer/shared-momentum.ts';
import { fastestSpeed, usualPace } from './claims.ts';
import { lateOf, settleLate } from './late-updates.ts';
import { isConnected } from './membership.ts';
import { type LengthVote, withVotes } from './norm-outliers.ts';
import { emptyMap, has, keysOf } from './persistent-map.ts';
import { allIslands } from './roster.ts';
import { isPicked, pickRound, waitForTurn } from './sampling.ts';
import { claimedSpeedOf } from './schedule.ts';
import type { Island, Merged } from './state.ts';
import { spentEpsilon } from './stop-rules.ts';
import type { Transition } from './transition.ts';
import { addedUp } from './weights.ts';

/** Applies a decided merge (`merging.ts`) to the run's state. */

const voteOf = (island: Island, index: number, length: number, steps: number): LengthVote => ({
  island: island.name,
  length,
  steps,
  stepsPerMs: island.paces[index]!.stepsPerMs,
  claimedTokensPerS: claimedSpeedOf(island),
});

/** A merge that was just decided, or read from a committed record. */
export interface MergeDecision {
  readonly fragment: number;
  readonly contributions: readonly Merged[];
  readonly runStep: number;
  readonly progress: number;
  readonly nextStep: number;
}

/** @param asked islands that were asked for an update */
export function applyMerge(step: Transition, decision: MergeDecision, asked: readonly string[]): void {
  const { fragment: index, contributions, runStep, progress, nextStep } = decision;
  const { outer } = step.settings;
  const version = step.state.fragments[index]!.version + 1;
  const lengths = withVotes(
    step.state.fragments[index]!.lengths,
    contributions.flatMap(({ island, length, steps }) =>
      length === undefined || steps === 0 ? [] : [voteOf(step.islandOf(island), index, length, steps)],
    ),
  );
  const contributors = new Set(contributions.map(({ island }) => island));
  settleLate(step, index, contributors);
  for (const feature of step.features) feature.beforeMerge?.(step, index, asked, contributions);
  const present = lengths.filter(({ island }) => step.islandOf(island).status === 'training');
  step.fragment(index, {
    version,
    runStep,
    progress,
    nextStep,
    lengths,
    pace: usualPace(lengths),
    fastest: fastestSpeed(present),
    stage: { kind: 'open' },
  });
  const late = lateOf(step.state.fragments[index]!);
  const before = keysOf(step.state.fragments[index]!.round?.picked ?? emptyMap);
  const receivers = receiversOf(
    step,
    index,
    asked.filter((name) => contributors.has(name)),
  );
  for (const name of receivers) {
    const island = step.islandOf(name);
    const versions = { sent: island.sent.with(index, version), shown: island.shown.with(index, version) };
    if (island.status !== 'training') {
      // An away island has either uploaded or missed this merge.
      step.island(name, { ...versions, due: island.due.with(index, null) });
      continue;
    }
    step.island(name, {
      ...versions,
      expected: island.expected.with(index, !has(late, name)),
      due: island.due.with(index, null),
      paces: island.paces.with(index, { ...island.paces[index]!, receivedMs: step.nowMs }),
    });
  }
  // Includes disconnected islands, so that a round they bring back is not merged twice.
  for (const { island, round, steps } of contributions) {
    const { merged, fellBehind } = step.islandOf(island);
    step.island(island, { merged: merged.with(index, round), ...(fellBehind && steps > 0 ? { fellBehind: 0 } : {}) });
  }
  const tokens = contributions.reduce((sum, contribution) => sum + contribution.tokens, 0);
  step.update({
    merges: step.state.merges + 1,
    mergedTokens: step.state.mergedTokens + (isMomentum(outer, index) ? 0 : tokens / outer.fragments),
    mergedAtMs: step.trainedMs,
  });
  step.effect({
    kind: 'merge',
    fragment: index,
    version,
    weights: addedUp(contributions),
    contributions,
    receivers,
    ...(late.size === 0 ? {} : { waiting: keysOf(late) }),
  });
  if (outer.sampling !== undefined) startNextRound(step, index, before, receivers);
  const missing = asked.filter((name) => !contributors.has(name));
  const epsilon = spentEpsilon(outer, step.state);
  const spent = epsilon === undefined ? {} : { epsilon };
  step.record({ kind: 'merge', fragment: index, version, runStep, contributions, missing, ...spent });
}

/** The islands that receive the merge result and continue training from it. */
function receiversOf(step: Transition, index: number, merged: readonly string[]): readonly string[] {
  const { pull: pullMode, sampling } = step.settings.outer;
  if (sampling !== undefined) return pickRound(step, index);
  const all = pullMode === 'due' ? merged : allIslands(step.state.islands).map(({ name }) => name);
  return all.filter((name) => {
    const island = step.islandOf(name);
    return isConnected(island) && step.features.every((feature) => feature.receivesResult?.(step, island) ?? true);
  });
}

/** With client sampling: starts the next round's islands and pauses the others. */
function startNextRound(step: Transition, index: number, before: readonly string[], next: readonly string[]): void {
  for (const name of before)
    if (!isPicked(step, index, name) && isConnected(step.islandOf(name))) waitForTurn(step, index, name);
  for (const name of next) step.send(name, { kind: 'start' });
}
