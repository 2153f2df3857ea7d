import path from 'node:path';
import { checkCoordinatorMemory } from '../../config/checks/memory-checks.ts';
import { checkContinued } from '../../config/checks/outer-checks.ts';
import type { RunRecord } from '../../coordinator/events.ts';
import { type Recovery, recover } from '../../coordinator/recovery.ts';
import { WorkerAggregation } from '../../coordinator/server/worker-aggregation.ts';
import type { RunSettings, RunState } from '../../coordinator/state.ts';
import { initialState, react, runStepOf } from '../../coordinator/state-machine.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { RunStore } from '../../coordinator/store/run-store.ts';
import { isEndless, stepText } from '../../protocol/run-file/endless.ts';
import type { Summary } from '../../report/records.ts';
import { HelioError } from '../../util/errors.ts';
import { openCheckpoint } from '../checkpoints/run-checkpoint.ts';
import { readJson } from '../folder/run-folder.ts';
import { initialParameters, type PreparedRun } from '../prepare/prepare-run.ts';

export interface Beginning {
  readonly prepared: PreparedRun;
  readonly folder: string;
  readonly store: RunStore;
  readonly blobs: BlobStore;
  readonly settings: RunSettings;
  /** Whether there is to be something to go on from. */
  readonly resume: boolean;
}

export interface Begun {
  readonly state: RunState;
  /** Training time so far of a run that goes on. */
  readonly recoveredMs: number | undefined;
  /** Merges since the newest checkpoint, as they were recorded or should have been. */
  readonly records: readonly RunRecord[];
  readonly aggregation: WorkerAggregation;
}

/** A resumed run has nothing left to train. */
export class AlreadyFinished extends HelioError {}

/**
 * A run's state and tensors: of a new one as it begins, of another as its store has them, from the newest checkpoint and every merge that was
 * committed after it.
 *
 * @throws HelioError HELIO-1001 when its run file was changed in what cannot be, HELIO-1005 when the run is finished, HELIO-3001 when something of it is damaged
 */
export async function beginRun({ prepared, folder, store, blobs, settings, resume }: Beginning): Promise<Begun> {
  const history = await store.history();
  const recovery = recover(history);
  if (recovery !== undefined && isFinished(settings, recovery) && isReported(folder)) {
    throw new AlreadyFinished(
      'HELIO-1005',
      `${folder} is finished: it is at ${stepText(runStepOf(recovery.state), settings.steps)}.`,
      `To train longer, raise ${ruleOf(settings)} in its run.yaml and resume again.`,
    );
  }
  if (recovery === undefined && resume) {
    throw new HelioError(
      'HELIO-3001',
      `The store of ${folder} knows nothing of this run.`,
      'Restore it from a copy, or start the run afresh: `heliotrope train` with its run.yaml.',
    );
  }
  const last = history.sessions.at(-1);
  if (last !== undefined) checkContinued(last.settings.outer, settings.outer);
  // Only here for a resumed run: a finished one is served without loading its weights.
  checkCoordinatorMemory(prepared.job, prepared.dataFolder, prepared.trainedCount);
  // A checkpoint from before the first merge may also be from before an island described the model, and have other tensors.
  const isInitial =
    prepared.model === null && history.checkpoint?.state.fragments.every(({ version }) => version === 0);
  const from =
    history.checkpoint === undefined || isInitial
      ? { parameters: initialParameters(prepared) }
      : await openCheckpoint(blobs, history.checkpoint.blobs, prepared.fragments);
  const aggregation = await WorkerAggregation.begin(prepared.fragments, prepared.job.outer, from);
  try {
    if (recovery === undefined) {
      await store.beginSession(settings);
      return { state: initialState(settings), recoveredMs: undefined, records: [], aggregation };
    }
    const { merges, settledAfter, records, seq, trainedMs, complete, state } = recovery;
    for (const [i, { fragment, blob }] of merges.entries()) {
      if (settledAfter.includes(i)) await aggregation.settle();
      await aggregation.follow(fragment, await blobs.get(blob));
    }
    if (settledAfter.includes(merges.length)) await aggregation.settle();
    await store.truncate(seq);
    await store.beginSession(settings);
    if (complete !== null) await store.commitCheckpoint(complete, prepared.job.checkpoints.keep);
    await forgetUnreferred(store, blobs);
    return { state, recoveredMs: trainedMs, records, aggregation };
  } catch (error) {
    await aggregation.close();
    throw error;
  }
}

/** Whether a run would end as soon as it went on. */
const isFinished = (settings: RunSettings, { state, trainedMs }: Recovery): boolean =>
  state.phase === 'finished' && react(settings, state, { kind: 'recovered', trainedMs }, 0).state.phase === 'finished';

/** What of a run file ends the run. */
function ruleOf({ steps, stop }: RunSettings): string {
  const { tokens, loss, patience, minutes } = stop;
  const rules = { steps: isEndless(steps) ? undefined : steps, minutes, tokens, patience, loss };
  return Object.entries(rules)
    .flatMap(([name, value]) => (value === undefined ? [] : [`stop.${name}`]))
    .join(' or ');
}

/** Whether a finished run has its report: one that was killed before gets it now. */
const isReported = (folder: string): boolean =>
  readJson<Summary>(path.join(folder, 'summary.json'))?.status === 'finished';

/**
 * A process that was killed may have left blobs that nothing refers to. They are listed first: what refers to them is told only to whoever still has the run, so that none of the
 * list are of a process that has taken it since.
 */
export async function forgetUnreferred(
  store: Pick<RunStore, 'blobs'>,
  blobs: Pick<BlobStore, 'list' | 'delete'>,
): Promise<void> {
  const there = await blobs.list();
  const referred = new Set(await store.blobs());
  for (const blob of there) if (!referred.has(blob)) await blobs.delete(blob);
}
