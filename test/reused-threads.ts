/**
 * A hosted run starts three threads, and loading their modules costs more CPU time than most tests do. This keeps a
 * thread that has no call in progress when it is ended, and gives it to the next client of the same kind.
 */
import { syncBuiltinESMExports } from 'node:module';
import threads, { type Worker, type WorkerOptions } from 'node:worker_threads';
import { afterAll } from 'vitest';

/** Threads that have no state, or whose first call replaces it, and that do not run ONNX Runtime. */
const REUSABLE = /\/(aggregation|preparation|reader|shards)-thread\.ts$/;

/** Applies to the rest of a test file. Not for tests of plug-ins, which a thread loads once, or of memory. */
export function reuseThreads(): void {
  const Original = threads.Worker;
  const idle: ReusedWorker[] = [];

  class ReusedWorker extends Original {
    readonly entry: string;
    #pendingCalls = 0;
    #hasStarted = false;

    constructor(entry: string | URL, options?: WorkerOptions) {
      super(entry, options);
      this.entry = String(entry);
    }

    lend(): this {
      this.ref();
      return this.on('message', (message) => {
        this.#hasStarted = true;
        if (!('notice' in message)) this.#pendingCalls--;
      });
    }

    override postMessage(...given: Parameters<Worker['postMessage']>): void {
      this.#pendingCalls++;
      super.postMessage(...given);
    }

    override async terminate(): Promise<number> {
      if (this.#pendingCalls > 0 || !this.#hasStarted || this.threadId < 0) return this.end();
      this.emit('exit', 1);
      for (const event of ['message', 'error', 'exit']) this.removeAllListeners(event);
      this.unref();
      idle.push(this);
      return 1;
    }

    end(): Promise<number> {
      return super.terminate();
    }
  }

  /** A client may end its thread twice, and must not end that of the next client. */
  function leaseOf(worker: ReusedWorker): Pick<Worker, 'on' | 'postMessage' | 'terminate'> {
    let ended: Promise<number> | undefined;
    return {
      on: worker.on.bind(worker),
      postMessage: worker.postMessage.bind(worker),
      terminate: () => (ended ??= worker.terminate()),
    };
  }

  threads.Worker = new Proxy(Original, {
    construct(_, [entry, options], target) {
      if (!REUSABLE.test(String(entry))) return Reflect.construct(Original, [entry, options], target);
      const at = idle.findIndex((worker) => worker.entry === String(entry));
      return leaseOf((at < 0 ? new ReusedWorker(entry, options) : idle.splice(at, 1)[0]!).lend());
    },
  });
  syncBuiltinESMExports();
  afterAll(() => Promise.all(idle.splice(0).map((worker) => worker.end())));
}
