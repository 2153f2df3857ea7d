import type { MessagePort } from 'node:worker_threads';
import { addPluginRules } from '../../exchange/outer/plugin-rules.ts';
import { loadPlugins } from '../../util/plugins.ts';
import { answerCalls, RemoteCalls } from '../../util/remote-calls.ts';
import { callerPort, portOf } from '../../util/threads.ts';
import { buffersIn } from './slice-calls.ts';
import { SliceWorker, type WorkerBlobs } from './slice-worker.ts';

/** A merge worker as a thread (`merge-threads.ts`). Result buffers are transferred, not copied. */
let worker = new SliceWorker();

function blobsBehind(port: MessagePort): WorkerBlobs {
  const store = new RemoteCalls(portOf(port), 'blob store');
  return {
    put: (hash, bytes) => store.call('put', [hash, bytes], [bytes.buffer as ArrayBuffer]),
    get: (hash) => store.call('get', [hash]),
    transfers: { readUpload: (name, bytes) => store.call('readUpload', [name, bytes]) },
  };
}

const calls = {
  useBlobs(port: MessagePort): void {
    worker = new SliceWorker({ blobs: blobsBehind(port) });
  },
  work: (method: string, args: readonly unknown[]): Promise<unknown> => worker.call(method, args),
};

addPluginRules(await loadPlugins());

answerCalls(callerPort(), calls, (_, result) => buffersIn(result), ['useBlobs', 'work']);
