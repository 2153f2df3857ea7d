import type { Job } from '../../protocol/run-file/run-file.ts';
import { ThreadClient } from '../../util/threads.ts';
import type { Prepared } from './preparation-thread.ts';
import { type BuiltinRun, prepareRun } from './prepare-run.ts';

/** Runs {@link prepareRun} in a worker thread, so that tokenizer training and scaling do not block other runs. */
export async function prepareInThread(job: Job, dataFolder: string): Promise<BuiltinRun> {
  const thread = new ThreadClient(new URL('./preparation-thread', import.meta.url), 'preparation');
  try {
    const { preparation, notices, data } = await thread.call<Prepared>('prepare', [job, dataFolder]);
    // The thread has pinned Hub data sets to a commit; a branch could have moved since.
    return { ...(await prepareRun({ ...job, data }, dataFolder, preparation)), notices };
  } finally {
    await thread.end();
  }
}
