import { sentOverlapScaleOf } from '../../../exchange/outer/overlap-scale.ts';
import { isMomentum } from '../../../exchange/outer/shared-momentum.ts';
import { normsWith, noteMerge } from '../faults/index.ts';
import type { NormSample } from '../faults/state.ts';
import { spentEpsilon } from '../lifecycle/stop-rules.ts';
import { isConnected } from '../membership/membership.ts';
import { allIslands } from '../membership/roster.ts';
import { isPicked, pickRound, waitForTurn } from '../membership/sampling.ts';
import { emptyMap, has, keysOf } from '../persistent-map.ts';
import { currentPlan } from '../schedule/round-state.ts';
import { claimedSpeedOf } from '../schedule/schedule.ts';
import type { Island, MergedUpdate } from '../state.ts';
import type { Transition } from '../transition.ts';
import { assignNextRound } from '../work/assign-work.ts';
import { countByIsland } from '../work/trained-work.ts';
import { fastestSpeed, medianPace } from './claims.ts';
import { lateOf, settleLate } from './late-updates.ts';
import { ratesOf } from './merge-rates.ts';
import { mergeInputs } from './weights.ts';

const voteOf = (island: Island, index: number, length: number, steps: number): NormSample => ({
  island: island.name,
  length,
  steps,
  stepsPerMs: island.paces[index]!.stepsPerMs,
  claimedTokensPerS: claimedSpeedOf(island),
});

const mergedRoundOf = (
  { merged, fellBehind }: Island,
  index: number,
  { round, steps }: MergedUpdate,
): Partial<Island> => ({
  merged: merged.with(index, round),
  ...(fellBehind && steps > 0 ? { fellBehind: 0 } : {}),
});

/** A merge that was just decided, or read from a committed record. */
export interface MergeDecision {
  readonly fragment: number;
  readonly contributions: readonly MergedUpdate[];
  readonly runStep: number;
  readonly progress: number;
  readonly nextStep: number;
}

/** @param asked islands that were asked for an update */
export function applyMerge(tx: Transition, decision: MergeDecision, asked: readonly string[]): void {
  const { fragment: index, contributions, runStep, progress, nextStep } = decision;
  const { outer } = tx.settings;
  const stateBefore = tx.state;
  const version = tx.state.fragments[index]!.version + 1;
  const votes = contributions.flatMap(({ island, length, steps }) =>
    length === undefined || steps === 0 ? [] : [voteOf(tx.islandOf(island), index, length, steps)],
  );
  const lengths = normsWith(tx, index, votes);
  const contributors = new Set(contributions.map(({ island }) => island));
  settleLate(tx, index, contributors);
  for (const feature of tx.features) feature.beforeMerge?.(tx, index, asked, contributions);
  const present = lengths.filter(({ island }) => tx.islandOf(island).status === 'training');
  tx.fragment(index, {
    version,
    runStep,
    progress,
    nextStep,
    lengths,
    pace: medianPace(lengths),
    fastest: fastestSpeed(present),
    stage: { kind: 'open' },
  });
  const plan = currentPlan(tx.settings, tx.state);
  if (plan !== undefined || tx.state.fragments[index]!.maxSteps !== undefined)
    tx.fragment(index, { maxSteps: plan?.maxSteps });
  const late = lateOf(tx.state.fragments[index]!);
  const before = keysOf(tx.state.fragments[index]!.round?.picked ?? emptyMap);
  const receivers = receiversOf(
    tx,
    index,
    asked.filter((name) => contributors.has(name)),
  );
  const unrecorded = new Map(contributions.map((update) => [update.island, update]));
  for (const name of receivers) {
    const island = tx.islandOf(name);
    const update = unrecorded.get(name);
    unrecorded.delete(name);
    const versions = {
      sent: island.sent.with(index, version),
      shown: island.shown.with(index, version),
      ...(update && mergedRoundOf(island, index, update)),
    };
    if (island.status !== 'training') {
      // An away island has uploaded its update or missed this merge, so its ready-to-upload mark (`due`) is cleared.
      tx.island(name, { ...versions, due: island.due.with(index, null) });
      continue;
    }
    tx.put(
      {
        ...island,
        ...versions,
        expected: island.expected.with(index, !has(late, name)),
        due: island.due.with(index, null),
        paces: island.paces.with(index, { ...island.paces[index]!, receivedMs: tx.nowMs }),
      },
      island,
    );
  }
  // Records each island's merged round, even if it is disconnected, so that the round is not merged again on rejoin.
  for (const [name, update] of unrecorded) tx.island(name, mergedRoundOf(tx.islandOf(name), index, update));
  const tokens = contributions.reduce((sum, contribution) => sum + contribution.tokens, 0);
  const { mergedSteps } = tx.state;
  if (!isMomentum(outer, index)) countByIsland(tx, contributions);
  if (mergedSteps !== undefined && !isMomentum(outer, index))
    tx.update({ mergedSteps: contributions.reduce((sum, { steps }) => sum + steps, mergedSteps) });
  tx.update({
    merges: tx.state.merges + 1,
    mergedTokens: tx.state.mergedTokens + (isMomentum(outer, index) ? 0 : tokens / outer.fragments),
    mergedAtMs: tx.trainedMs,
  });
  if (!isMomentum(outer, index)) noteMerge(tx, contributions);
  const rates = ratesOf(tx.settings, contributions, tx.state.schedule?.plan?.rounds);
  if (tx.state.work !== undefined) {
    assignNextRound(tx, stateBefore, contributions, receivers);
    tx.update({ work: { ...tx.state.work, overlapScale: rates && sentOverlapScaleOf({ ...outer, ...rates }) } });
  }
  tx.effect({
    kind: 'merge',
    fragment: index,
    version,
    weights: mergeInputs(contributions),
    contributions,
    receivers,
    ...(late.size === 0 ? {} : { waiting: keysOf(late) }),
    ...(rates === undefined ? {} : { rates }),
  });
  if (outer.sampling !== undefined) startNextRound(tx, index, before, receivers);
  const missing = asked.filter((name) => !contributors.has(name));
  const epsilon = spentEpsilon(outer, tx.state);
  const spent = epsilon === undefined ? {} : { epsilon };
  tx.record({ kind: 'merge', fragment: index, version, runStep, contributions, missing, ...spent });
  for (const feature of tx.features) feature.afterMerge?.(tx);
}

/** The islands that receive the merge result and continue training from it. */
function receiversOf(tx: Transition, index: number, merged: readonly string[]): readonly string[] {
  const { pull: pullMode, sampling } = tx.settings.outer;
  if (sampling !== undefined) return pickRound(tx, index);
  const all = pullMode === 'due' ? merged : allIslands(tx.state.islands).map(({ name }) => name);
  return all.filter((name) => {
    const island = tx.islandOf(name);
    return isConnected(island) && tx.features.every((feature) => feature.receivesResult?.(tx, island) ?? true);
  });
}

/** With client sampling: starts the next round's islands and pauses the others. */
function startNextRound(tx: Transition, index: number, before: readonly string[], next: readonly string[]): void {
  for (const name of before)
    if (!isPicked(tx, index, name) && isConnected(tx.islandOf(name))) waitForTurn(tx, index, name);
  for (const name of next) tx.send(name, { kind: 'start' });
}
