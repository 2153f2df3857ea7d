import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { checkCoordinatorMemory } from '../../config/checks/memory-checks.ts';
import { fetchHubModel, hubNameOf, placeOfModel } from '../../config/hub/model.ts';
import { readRunFile, writeRunFile } from '../../config/run-file.ts';
import { namedData, withData } from '../../island/core/data-access.ts';
import { isHubDataset } from '../../island/node/data/hub-dataset-files.ts';
import type { Preparation } from '../../island/node/data/preparation.ts';
import { isWebFile } from '../../island/node/data/web-files.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import { isQuestion } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';
import { writeWhole } from '../../util/files.ts';
import { savePreparation } from '../checkpoints/trained-model.ts';
import { readRunFileAndBase } from '../folder/find-model.ts';
import { createRunFolder, type NewRunFolder } from '../folder/run-folder.ts';
import { lockRun } from '../folder/run-lock.ts';
import { separateSecretsOnResume } from '../folder/run-secrets.ts';
import {
  checkExternal,
  initialModelOf,
  prepareExternal,
  reopenDescribed,
} from '../prepare/external/prepare-external.ts';
import { prepareAside } from '../prepare/prepare-in-thread.ts';
import { prepareQuestion } from '../prepare/prepare-question.ts';
import { folderPreparation, type PreparedRun, prepareRun } from '../prepare/prepare-run.ts';
import { hasCosts } from './costs.ts';

/** What to host. */
export type RunOrigin =
  | { readonly kind: 'file'; readonly file: string; readonly runs: string }
  /** A run file that was read already; its relative paths start at `dataFolder`. */
  | {
      readonly kind: 'job';
      readonly job: Job;
      readonly dataFolder: string;
      readonly runs: string;
      /** What an earlier run of its name is called from now on; undefined: the next free number. */
      readonly keepAs?: string | undefined;
    }
  | { readonly kind: 'resume'; readonly folder: string };

/** A run whose folder is this process's, and whose model its first island is to give. */
export interface AwaitedRun extends NewRunFolder {
  readonly awaits: Job;
}

/** A run whose folder is this process's, prepared. */
export interface OpenedRun extends NewRunFolder {
  readonly prepared: PreparedRun;
  /** Whether there is to be something to go on from. */
  readonly isResumed: boolean;
  /** So many are waited for, where that is another number than the run has: its data stay cut as they are. */
  readonly awaitedIslands?: number | undefined;
  /** Says that its keys were moved out of its folder, or could not be. */
  readonly secretsNotice?: string | undefined;
}

/**
 * Prepares a run and takes its folder; a new one gets run.yaml and what its data need at once.
 *
 * @param islands instead of the run file's number; of a run that goes on: how many are waited for
 */
export async function openRun(origin: RunOrigin, islands?: number): Promise<OpenedRun | AwaitedRun> {
  if (origin.kind === 'resume') return reopen(origin.folder, islands);
  const { job, folder: dataFolder } =
    origin.kind === 'file'
      ? await readRunFileAndBase(origin.file, islands)
      : { job: origin.job, folder: origin.dataFolder };
  const chosen = { ...job, islands: islands ?? job.islands };
  checkCoordinatorMemory(chosen, dataFolder);
  const prepared = await prepare(chosen, dataFolder, origin.kind === 'job');
  checkCoordinatorMemory(chosen, dataFolder, prepared?.trainedCount);
  const made = createRunFolder(origin.runs, chosen.name, origin.kind === 'job' ? origin.keepAs : undefined);
  const { folder, keptAs } = made;
  // Paths in the folder's own run.yaml are relative to that folder, so that the run can be resumed from there.
  // A base that had this run's own name has just been moved aside.
  const moved = (file: string): string => {
    const place = path.resolve(dataFolder, file);
    return path.relative(folder, place === folder && keptAs !== undefined ? keptAs : place);
  };
  try {
    const kept = movePaths(prepared?.job ?? chosen, moved);
    const tokenizer = 'path' in kept.tokenizer ? { path: 'tokenizer.json' } : kept.tokenizer;
    writeWhole(path.join(folder, 'run.yaml'), writeRunFile({ ...kept, tokenizer }));
    if (prepared !== undefined) savePreparation(folder, prepared);
  } catch (error) {
    made.unlock();
    throw error;
  }
  return prepared === undefined ? { awaits: chosen, ...made } : { prepared, ...made, isResumed: false };
}

/**
 * @param aside who takes runs has others that go on meanwhile
 * @returns undefined where the first island is to give the model
 */
async function prepare(job: Job, dataFolder: string, aside: boolean): Promise<PreparedRun | undefined> {
  if (isQuestion(job)) return prepareQuestion(job, dataFolder);
  if (!isExternal(job)) return (aside ? prepareAside : prepareRun)(job, dataFolder);
  checkExternal(job);
  const { weights } = job.model;
  if (weights === undefined) return undefined;
  await fetchHubModel(weights, { isExternal: true });
  return prepareExternal(job, dataFolder, { place: placeOfModel(weights, dataFolder), origin: 'state' });
}

async function reopen(folder: string, awaitedIslands: number | undefined): Promise<OpenedRun | AwaitedRun> {
  const { job } = readRunFile(path.join(folder, 'run.yaml'));
  const opened = isExternal(job) ? reopenExternal(job, folder) : await reopenPrepared(job, folder);
  try {
    const secretsNotice = separateSecretsOnResume(folder);
    return 'prepared' in opened ? { ...opened, awaitedIslands, secretsNotice } : opened;
  } catch (error) {
    opened.unlock();
    throw error;
  }
}

async function reopenPrepared(job: Job, folder: string): Promise<OpenedRun> {
  const prepared = isQuestion(job)
    ? prepareQuestion(job, folder)
    : await prepareRun(job, folder, keptPreparation(folder, 'paths' in job.data));
  return { prepared, folder, keptAs: undefined, unlock: lockRun(folder), isResumed: true };
}

/** A model that was given is there, whole, or it is still awaited: it is renamed into its place. */
function reopenExternal(job: Job, folder: string): OpenedRun | AwaitedRun {
  const unlock = lockRun(folder);
  const opened = { folder, keptAs: undefined, unlock };
  try {
    const initial = initialModelOf(job, folder);
    if (initial === undefined) return { awaits: job, ...opened };
    // A process that was killed as soon as it had the model may have begun with nothing yet.
    const isResumed = job.model.weights !== undefined || hasCosts(folder);
    return { prepared: reopenDescribed(job, folder) ?? prepareExternal(job, folder, initial), ...opened, isResumed };
  } catch (error) {
    unlock();
    throw error;
  }
}

/** The job with every path as `move` has it; what it names by URL stays. */
export function movePaths(job: Job, move: (file: string) => string): Job {
  const moved = (named: string): string => (isWebFile(named) || hubNameOf(named) !== undefined ? named : move(named));
  const { model } = job;
  const base = model.base === undefined ? {} : { base: moved(model.base) };
  const weights = model.weights === undefined ? {} : { weights: moved(model.weights) };
  const data = namedData(job).map((named) => ('paths' in job.data && isHubDataset(named) ? named : moved(named)));
  return { ...withData(job, data), model: { ...model, ...base, ...weights } };
}

/** What a run's folder says of how its data become numbers. */
function keptPreparation(folder: string, text: boolean): Preparation {
  const file = path.join(folder, text ? 'tokenizer.json' : 'preparation.json');
  const remedy = 'Restore the folder from a copy, or start the run afresh.';
  if (!existsSync(file)) throw new HelioError('HELIO-3001', `${folder} has no ${path.basename(file)}.`, remedy);
  if (text) return folderPreparation(folder);
  try {
    return JSON.parse(readFileSync(file, 'utf8')) as Preparation;
  } catch {
    throw new HelioError('HELIO-3001', `${file} is not JSON.`, remedy);
  }
}
