import path from 'node:path';
import { fetchHubModel } from '../../../data/hub/model.ts';
import { refusalError, refusalIn } from '../../../exchange/combinations/lookup.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../../util/errors.ts';
import { spillBytes } from '../../../util/float-files.ts';
import { portablePath } from '../../../util/platform/files.ts';
import { checkCoordinatorMemory } from '../../config/checks/memory-checks.ts';
import { checkRl } from '../../config/checks/rl-checks.ts';
import { withSettingLine } from '../../config/checks/setting-lines.ts';
import { movePaths, storedTokenizer } from '../../config/job-paths.ts';
import { type LoadedRun, storeJob } from '../../config/run-file.ts';
import { withCheckedReward } from '../../rl/task.ts';
import { readRunFileAndBase } from '../../run-folder/find-model.ts';
import { holdsRunOrModel } from '../../run-folder/folder-contents.ts';
import { type NewRunFolder, refuseOtherFiles } from '../../run-folder/run-folder.ts';
import { refuseLostRunId } from '../../run-folder/run-identity.ts';
import { lockRun } from '../../run-folder/run-lock.ts';
import { replaceRunFolder, withResolvedModel } from '../../run-folder/run-references.ts';
import { separateSecretsOnResume } from '../../run-folder/run-secrets.ts';
import { requireSpaceForModel } from '../checkpoints/save-model.ts';
import { checkExternal, initialModelOf } from '../prepare/external/prepare-external.ts';
import { prepareQuestion } from '../prepare/prepare-question.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { checkHubLogin } from '../publish/hub-pusher.ts';
import { checkTrackers } from '../trackers/trackers.ts';
import { findingsIn } from '../verification/findings-file.ts';
import { hasCosts } from './costs.ts';
import { IN_THIS_PROCESS, type Preparer } from './preparer.ts';

/** The source of a run: a run file, a parsed job, or a folder to resume. */
export type RunOrigin =
  | {
      readonly kind: 'file';
      readonly file: string;
      /** Set if the caller has read the file. */
      readonly loaded?: LoadedRun;
      readonly runs: string;
    }
  /** A parsed run file, whose relative paths start at `dataFolder`. */
  | {
      readonly kind: 'job';
      readonly job: Job;
      readonly dataFolder: string;
      readonly runs: string;
      /** New name for an earlier run with the same name. Defaults to the next free number. */
      readonly keepAs?: string | undefined;
    }
  | { readonly kind: 'resume'; readonly folder: string };

/** A run whose folder is locked, and whose model the first island will upload. */
export interface AwaitedRun extends NewRunFolder {
  readonly awaits: Job;
}

/** A prepared run whose folder is locked by this process. */
export interface OpenedRun extends NewRunFolder {
  readonly prepared: PreparedRun;
  /** Whether the store must already contain the run. */
  readonly isResumed: boolean;
  /** Overrides the number of islands to wait for. The data partition does not change. */
  readonly awaitedIslands?: number | undefined;
  /** Notice that the run's keys were moved out of its folder, or could not be. */
  readonly secretsNotice?: string | undefined;
}

/**
 * Prepares a run and locks its folder. For a new run, also writes run.yaml and the data preparation.
 * @param islands overrides the run file's number of islands; for a resumed run, only the number to wait for
 * @param preparer a host that serves requests passes one that works in another process
 * @param hasMergeWorkers whether other machines hold the weights
 */
export async function openRun(
  origin: RunOrigin,
  islands?: number,
  preparer: Preparer = IN_THIS_PROCESS,
  hasMergeWorkers = false,
): Promise<OpenedRun | AwaitedRun> {
  // A wrong value must fail before an earlier run of this name is renamed.
  spillBytes(process.env);
  if (origin.kind === 'resume') return reopen(origin.folder, islands, preparer);
  const { job, folder: dataFolder } =
    origin.kind === 'file'
      ? await readRunFileAndBase(origin.loaded ?? origin.file, islands)
      : { job: origin.job, folder: origin.dataFolder };
  const chosen = { ...withResolvedModel(job, dataFolder, origin.runs), islands: islands ?? job.islands };
  checkTrackers(chosen);
  checkHubLogin(chosen);
  refuseToReplaceInput(path.join(origin.runs, chosen.name), chosen, dataFolder);
  refuseOtherFiles(path.join(origin.runs, chosen.name));
  // Before an island spends an hour on uploading the model.
  const refusal = hasMergeWorkers ? refusalIn('merge-workers', chosen) : undefined;
  if (refusal !== undefined) throw refusalError('HELIO-1001', refusal);
  if (!hasMergeWorkers) checkCoordinatorMemory(chosen, dataFolder);
  const preparing = prepare(chosen, dataFolder, preparer);
  const prepared = await (origin.kind === 'file' ? withSettingLine(origin.file, preparing) : preparing);
  const made = await closingOnError(prepared, () => {
    if (!hasMergeWorkers) checkCoordinatorMemory(chosen, dataFolder, prepared?.trainedCount);
    if (prepared !== undefined) requireSpaceForModel(origin.runs, prepared);
    return replaceRunFolder(origin.runs, chosen.name, origin.kind === 'job' ? origin.keepAs : undefined);
  });
  const { folder, keptAs } = made;
  // An earlier run of this name has just been renamed, and the base model may be that run or its adapter.
  const isRenamed = (file: string): boolean => keptAs !== undefined && isIn(folder, path.resolve(dataFolder, file));
  const placeOf = (file: string): string =>
    isRenamed(file) ? keptAs + path.resolve(dataFolder, file).slice(folder.length) : path.resolve(dataFolder, file);
  // Paths in the stored run.yaml are relative to the run folder, so that the run can resume from there.
  const moved = (file: string): string => portablePath(path.relative(folder, placeOf(file)));
  try {
    const kept = movePaths(prepared?.job ?? chosen, moved);
    storeJob(folder, withOwnPrompt({ ...kept, tokenizer: storedTokenizer(kept) }, chosen));
    if (prepared !== undefined) await preparer.save(folder, prepared);
  } catch (error) {
    releaseRun({ ...made, prepared });
    throw error;
  }
  if (prepared === undefined) return { awaits: chosen, ...made };
  const current = movePaths(prepared.job, (file) => (isRenamed(file) ? placeOf(file) : file));
  return { prepared: keptAs === undefined ? prepared : { ...prepared, job: current }, ...made, isResumed: false };
}

/** The default prompt is a held-out record, which does not belong among the settings. A resume finds it again. */
const withOwnPrompt = (job: Job, { sample }: Job): Job => ({
  ...job,
  sample: { ...job.sample, prompt: sample.prompt },
});

/** Closes the files of a run's model, and unlocks its folder. */
export function releaseRun({ prepared, unlock }: NewRunFolder & { readonly prepared?: PreparedRun | undefined }): void {
  prepared?.close?.();
  unlock();
}

async function closingOnError<T>(prepared: PreparedRun | undefined, work: () => T | Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    prepared?.close?.();
    throw error;
  }
}

/** @returns undefined if the first island must upload the model */
async function prepare(job: Job, dataFolder: string, preparer: Preparer): Promise<PreparedRun | undefined> {
  const kind = runKindOf(job);
  switch (kind.name) {
    case 'built-in':
    case 'rl': {
      const prepared = await preparer.prepare(job, dataFolder, false);
      return closingOnError(prepared, () => withCheckedReward(prepared));
    }
    case 'external':
      return prepareFromWeights(job, dataFolder, preparer);
    case 'analytics':
      return prepareQuestion(kind.job, dataFolder);
  }
}

/** Prepares an external run from `model.weights`. @returns undefined if the run file names none */
async function prepareFromWeights(job: Job, dataFolder: string, preparer: Preparer): Promise<PreparedRun | undefined> {
  checkRl(job);
  checkExternal(job);
  const { weights } = job.model;
  if (weights === undefined) return undefined;
  await fetchHubModel(weights, { isExternal: true });
  return preparer.prepareExternal(job, dataFolder, initialModelOf(job, dataFolder)!, false);
}

async function reopen(
  folder: string,
  awaitedIslands: number | undefined,
  preparer: Preparer,
): Promise<OpenedRun | AwaitedRun> {
  const job = await preparer.readJob(folder);
  // Refuses damaged verification results before anything is changed.
  findingsIn(folder);
  const opened = await withSettingLine(path.join(folder, 'run.yaml'), reopenJob(job, folder, preparer));
  try {
    refuseLostRunId(folder);
    // Other readers of a run folder do not open the data, so epochs that the user has added are stored as steps.
    if (job.stop.epochs !== undefined && 'prepared' in opened) {
      storeJob(folder, withOwnPrompt(opened.prepared.job, job));
      // A host would otherwise parse the new file itself.
      await preparer.readJob(folder);
    }
    const secretsNotice = separateSecretsOnResume(folder);
    return 'prepared' in opened ? { ...opened, awaitedIslands, secretsNotice } : opened;
  } catch (error) {
    releaseRun(opened);
    throw error;
  }
}

async function reopenJob(job: Job, folder: string, preparer: Preparer): Promise<OpenedRun | AwaitedRun> {
  const kind = runKindOf(job);
  switch (kind.name) {
    case 'built-in':
    case 'rl': {
      const prepared = await preparer.prepare(job, folder, true);
      return closingOnError(prepared, async () => {
        requireSpaceForModel(folder, prepared);
        return lockResumed(await withCheckedReward(prepared), folder);
      });
    }
    case 'external':
      return reopenExternal(job, folder, preparer);
    case 'analytics':
      return lockResumed(prepareQuestion(kind.job, folder), folder);
  }
}

function lockResumed(prepared: PreparedRun, folder: string): OpenedRun {
  return { prepared, folder, keptAs: undefined, unlock: lockRun(folder), isResumed: true };
}

/** An uploaded model is renamed into place, so it is either complete or still missing. */
async function reopenExternal(job: Job, folder: string, preparer: Preparer): Promise<OpenedRun | AwaitedRun> {
  const unlock = lockRun(folder);
  const opened = { folder, keptAs: undefined, unlock };
  try {
    const initial = initialModelOf(job, folder);
    if (initial === undefined) return { awaits: job, ...opened };
    // A process that was killed right after the upload may not have initialized the store.
    const isResumed = job.model.weights !== undefined || hasCosts(folder);
    return { prepared: await preparer.prepareExternal(job, folder, initial, true), ...opened, isResumed };
  } catch (error) {
    unlock();
    throw error;
  }
}

const isIn = (folder: string, file: string): boolean => `${file}${path.sep}`.startsWith(folder + path.sep);

/** Names the likeliest reason why a folder with the run's name exists. */
function refuseToReplaceInput(folder: string, job: Job, dataFolder: string): void {
  if (holdsRunOrModel(folder)) return;
  movePaths(job, (file) => {
    if (!isIn(path.resolve(folder), path.resolve(dataFolder, file))) return file;
    throw new HelioError(
      'HELIO-1005',
      `The run would be stored in ${folder}, which holds its input ${file}.`,
      'Give the run another name, or choose another folder with --runs.',
    );
  });
}
