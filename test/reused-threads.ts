/**
 * A hosted run starts three threads and each island two, and loading their modules costs more CPU time than most tests
 * do. With TEST_REUSE_THREADS, a thread that is idle when it is ended serves the next client of its kind. The entry
 * module, which holds a thread's state, runs again; the modules that it imports stay loaded and compiled.
 * Commands in new processes, the soak and the real suite start every thread anew.
 */
import { EventEmitter, once } from 'node:events';
import { syncBuiltinESMExports } from 'node:module';
import threads, { MessageChannel, type Worker, type WorkerOptions } from 'node:worker_threads';

const KINDS = 'aggregation|check|exchange|mask|metrics|recompute|sample|shards|trainer';
const REUSABLE = new RegExp(`/(${KINDS})-thread\\.[jt]s$`);
const MAX_IDLE = 16;

const Original = threads.Worker;
const idle: PooledThread[] = [];

class PooledThread {
  readonly key: string;
  readonly worker: Worker;
  readonly control: MessageChannel['port1'];
  /** The client that receives the worker's events. */
  lease: EventEmitter | undefined;

  constructor(key: string, entry: URL, options: WorkerOptions) {
    const { port1, port2 } = new MessageChannel();
    const workerData = { control: port2, entry: entry.href };
    this.key = key;
    this.control = port1;
    this.worker = new Original(new URL('./reused-thread.mjs', import.meta.url), {
      ...options,
      workerData,
      transferList: [port2],
    });
    for (const event of ['message', 'error', 'exit']) this.worker.on(event, (value) => this.lease?.emit(event, value));
    this.worker.once('exit', () => idle.includes(this) && idle.splice(idle.indexOf(this), 1));
  }

  /** @returns whether the thread has no timer, socket or thread of its own left */
  async reset(): Promise<boolean> {
    if (this.worker.threadId < 0) return false;
    const answered = new AbortController();
    this.control.postMessage({ kind: 'reset' });
    const [isClean] = await Promise.race([
      once(this.control, 'message', answered),
      once(this.worker, 'exit', answered),
    ]);
    answered.abort();
    return isClean === true;
  }
}

/** What `ThreadClient` uses of a `Worker`. */
class Lease extends EventEmitter {
  readonly #thread: PooledThread;
  readonly #isTrainer: boolean;
  #pendingCalls = 0;
  #lastMethod: string | undefined;
  #ended: Promise<number> | undefined;

  constructor(entry: URL, { workerData, env: _, ...options }: WorkerOptions) {
    super();
    const key = JSON.stringify([entry, options, process.env.NODE_OPTIONS]);
    const at = idle.findLastIndex((thread) => thread.key === key);
    const fresh = (): PooledThread => new PooledThread(key, entry, { ...options, env: threads.SHARE_ENV });
    this.#thread = at < 0 ? fresh() : idle.splice(at, 1)[0]!;
    this.#isTrainer = entry.pathname.includes('/trainer-thread.');
    this.#thread.lease = this;
    this.#thread.worker.ref();
    this.#thread.control.postMessage({ kind: 'lease', workerData });
    this.on('message', (message) => {
      if (!('notice' in message)) this.#pendingCalls--;
    });
  }

  postMessage(...given: Parameters<Worker['postMessage']>): void {
    if (this.#ended !== undefined) return;
    this.#thread.worker.postMessage(...given);
    this.#pendingCalls++;
    this.#lastMethod = given[0].method;
  }

  terminate(): Promise<number> {
    this.#ended ??= this.#end();
    return this.#ended;
  }

  async #end(): Promise<number> {
    const thread = this.#thread;
    // A thread that has answered no call may still be loading.
    const hasFinished = this.#isTrainer ? this.#lastMethod === 'release' : this.#lastMethod !== undefined;
    if (!hasFinished || this.#pendingCalls > 0 || !(await thread.reset())) return thread.worker.terminate();
    thread.lease = undefined;
    thread.worker.unref();
    if (idle.push(thread) > MAX_IDLE) await idle.shift()!.worker.terminate();
    this.emit('exit', 1);
    return 1;
  }
}

/** A thread loads plug-ins once. */
const isReusable = (entry: unknown): boolean =>
  process.env.TEST_REUSE_THREADS === '1' && !process.env.HELIOTROPE_PLUGINS && REUSABLE.test(String(entry));

threads.Worker = new Proxy(Original, {
  construct: (_, [entry, options], target) =>
    isReusable(entry) ? new Lease(entry, options) : Reflect.construct(Original, [entry, options], target),
});
syncBuiltinESMExports();
