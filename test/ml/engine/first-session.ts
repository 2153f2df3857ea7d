/**
 * Subprocess of `node-runtime.test.ts`: creates a session in the main thread or, with the argument `thread`, in a
 * worker.
 */
import { isMainThread } from 'node:worker_threads';
import { Graph } from '../../../src/ml/engine/graph.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { answerCalls } from '../../../src/util/remote-calls.ts';
import { callerPort, ThreadClient } from '../../../src/util/threads.ts';

const subject = {
  async session(): Promise<void> {
    const graph = new Graph();
    const a = graph.input('a', 'float32', [2, 2]);
    graph.output('y', graph.one('Gemm', [a, a]));
    const session = await nodeRuntime().compile(graph, 'first', { threads: 1 });
    await session.release();
  },
};

if (!isMainThread) answerCalls(callerPort(), subject, () => []);
else if (process.argv[2] === 'thread') {
  const thread = new ThreadClient(new URL('./first-session', import.meta.url), 'first session');
  await thread.call('session', []);
  await thread.end();
} else await subject.session();
