import { statSync } from 'node:fs';
import path from 'node:path';
import { openBase } from '../../config/model-chain.ts';
import { deferTokenizer } from '../../data-loading/preparation.ts';
import { descriptionOf } from '../../run/checkpoints/run-description.ts';
import type { Preparer } from '../../run/lifecycle/preparer.ts';
import type { ModelMatcher } from '../../run/model-upload/model-description.ts';
import { adoptParsedFiles } from '../../util/parsed-files.ts';
import type { Reader } from './reader.ts';

/** Prepares a run in a reader's process. The host adopts the run file and the weights' headers as parsed there. */
export const preparerIn = (reader: Reader): Preparer => ({
  async readJob(folder) {
    const { job, stored } = await reader.call('resumedJob', [folder]);
    adoptParsedFiles(stored);
    return job;
  },
  async prepare(job, dataFolder, isResumed) {
    const { tokenizer, headers, ...prepared } = await reader.call('prepare', [job, dataFolder, isResumed]);
    const { preparation } = prepared;
    const dropHeaders = adoptParsedFiles(headers);
    const base = prepared.job.model.base === undefined ? undefined : openBase(prepared.job, dataFolder);
    return {
      ...prepared,
      tokenizer: preparation.kind === 'text' ? deferTokenizer(preparation, tokenizer!) : undefined,
      base: base?.parameters,
      close() {
        dropHeaders();
        base?.close();
      },
    };
  },
  async save(folder, prepared) {
    adoptParsedFiles(await reader.call('savePreparation', [folder, descriptionOf(prepared)]));
  },
});

/** Matches an island's uploaded model in a reader's process. The caller must open the upload at once to reuse its header. */
export const matcherIn =
  (reader: Reader): ModelMatcher =>
  async (upload, place) => {
    const { model, headers } = await reader.call('matchModel', [upload, place]);
    setImmediate(adoptParsedFiles(headers));
    return model;
  };

/** A usual stored run file has 2 kB. Parsing one of this size takes less time than asking a reader. */
const MAX_INLINE_BYTES = 2 ** 14;

/** Has a reader parse the stored run file of an ended run, unless it is as small as the host's own settings. */
export async function readStoredRunFile(reader: Reader, folder: string): Promise<void> {
  const { size = 0 } = statSync(path.join(folder, 'run.yaml'), { throwIfNoEntry: false }) ?? {};
  if (size > MAX_INLINE_BYTES) adoptParsedFiles(await reader.call('storedJob', [folder]));
}
