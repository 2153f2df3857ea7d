import { availableParallelism } from 'node:os';
import { MessageChannel, type MessagePort } from 'node:worker_threads';
import { HelioError } from '../../util/errors.ts';
import { freeNow } from '../../util/floats.ts';
import { answerCalls } from '../../util/remote-calls.ts';
import { portOf, ThreadClient } from '../../util/threads.ts';
import type { BlobStore } from '../store/blobs.ts';
import { type MergeWorker, type MergeWorkers, WorkerLost } from './merge-worker.ts';
import { ownBuffer } from './slice-worker.ts';

/** A thread takes about as long to start as to merge this many values a few times. */
const MIN_THREAD_ELEMENTS = 2 ** 24;

/** Up to one thread per core, by the number of values to merge. */
export const threadsFor = (elements: number): number =>
  Math.max(1, Math.min(availableParallelism(), Math.ceil(elements / MIN_THREAD_ELEMENTS)));

/** Merge workers as threads. They reach the blob store through this thread, and so share its retries and notices. */
export const mergeThreads = (count: number, blobs: BlobStore | undefined): MergeWorkers => ({
  count,
  isRemote: false,
  open: async () => startThread(blobs),
});

function startThread(blobs: BlobStore | undefined): MergeWorker {
  const thread = new ThreadClient(new URL('./aggregation-thread', import.meta.url), 'aggregation');
  const channel = blobs && new MessageChannel();
  if (channel !== undefined) {
    serveBlobs(channel.port1, blobs!);
    // The thread's end also fails the next call, which reports it.
    thread.call('useBlobs', [channel.port2], [channel.port2 as never]).catch(() => {});
  }
  return {
    call: <T>(method: string, args: readonly unknown[], handOver?: readonly ArrayBuffer[]): Promise<T> =>
      thread.call<T>('work', [method, args], handOver).catch((error: unknown) => {
        // An error that a method threw has lost its cause on the way.
        throw error instanceof HelioError && error.cause instanceof Error
          ? new WorkerLost(error.cause.message, error.cause)
          : error;
      }),
    async end() {
      await thread.end();
      channel?.port1.close();
    },
  };
}

function serveBlobs(port: MessagePort, blobs: BlobStore): void {
  const calls = {
    put: (hash: string, bytes: Uint8Array): Promise<void> => blobs.put(hash, bytes).then(() => freeNow(bytes)),
    get: (hash: string): Promise<Uint8Array> => blobs.get(hash).then(ownBuffer),
    readUpload: (name: string, bytes: number): Promise<Uint8Array | undefined> =>
      blobs.transfers!.readUpload(name, bytes).then((upload) => upload && ownBuffer(upload)),
  };
  const buffersIn = (_: string, result: unknown): readonly ArrayBuffer[] =>
    ArrayBuffer.isView(result) ? [result.buffer as ArrayBuffer] : [];
  answerCalls(portOf(port), calls, buffersIn, Object.keys(calls));
}
