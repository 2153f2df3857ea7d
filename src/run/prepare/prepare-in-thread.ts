import { openBase } from '../../config/model-chain.ts';
import { tokenizerOf } from '../../data-loading/preparation.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { SettingError } from '../../util/setting-error.ts';
import { ThreadClient } from '../../util/threads.ts';
import type { Conflict, Prepared } from './preparation-thread.ts';
import type { BuiltinRun } from './prepare-run.ts';

/** Runs `prepareRun` in a worker thread, so that reading the data does not block other runs. */
export async function prepareInThread(job: Job, dataFolder: string): Promise<BuiltinRun> {
  const thread = new ThreadClient(new URL('./preparation-thread', import.meta.url), 'preparation');
  try {
    const prepared = await thread.call<Prepared | { readonly conflict: Conflict }>('prepare', [job, dataFolder]);
    if ('conflict' in prepared) {
      const { keys, what, remedy, code } = prepared.conflict;
      throw new SettingError(keys, what, remedy, code);
    }
    const { preparation } = prepared;
    const { base } = prepared.job.model;
    return {
      ...prepared,
      tokenizer: preparation.kind === 'text' ? tokenizerOf(preparation) : undefined,
      base: base === undefined ? undefined : openBase(prepared.job, dataFolder).parameters,
    };
  } finally {
    await thread.end();
  }
}
