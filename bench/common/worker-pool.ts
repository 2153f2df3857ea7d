import { type ChildProcess, fork } from 'node:child_process';
import { availableParallelism } from 'node:os';

type Reply<Result> = { readonly result: Result } | { readonly error: string };

/** Runs jobs in the order of their arrival, in at most one process per core. */
export class WorkerPool<Job extends object, Result> {
  readonly #file: string;
  readonly #started: ChildProcess[] = [];
  /** One entry for each free core: its process, if one has been started. */
  readonly #free: (ChildProcess | undefined)[] = Array.from({ length: availableParallelism() });
  readonly #jobs: Promise<unknown>[] = [];
  readonly #waiting: ((child: ChildProcess | undefined) => void)[] = [];

  /** @param file a module that calls {@link serveJobs} */
  constructor(file: string) {
    this.#file = file;
  }

  /** @throws Error if the job fails or its process exits */
  run(job: Job): Promise<Result> {
    const result = this.#run(job);
    this.#jobs.push(result.catch(() => {}));
    return result;
  }

  async #run(job: Job): Promise<Result> {
    let child = await (this.#free.length > 0
      ? this.#free.pop()
      : new Promise<ChildProcess | undefined>((resolve) => this.#waiting.push(resolve)));
    if (!child?.connected) {
      child = fork(this.#file, { execArgv: ['--disable-warning=ExperimentalWarning'] });
      this.#started.push(child);
    }
    const reply = await new Promise<Reply<Result>>((resolve) => {
      child
        .once('message', resolve)
        .once('exit', (code, signal) => resolve({ error: `a worker exited with ${code ?? signal}` }));
      child.send(job);
    });
    child.removeAllListeners('exit');
    if (this.#waiting.length > 0) this.#waiting.shift()!(child);
    else this.#free.push(child);
    if ('error' in reply) throw new Error(reply.error);
    return reply.result;
  }

  /** Waits for all jobs, and ends the processes. */
  async close(): Promise<void> {
    for (const job of this.#jobs) await job;
    for (const child of this.#started) if (child.connected) child.disconnect();
  }
}

export function serveJobs<Job>(run: (job: Job) => Promise<unknown>): void {
  process.on('message', (job: Job) =>
    run(job).then(
      (result) => process.send!({ result }),
      (error: Error) => process.send!({ error: error.message }),
    ),
  );
}
