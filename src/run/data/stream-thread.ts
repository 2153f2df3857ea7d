import type { Preparation } from '../../data-loading/preparation.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { answerCalls, notify } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { type Cursor, type Window, WindowReader } from './stream-windows.ts';

/** The worker thread of `DatasetStream`: downloads, tokenizes and shuffles. */

/** A message for the user, or the start or end of a Hub outage. */
export type StreamNotice = string | { readonly outage: string | undefined };

const post = (notice: StreamNotice): void => notify(callerPort(), notice);
let reader: WindowReader;

const calls = {
  begin(job: Job, preparation: Preparation): void {
    reader = new WindowReader(job, preparation, { say: post, onOutage: (outage) => post({ outage }) });
  },
  window: (number: number, start: Cursor): Promise<Window> => reader.window(number, start),
};

answerCalls(callerPort(), calls, () => []);
