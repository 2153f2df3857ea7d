import type { Job } from '../../protocol/run-file/run-file.ts';
import { answerCalls } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { type BuiltinRun, prepareRun } from './prepare-run.ts';

export type Prepared = Pick<BuiltinRun, 'preparation' | 'notices'> & Pick<Job, 'data'>;

const calls = {
  async prepare(job: Job, dataFolder: string): Promise<Prepared> {
    const { preparation, notices, job: pinned } = await prepareRun(job, dataFolder);
    return { preparation, notices, data: pinned.data };
  },
};

answerCalls(callerPort(), calls, () => []);
