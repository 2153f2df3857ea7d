import { statSync } from 'node:fs';
import path from 'node:path';
import { openBase } from '../../coordinator/config/model-chain.ts';
import { descriptionOf } from '../../coordinator/run/checkpoints/run-description.ts';
import type { Preparer } from '../../coordinator/run/lifecycle/preparer.ts';
import type { ModelMatcher } from '../../coordinator/run/model-upload/model-description.ts';
import { openExternalRun } from '../../coordinator/run/prepare/external/prepare-external.ts';
import { deferTokenizer } from '../../data/loading/preparation.ts';
import { adoptParsedFiles, holdParsedFiles, isAdopted, type ParsedFile } from '../../util/parsed-files.ts';
import { tenantOfRun } from '../auth/visitor.ts';
import type { Reader } from './reader.ts';

/** Prepares a run in a reader's process. The host reopens its weights with everything that was parsed there. */
export const preparerIn = (reader: Reader): Preparer => ({
  async readJob(folder) {
    const { job, stored } = await reader.call('resumedJob', [folder]);
    adoptParsedFiles(stored);
    return job;
  },
  async prepare(job, dataFolder, isResumed) {
    const { tokenizer, parsed, ...prepared } = await reader.call('prepare', [job, dataFolder, isResumed]);
    const { preparation } = prepared;
    const base =
      prepared.job.model.base === undefined ? undefined : reopen(parsed, () => openBase(prepared.job, dataFolder));
    return {
      ...prepared,
      tokenizer: preparation.kind === 'text' ? deferTokenizer(preparation, tokenizer!) : undefined,
      base: base?.parameters,
      isSubmitted: true,
      close: () => base?.close(),
    };
  },
  prepareExternal: async (...args) =>
    reopen(await reader.call('prepareExternal', args), () => openExternalRun(...args)),
  async save(folder, prepared) {
    adoptParsedFiles(await reader.call('savePreparation', [folder, descriptionOf(prepared)]));
  },
});

/** Holds the reader's results until the opened weights are closed, because saving a model checks its base again. */
function reopen<T extends { readonly close?: (() => void) | undefined }>(
  parsed: readonly ParsedFile[],
  open: () => T,
): T & { close(): void } {
  const release = holdParsedFiles(parsed);
  try {
    const opened = open();
    return {
      ...opened,
      close() {
        release();
        opened.close?.();
      },
    };
  } catch (error) {
    release();
    throw error;
  }
}

/** Matches an island's uploaded model in a reader's process. The caller must open the files at once to reuse their headers. */
export const matcherIn =
  (reader: Reader): ModelMatcher =>
  async (upload, place) => {
    const { model, parsed } = await reader.call('matchModel', [upload, place]);
    setImmediate(holdParsedFiles(parsed));
    return model;
  };

/** A usual stored run file has 2 kB. Parsing one of this size takes less time than asking a reader. */
const MAX_INLINE_BYTES = 2 ** 14;

/** Has a reader parse a stored run file, unless the run is the operator's and the file as small as the host's settings. */
export async function readStoredRunFile(reader: Reader, folder: string): Promise<void> {
  const file = path.join(folder, 'run.yaml');
  const status = statSync(file, { throwIfNoEntry: false });
  if (status === undefined || isAdopted(file)) return;
  if (status.size > MAX_INLINE_BYTES || tenantOfRun(path.basename(folder)) !== undefined)
    adoptParsedFiles(await reader.call('storedJob', [folder]));
}
