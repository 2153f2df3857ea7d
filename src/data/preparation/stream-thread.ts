import { isMixture } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { answerCalls, notify } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import type { Preparation } from '../loading/preparation.ts';
import { MixedWindows } from './mixed-windows.ts';
import { type Cursor, type Window, WindowReader } from './stream-windows.ts';

/** The worker thread of `DatasetStream`: downloads, tokenizes and shuffles. */

/** A message for the user, or the start or end of a Hub outage. */
export type StreamNotice = string | { readonly outage: string | undefined };

const post = (notice: StreamNotice): void => notify(callerPort(), notice);
let reader: WindowReader | MixedWindows;

const calls = {
  begin(job: Job, preparation: Preparation, dataFolder = '.'): void {
    const events = { say: post, onOutage: (outage: string | undefined) => post({ outage }) };
    reader =
      preparation.kind === 'text' && isMixture(job)
        ? new MixedWindows(job, preparation, dataFolder, events)
        : new WindowReader(job, preparation, events);
  },
  window: (number: number, start: Cursor): Promise<Window<readonly number[]>> => reader.window(number, start),
};

answerCalls(callerPort(), calls, () => []);
