import { type ChildProcess, fork } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { lowerBackgroundPriority } from '../../util/priority.ts';
import type { Progress, Reply, Request, Task } from './tasks.ts';

export interface RunnerLimits {
  /** Tasks without a client that are running or waiting. */
  readonly maxTasks: number;
  /** The process exits, and so frees its memory, after this long without a task. */
  readonly idleMs: number;
  /** The process is killed if a task reports nothing for this long. */
  readonly stalledMs: number;
}

const LIMITS: RunnerLimits = { maxTasks: 8, idleMs: 300_000, stalledMs: 900_000 };

export interface Job {
  /** Called when it is the task's turn. @param scratch a folder that exists as long as the process does */
  readonly prepare: (scratch: string) => Promise<Task>;
  readonly report?: (progress: Progress) => void;
  /** Removes the task from the queue, or stops generation after the current token. */
  readonly signal: AbortSignal;
  /** Each client has a limit of its own, and clients take turns. */
  readonly client?: { readonly id: string; readonly maxTasks: number } | undefined;
}

export type TaskRunner = Pick<ModelRunner, 'run'>;

/** A client has reached its own limit, while others can still be served. */
export class TooManyRequests extends HelioError {
  constructor(requests: string, limit: number) {
    super(
      'HELIO-3006',
      `You have reached your limit of ${requests} at the same time, which is ${limit}.`,
      'Send this one again when another has ended.',
    );
  }
}

interface Started {
  readonly child: ChildProcess;
  readonly scratch: string;
}

const SCRIPT = new URL(`./model-process${path.extname(import.meta.url)}`, import.meta.url);

/**
 * Runs models for the dashboard, one task at a time, in a low-priority process that starts on demand. The host's event
 * loop and the threads that merge never load or run a model for a request.
 */
export class ModelRunner {
  readonly #limits: RunnerLimits;
  /** The functions that start the waiting tasks, by client, in the order of their turns. */
  readonly #waiting = new Map<string, Set<() => void>>();
  /** The client whose task runs. */
  #serving: string | undefined;
  #isClosed = false;
  #started: Started | undefined;
  #idle: NodeJS.Timeout | undefined;

  constructor(limits: Partial<RunnerLimits> = {}) {
    this.#limits = { ...LIMITS, ...limits };
  }

  get pid(): number | undefined {
    return this.#started?.child.pid;
  }

  /** @throws HelioError HELIO-3006 at once if the queue is full. The promise rejects with the task's error. */
  run<Result>(job: Job): Promise<Result> {
    const { id, maxTasks } = job.client ?? { id: '', maxTasks: this.#limits.maxTasks };
    const tasks = (this.#waiting.get(id)?.size ?? 0) + Number(this.#serving === id);
    if (tasks >= maxTasks && job.client !== undefined) throw new TooManyRequests('requests to models', maxTasks);
    if (tasks >= maxTasks)
      throw new HelioError('HELIO-3006', `The model is busy with ${tasks} requests.`, 'Try again in a minute.');
    return this.#turn(id, job).then(() => this.#perform(job).finally(() => this.#next(id))) as Promise<Result>;
  }

  close(): void {
    this.#isClosed = true;
    this.#stop();
  }

  #turn(client: string, { signal, report }: Job): Promise<void> {
    clearTimeout(this.#idle);
    if (this.#serving === undefined) {
      this.#serving = client;
      return Promise.resolve();
    }
    report?.({ kind: 'status', status: 'queued' });
    const own = this.#waiting.get(client) ?? new Set();
    this.#waiting.set(client, own);
    return new Promise((resolve, reject) => {
      own.add(resolve);
      signal.addEventListener('abort', () => own.delete(resolve) && reject(canceled()), { once: true });
    });
  }

  /** Round robin: the client that was just served goes last. */
  #next(served: string): void {
    const rest = this.#waiting.get(served);
    this.#waiting.delete(served);
    if (rest !== undefined) this.#waiting.set(served, rest);
    for (const [client, starts] of this.#waiting) {
      const [start] = starts;
      if (start === undefined) this.#waiting.delete(client);
      else {
        starts.delete(start);
        this.#serving = client;
        return start();
      }
    }
    this.#serving = undefined;
    this.#idle = setTimeout(() => this.#stop(), this.#limits.idleMs).unref();
  }

  async #perform({ prepare, report, signal }: Job): Promise<unknown> {
    if (signal.aborted || this.#isClosed) throw canceled();
    report?.({ kind: 'status', status: 'loading' });
    this.#started ??= this.#start();
    const { child, scratch } = this.#started;
    const task = await prepare(scratch);
    if (signal.aborted) throw canceled();
    const { promise, resolve, reject } = Promise.withResolvers<unknown>();
    const stalled = setTimeout(() => this.#stop(), this.#limits.stalledMs).unref();
    const onExit = (): void => reject(crashed());
    const send = (request: Request): void => void child.send(request, (error) => error !== null && onExit());
    const onAbort = (): void => send({ kind: 'cancel' });
    const onReply = (reply: Reply): void => {
      stalled.refresh();
      if (reply.kind === 'result') resolve(reply.value);
      else if (reply.kind === 'error') reject(new HelioError(reply.code, reply.what, reply.remedy));
      else report?.(reply);
    };
    child.on('message', onReply).on('exit', onExit).on('error', onExit);
    signal.addEventListener('abort', onAbort);
    try {
      if (child.connected) send(task);
      else onExit();
      return await promise;
    } finally {
      clearTimeout(stalled);
      child.off('message', onReply).off('exit', onExit).off('error', onExit);
      signal.removeEventListener('abort', onAbort);
    }
  }

  #start(): Started {
    const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-inference-'));
    const child = fork(SCRIPT, [scratch], {
      execArgv: [],
      serialization: 'advanced',
      stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    });
    const forget = (): void => {
      if (this.#started?.child === child) this.#started = undefined;
      removeScratch(scratch);
    };
    child.on('exit', forget).on('error', forget);
    if (child.pid !== undefined) lowerBackgroundPriority(child.pid);
    return { child, scratch };
  }

  #stop(): void {
    clearTimeout(this.#idle);
    if (this.#started === undefined) return;
    this.#started.child.kill('SIGKILL');
    // The host may exit before the process does.
    removeScratch(this.#started.scratch);
    this.#started = undefined;
  }
}

function removeScratch(folder: string): void {
  try {
    rmSync(folder, { recursive: true, force: true });
  } catch {
    // On Windows, files stay locked until the process has exited. The exit handler tries again.
  }
}

const canceled = (): HelioError => new HelioError('HELIO-3006', 'The request was canceled.', 'Send it again.');

const crashed = (): HelioError =>
  new HelioError(
    'HELIO-3006',
    'The process that runs the model has stopped. It may have run out of memory. Training is not affected.',
    'Try again, or download the model and run it on another machine.',
  );
