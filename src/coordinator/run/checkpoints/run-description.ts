/** Sends a prepared run to another process, which reopens its files without reading the data again. */

import { tokenizerOf } from '../../../data/loading/preparation.ts';
import { openBase } from '../../config/model-chain.ts';
import { initialModelOf, prepareExternal, reopenDescribed } from '../prepare/external/prepare-external.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

export type RunDescription = Omit<PreparedRun, 'base' | 'tokenizer' | 'beside' | 'close'>;

export function descriptionOf(prepared: PreparedRun): RunDescription {
  const { job, dataFolder, model, preparation, fragments, notices } = prepared;
  const { parameterCount, trainedCount, trainingTokens, heldOutTokens } = prepared;
  const counts = { parameterCount, trainedCount, trainingTokens, heldOutTokens };
  return { job, dataFolder, model, preparation, fragments, notices, ...counts };
}

/** @param folder the run's folder, which holds an uploaded external model */
export function reopenRun(run: RunDescription, folder: string): { readonly prepared: PreparedRun; close(): void } {
  const { job, dataFolder, preparation } = run;
  if (preparation.kind === 'external') {
    const initial = initialModelOf(job, job.model.weights === undefined ? folder : dataFolder)!;
    const prepared = reopenDescribed(job, folder, dataFolder) ?? prepareExternal(job, dataFolder, initial);
    return { prepared, close: () => prepared.close?.() };
  }
  const base = job.model.base === undefined ? undefined : openBase(job, dataFolder);
  const tokenizer = preparation.kind === 'text' ? tokenizerOf(preparation) : undefined;
  return { prepared: { ...run, tokenizer, base: base?.parameters }, close: () => base?.close() };
}
