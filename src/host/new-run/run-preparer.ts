import { openBase } from '../../config/model-chain.ts';
import { deferTokenizer } from '../../data-loading/preparation.ts';
import { descriptionOf } from '../../run/checkpoints/run-description.ts';
import type { Preparer } from '../../run/lifecycle/preparer.ts';
import type { Reader } from './reader.ts';

/** Prepares a run in a reader's process. The host then opens only what that process has accepted. */
export const preparerIn = (reader: Reader): Preparer => ({
  async prepare(job, dataFolder, isResumed) {
    const { tokenizer, ...prepared } = await reader.call('prepare', [job, dataFolder, isResumed]);
    const { preparation } = prepared;
    const base = prepared.job.model.base === undefined ? undefined : openBase(prepared.job, dataFolder);
    return {
      ...prepared,
      tokenizer: preparation.kind === 'text' ? deferTokenizer(preparation, tokenizer!) : undefined,
      base: base?.parameters,
      close: base?.close,
    };
  },
  save: (folder, prepared) => reader.call('savePreparation', [folder, descriptionOf(prepared)]),
});
