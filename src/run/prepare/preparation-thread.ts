import type { Job } from '../../protocol/run-file/run-file.ts';
import { answerCalls } from '../../util/remote-calls.ts';
import { SettingError } from '../../util/setting-error.ts';
import { callerPort } from '../../util/threads.ts';
import { type BuiltinRun, prepareRun } from './prepare-run.ts';

/** The parts of a prepared run that can be copied to another thread. */
export type Prepared = Omit<BuiltinRun, 'tokenizer' | 'base'>;

/** A thrown error would lose its keys between threads. */
export type Conflict = Pick<SettingError, 'keys' | 'what' | 'remedy' | 'code'>;

const calls = {
  async prepare(job: Job, dataFolder: string): Promise<Prepared | { readonly conflict: Conflict }> {
    try {
      const { tokenizer: _, base: __, ...prepared } = await prepareRun(job, dataFolder);
      return prepared;
    } catch (error) {
      if (!(error instanceof SettingError)) throw error;
      return { conflict: { keys: error.keys, what: error.what, remedy: error.remedy, code: error.code } };
    }
  },
};

answerCalls(callerPort(), calls, () => []);
