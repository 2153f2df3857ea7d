import type { OuterRates } from '../exchange/outer/strategies.ts';
import { unrecordedRates } from '../migrations/merge-rates.ts';
import { HelioError } from '../util/errors.ts';
import type { Effect, RunRecord } from './core/events.ts';
import { afterMerge, initialState } from './core/lifecycle/phases.ts';
import { admit, leave } from './core/membership/membership.ts';
import { islandOf } from './core/membership/roster.ts';
import { applyMerge } from './core/merge/apply-merge.ts';
import { keysOf } from './core/persistent-map.ts';
import { type RunSettings, type RunState, trainedMsOf } from './core/state.ts';
import { Transition } from './core/transition.ts';
import { MERGE_FEATURES, transition } from './state-machine.ts';
import type { CommittedMerge, History, LoggedEvent, Merge, MergeRecord } from './store/run-store.ts';

/** A committed merge, with the outer learning rate and momentum that it used in place of the run's. */
type ReplayedMerge = CommittedMerge & { readonly rates?: OuterRates };

/** A run's state as recovered from its store, and the merges to replay on its tensors. */
export interface Recovery {
  readonly state: RunState;
  /** Training time of all sessions so far. */
  readonly trainedMs: number;
  /** Merges to replay in order on the checkpoint's tensors, or on the initial ones. */
  readonly merges: readonly ReplayedMerge[];
  /** Positions in `merges` after which the parameters were replaced with their running average (tail averaging). */
  readonly settledAfter: readonly number[];
  /** History records of these merges, which a crash may have kept from being written, and a note if replay diverged. */
  readonly records: readonly RunRecord[];
  /** Sequence number of the last valid event in the log. Later events led to nothing that was committed. */
  readonly seq: number;
  /** A checkpoint that the event log shows as complete, but that the store may not have marked before the crash. */
  readonly complete: string | null;
}

type Outcome = ReturnType<typeof transition>;

/**
 * Replays a run's events on its latest checkpoint. A merge is committed before it is broadcast, so an uncommitted merge
 * at the end of the log is discarded.
 *
 * Committed records take precedence: if this version's state machine decides differently, the record is applied
 * instead. No round is merged twice and no merge is lost across an upgrade.
 *
 * @returns undefined if the store holds nothing of the run
 * @throws HelioError HELIO-3001 if the log does not reproduce all committed merges
 */
export function recover({ checkpoint, events, merges, sessions }: History): Recovery | undefined {
  const first = sessions[0];
  if (first === undefined) return undefined;
  const recorded = Map.groupBy(merges, ({ seq }) => seq);
  const lastRecordedSeq = merges.at(-1)?.seq ?? 0;
  let state = checkpoint === undefined ? initialState(first.settings) : checkpoint.state;
  let seq = checkpoint?.seq ?? 0;
  let trainedMs = state.trainedMs;
  let complete: string | null = null;
  /** The first merge that replaying the log did not reproduce, and the latest complete checkpoint before it. */
  let differs: { readonly merge: CommittedMerge; readonly committed: RunState['committed'] } | undefined;
  const done: ReplayedMerge[] = [];
  const settledAfter: number[] = [];
  const records: RunRecord[] = [];
  let session = 0;
  for (const logged of events) {
    while (session + 1 < sessions.length && sessions[session + 1]!.seq < logged.seq) session++;
    const { settings } = sessions[session]!;
    const own = recorded.get(logged.seq) ?? [];
    let outcome = transition(settings, state, logged.event, logged.atMs);
    if (!isAsCommitted(outcome, own)) {
      if (logged.seq > lastRecordedSeq) break;
      // A record from an old schema lists no contributors, so it cannot be applied after a divergence.
      const unknown = merges.find((merge) => merge.what === null && merge.seq >= logged.seq);
      if (unknown !== undefined)
        throw replayFailed(
          `does not reproduce the merge of fragment ${unknown.fragment} to version ${unknown.version}`,
          checkpoint?.id,
        );
      const { committed } = state;
      outcome = asCommitted(settings, state, logged, own);
      differs ??= { merge: own[0] ?? merges.find((merge) => merge.seq > logged.seq)!, committed };
    }
    const decided = mergesOf(outcome);
    for (const [i, merge] of own.entries()) {
      const used = merge.what?.rates;
      const { contributions = [], rates: today } = decided[i] ?? {};
      const rates =
        used === undefined
          ? unrecordedRates(settings, contributions, today, outcome.state.schedule?.plan?.rounds)
          : used;
      done.push(rates == null ? merge : { ...merge, rates });
    }
    if (outcome.effects.some(({ kind }) => kind === 'settle')) settledAfter.push(done.length);
    records.push(
      ...outcome.effects.flatMap((e) => (e.kind === 'record' && e.record.kind === 'merge' ? [e.record] : [])),
    );
    // After a divergence, replayed checkpoint IDs may not match the stored checkpoints.
    if (differs === undefined) complete = committedCheckpoint(outcome.effects) ?? complete;
    ({ state } = outcome);
    ({ seq } = logged);
    trainedMs = trainedMsOf(state, logged.atMs);
  }
  if (done.length !== merges.length)
    throw replayFailed(`reproduces only ${done.length} of the ${merges.length} committed merges`, checkpoint?.id);
  if (differs !== undefined) {
    const { merge, committed } = differs;
    const { fragment, version } = merge;
    state = { ...state, committed };
    const taken = merges.filter((m) => m.seq >= merge.seq).length;
    records.push({ kind: 'took-records', merges: taken, fragment, version });
  }
  return { state, trainedMs, merges: done, settledAfter, records, seq, complete };
}

const mergesOf = ({ effects }: Outcome) => effects.filter((effect) => effect.kind === 'merge');

/** Whether a replayed event decided exactly the merges that were committed for it. */
function isAsCommitted(outcome: Outcome, recorded: readonly CommittedMerge[]): boolean {
  const decided = mergesOf(outcome);
  return (
    decided.length === recorded.length && decided.every((merge, i) => isAsRecorded(merge, outcome.state, recorded[i]!))
  );
}

/** Replays an event with merging disabled, and then applies its committed merges. */
function asCommitted(
  settings: RunSettings,
  state: RunState,
  { event, atMs }: LoggedEvent,
  recorded: readonly CommittedMerge[],
): Outcome {
  const held = transition(settings, state, event, atMs, false);
  return recorded.reduce((before: Outcome, merge) => {
    const after = applyRecord(settings, before.state, { ...merge, what: merge.what! }, atMs);
    return { state: after.state, effects: [...before.effects, ...after.effects] };
  }, held);
}

const replayFailed = (problem: string, checkpoint = 'none'): HelioError =>
  new HelioError(
    'HELIO-3001',
    `The run's log ${problem} since checkpoint ${checkpoint}.`,
    'Resume with the version of Heliotrope that wrote it, or restore the run from a copy. Nothing was changed.',
  );

const committedCheckpoint = (effects: readonly Effect[]): string | undefined =>
  effects.findLast((effect) => effect.kind === 'commit')?.checkpoint;

/** Whether a replayed merge matches the committed one in islands, rounds, weights and steps. */
export function isAsRecorded(decided: Merge, state: RunState, { fragment, version, what }: CommittedMerge): boolean {
  if (decided.fragment !== fragment || decided.version !== version) return false;
  if (what === null) return true;
  const { runStep, progress, nextStep } = state.fragments[fragment]!;
  return (
    runStep === what.runStep &&
    progress === what.progress &&
    nextStep === what.nextStep &&
    decided.contributions.length === what.contributions.length &&
    decided.contributions.every((own, i) => {
      const { island, key, round, steps, tokens, weight } = what.contributions[i]!;
      return (
        own.island === island &&
        own.round === round &&
        own.steps === steps &&
        own.tokens === tokens &&
        own.weight === weight &&
        islandOf(state.islands, island)?.key === key
      );
    })
  );
}

/**
 * Applies a committed merge exactly as recorded, whatever the state machine would decide.
 *
 * @throws HelioError HELIO-3001 if the record contradicts the state: a version is missing, or a round was already
 * merged
 */
export function applyRecord(
  settings: RunSettings,
  state: RunState,
  { fragment, version, what }: CommittedMerge & { readonly what: MergeRecord },
  nowMs: number,
): { readonly state: RunState; readonly effects: readonly Effect[] } {
  const before = state.fragments[fragment];
  if (before?.version !== version - 1)
    throw inconsistent(fragment, version, `the previous version is ${before?.version}`);
  const tx = new Transition(MERGE_FEATURES, settings, state, nowMs);
  const { contributions, isCopy: _, log: _log, rates: _rates, ...steps } = what;
  for (const { island, key, round } of contributions) {
    // The record may name an island that this version would have rejected. Its round still counts as merged.
    if (islandOf(tx.state.islands, island) === undefined) {
      admit(tx, { kind: 'joined', island, key, invitation: null, holds: [] });
      if (islandOf(tx.state.islands, island) === undefined)
        throw inconsistent(fragment, version, `this run has no room for ${island}`);
      leave(tx, island, 'known from the record of a merge', 'left');
    }
    const { merged } = tx.islandOf(island);
    if (round <= merged[fragment]!)
      throw inconsistent(fragment, version, `round ${round} of ${island} was merged before`);
    tx.island(island, { key });
  }
  const asked = 'asked' in before.stage ? keysOf(before.stage.asked) : contributions.map(({ island }) => island);
  const merged = contributions.map(({ key: _key, sha256: _sha256, ...contribution }) => contribution);
  applyMerge(tx, { fragment, contributions: merged, ...steps }, asked);
  afterMerge(tx);
  return { state: tx.state, effects: tx.effects };
}

const inconsistent = (fragment: number, version: number, why: string): HelioError =>
  new HelioError(
    'HELIO-3001',
    `The record of fragment ${fragment}'s merge to version ${version} contradicts the run's log: ${why}.`,
    'Restore the run from a copy. Nothing was changed.',
  );
