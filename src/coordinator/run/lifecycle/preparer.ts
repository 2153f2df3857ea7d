import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Preparation } from '../../../data/loading/preparation.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { readRunFile } from '../../config/run-file.ts';
import { readPreparationFile } from '../../run-folder/preparation-file.ts';
import { savePreparation } from '../checkpoints/save-model.ts';
import { type InitialModel, openExternalRun } from '../prepare/external/prepare-external.ts';
import { type BuiltinRun, folderPreparation, type PreparedRun, prepareRun } from '../prepare/prepare-run.ts';

/** The steps of opening a run that read its data or weights, or use its tokenizer and chat template. */
export interface Preparer {
  /** Reads the run file of a run that resumes. */
  readJob(folder: string): Promise<Job>;
  /** @param dataFolder base of the job's relative paths; for a resumed run, its folder */
  prepare(job: Job, dataFolder: string, isResumed: boolean): Promise<BuiltinRun>;
  /** Like `prepare`, for a model that the islands' own code defines. */
  prepareExternal(job: Job, dataFolder: string, initial: InitialModel, isResumed: boolean): Promise<PreparedRun>;
  /** Stores a new run's tokenizer or other preprocessing. */
  save(folder: string, prepared: PreparedRun): Promise<void>;
}

/** For a process that serves nobody yet. */
export const IN_THIS_PROCESS: Preparer = {
  readJob: async (folder) => readRunFile(path.join(folder, 'run.yaml')).job,
  prepare: async (job, dataFolder, isResumed) =>
    prepareRun(job, dataFolder, isResumed ? storedPreparation(dataFolder, 'paths' in job.data) : undefined),
  prepareExternal: async (...args) => openExternalRun(...args),
  save: async (folder, prepared) => savePreparation(folder, prepared),
};

function storedPreparation(folder: string, text: boolean): Preparation {
  const file = path.join(folder, text ? 'tokenizer.json' : 'preparation.json');
  const remedy = 'Restore the folder from a backup, or start the run again.';
  if (!existsSync(file)) throw new HelioError('HELIO-3001', `${folder} has no ${path.basename(file)}.`, remedy);
  return text ? folderPreparation(folder) : readPreparationFile(folder, remedy)!;
}
