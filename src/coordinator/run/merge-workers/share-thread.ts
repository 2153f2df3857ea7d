/** One thread of a merge worker's process (`share-threads.ts`). It has its own connections to the bucket. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { answerCalls, notify } from '../../../util/remote-calls.ts';
import { callerPort } from '../../../util/threads.ts';
import { buffersIn } from '../../aggregation/slice-calls.ts';
import { SliceWorker } from '../../aggregation/slice-worker.ts';
import { S3Blobs } from '../../store/s3-blobs.ts';
import { s3OptionsOf } from './bucket.ts';
import type { ShareSetup } from './share-threads.ts';

/** After this long without the bucket, the worker gives up its place, since another may still reach it. */
const BUCKET_RETRY_MS = 120_000;

const port = callerPort();
let worker: SliceWorker;
let turn: Promise<void> = Promise.resolve();

const calls = {
  open({ bucket, environment, folder, values }: ShareSetup): void {
    const retry = { forMs: BUCKET_RETRY_MS, say: (sentence: string) => notify(port, sentence) };
    const blobs = new S3Blobs(s3OptionsOf(bucket, environment), bucket.run, retry);
    worker = new SliceWorker({ blobs, process: { folder, values } });
  },
  /** Calls start in order, each in its own turn of the event loop, so that a backlog does not delay a ping. */
  async work(method: string, args: readonly unknown[]): Promise<unknown> {
    turn = turn.then(() => nextTurn());
    await turn;
    return worker.call(method, args);
  },
  ping(): void {},
};

answerCalls(port, calls, (_, result) => buffersIn(result), Object.keys(calls));
