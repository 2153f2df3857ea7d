import { Reader } from '../src/host/new-run/reader.ts';
import { preparerIn } from '../src/host/new-run/run-preparer.ts';
import type { Job } from '../src/protocol/run-file/run-file.ts';
import type { BuiltinRun } from '../src/run/prepare/prepare-run.ts';

/** @deprecated The parts of a prepared run that can be copied to another thread. */
export type Prepared = Omit<BuiltinRun, 'tokenizer' | 'base' | 'close'>;

/** @deprecated Use `preparerIn` of src/host/new-run/run-preparer.ts. */
export const prepareInThread = (job: Job, dataFolder: string): Promise<BuiltinRun> =>
  preparerIn(new Reader()).prepare(job, dataFolder, false);
