/**
 * Runs calls on untrusted input in child processes, with limits on CPU time, wall time and memory. Threads would not
 * do: V8 aborts the whole process if one allocation exceeds a thread's heap limit, and that limit omits buffers.
 *
 * A process takes one call at a time, and is reused. Calls share one process while they are quick, and a call that has
 * waited for a second gets another. `pool-worker.ts` is the other side.
 */
import { type ChildProcess, fork } from 'node:child_process';
import type { Socket } from 'node:net';
import { totalmem } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { orUndefined } from './attempt.ts';
import { errorFromJson, HelioError } from './errors.ts';
import { bytes, duration } from './format.ts';
import type { PoolReply, PoolRequest, Usage } from './pool-worker.ts';
import { addChildUsage } from './process-usage.ts';
import { SettingError } from './setting-error.ts';

export interface CallLimits {
  readonly cpuS: number;
  readonly wallS: number;
  /** Resident memory that the call may add. The pool's limit applies in any case. */
  readonly memoryBytes?: number;
  /** Short calls do not wait for long ones, not even for those of their own client. */
  readonly isShort: boolean;
}

export interface PoolCall extends Pick<PoolRequest, 'method' | 'args'> {
  /** Identifies the user on whose behalf the call runs. */
  readonly client: object;
  /** The input, for error messages: "the run file". */
  readonly input: string;
  readonly limits: CallLimits;
  /** Drops the call while it waits. One that has begun continues, so that a download is not lost. */
  readonly signal: AbortSignal;
}

interface Pending extends PoolCall {
  readonly sinceMs: number;
  readonly result: PromiseWithResolvers<unknown>;
}

interface Child {
  readonly process: ChildProcess;
  readonly exited: Promise<void>;
  readonly startUp: string;
  /** Undefined until the process has loaded its modules. */
  usage: Usage | undefined;
  /** The usage and the time at which the current call began. */
  began: (Usage & { readonly atMs: number }) | undefined;
  call: Pending | undefined;
  calls: number;
  /** The call's timeout, or that of the idle process. */
  timer: NodeJS.Timeout | undefined;
}

/** A call starts only while fewer than this many run. So a few clients cannot take all processes with long calls. */
const MAX_RUNNING = { short: 16, firstOfClient: 12, secondOfClient: 6 } as const;
/** A client may run this many short calls, and as many long ones. */
const MAX_RUNNING_PER_CLIENT = 2;
const MAX_PENDING_PER_CLIENT = { short: 64, long: 8 } as const;
/** About what starting a process takes. */
const MAX_WAIT_MS = 1_000;
const IDLE_MS = { only: 60_000, further: 5_000 } as const;
/** A process ends after a call that leaves it this large, or after this many calls, which returns its memory. */
const MAX_IDLE_BYTES = 2 ** 29;
const MAX_CALLS = 1_000;
const MEMORY_SHARE = 0.75;

/** The variables that a process reads only when it starts. */
const startUpOf = ({ NODE_OPTIONS, HELIOTROPE_PLUGINS }: NodeJS.ProcessEnv): string =>
  JSON.stringify([NODE_OPTIONS, HELIOTROPE_PLUGINS]);

export class ProcessPool {
  readonly #entry: URL;
  readonly #memoryBytes: number;
  readonly #children = new Set<Child>();
  readonly #waiting = new Set<Pending>();
  #timer: NodeJS.Timeout | undefined;

  /**
   * @param module the processes' entry, without a file extension. It calls `answerPool`.
   * @param memoryBytes limit on the resident memory of all processes together
   */
  constructor(
    module: URL,
    memoryBytes: number = MEMORY_SHARE * Math.min(totalmem(), process.constrainedMemory() || totalmem()),
  ) {
    this.#entry = new URL(`${module.href}${path.extname(import.meta.url)}`);
    this.#memoryBytes = memoryBytes;
  }

  /** @throws HelioError the call's error; HELIO-1003 past a limit; HELIO-3006 if it is cancelled or the pool is busy */
  async run(call: PoolCall): Promise<unknown> {
    if (call.signal.aborted) throw cancelledError();
    const own = [...this.#waiting, ...this.#running()].filter((each) => isAlike(each, call) && !each.signal.aborted);
    if (own.length >= MAX_PENDING_PER_CLIENT[call.limits.isShort ? 'short' : 'long']) throw busyError();
    const pending: Pending = { ...call, sinceMs: performance.now(), result: Promise.withResolvers() };
    const drop = (): void => this.#drop(pending);
    call.signal.addEventListener('abort', drop);
    this.#waiting.add(pending);
    this.#dispatch();
    return pending.result.promise.finally(() => call.signal.removeEventListener('abort', drop));
  }

  /** Cancels a client's calls, and resolves when their processes have exited. */
  async cancel(client: object): Promise<void> {
    for (const call of this.#waiting) if (call.client === client) this.#drop(call);
    const own = [...this.#children].filter(({ call }) => call?.client === client);
    await Promise.all(own.map((child) => this.#kill(child, cancelledError())));
  }

  #drop(call: Pending): void {
    if (this.#waiting.delete(call)) call.result.reject(cancelledError());
  }

  #running(): readonly Pending[] {
    return [...this.#children].flatMap(({ call }) => call ?? []);
  }

  #mayStart(call: Pending): boolean {
    const running = this.#running();
    const own = running.filter((each) => isAlike(each, call)).length;
    const limit = MAX_RUNNING[call.limits.isShort ? 'short' : own === 0 ? 'firstOfClient' : 'secondOfClient'];
    return own < MAX_RUNNING_PER_CLIENT && running.length < limit;
  }

  #dispatch(): void {
    clearTimeout(this.#timer);
    for (const child of this.#children)
      if (child.call === undefined && child.startUp !== startUpOf(process.env)) this.#retire(child);
    for (const call of this.#waiting) {
      if (!this.#mayStart(call)) continue;
      const children = [...this.#children];
      const idle = children.find((child) => child.call === undefined);
      if (idle === undefined) {
        // Processes start one at a time. The message that one is ready dispatches again.
        if (children.some(({ began }) => began === undefined)) return;
        const newestMs = Math.max(...children.map(({ began }) => began!.atMs));
        const waitMs = Math.min(call.sinceMs, newestMs) + MAX_WAIT_MS - performance.now();
        if (waitMs > 0) {
          this.#timer = setTimeout(() => this.#dispatch(), waitMs);
          return;
        }
      }
      this.#waiting.delete(call);
      try {
        this.#assign(idle ?? this.#start(), call);
      } catch (error) {
        call.result.reject(error);
      }
    }
  }

  #assign(child: Child, call: Pending): void {
    const { method, args, limits } = call;
    const [environment, directory] = [{ ...process.env }, orUndefined(() => process.cwd())];
    // A process that cannot take the message has exited, which fails the call.
    child.process.send({ method, args, environment, directory } satisfies PoolRequest, () => {});
    child.call = call;
    child.began = child.usage && { ...child.usage, atMs: performance.now() };
    clearTimeout(child.timer);
    // Only this timer keeps the parent alive.
    child.timer = setTimeout(
      () => void this.#kill(child, overLimitError(call, `takes more than ${duration(limits.wallS)}`)),
      1000 * limits.wallS,
    );
  }

  #start(): Child {
    const heapLimit = process.execArgv.filter((flag) => /^--max[-_]old[-_]space[-_]size=/.test(flag));
    const started = fork(this.#entry, [], {
      execArgv: ['--disable-warning=ExperimentalWarning', ...heapLimit],
      serialization: 'advanced',
      stdio: ['ignore', 'ignore', 'pipe', 'pipe', 'ipc'],
    });
    started.on('error', () => {});
    // The system is out of processes, memory or file descriptors.
    if (started.pid === undefined) throw busyError();
    const { promise: exited, resolve } = Promise.withResolvers<void>();
    const child: Child = {
      ...{ process: started, exited, startUp: startUpOf(process.env), calls: 0 },
      ...{ usage: undefined, began: undefined, call: undefined, timer: undefined },
    };
    this.#children.add(child);
    const [, , stderr, reports] = started.stdio as unknown as readonly Socket[];
    stderr!.on('data', (text: Buffer) => process.stderr.write(text)).on('error', () => {});
    createInterface({ input: reports! })
      .on('line', (line) => {
        const [cpuS, residentBytes] = line.split(' ').map(Number);
        this.#check(child, { cpuS: cpuS!, residentBytes: residentBytes! });
      })
      .on('error', () => {});
    started.on('message', (reply: PoolReply) => this.#take(child, reply));
    started.on('exit', (status, signal) => {
      resolve();
      void this.#kill(child, child.call && crashError(child.call, status, signal));
    });
    for (const handle of [started, started.channel, stderr, reports]) handle?.unref();
    return child;
  }

  #take(child: Child, reply: PoolReply): void {
    const { call, began } = child;
    const { cpuS, residentBytes } = reply;
    child.usage = { cpuS, residentBytes };
    if (call === undefined) return;
    if (reply.kind === 'ready') {
      child.began = { ...child.usage, atMs: performance.now() };
      this.#dispatch();
      return;
    }
    addChildUsage(cpuS - began!.cpuS, 0);
    if (reply.kind === 'result') call.result.resolve(reply.value);
    else call.result.reject(errorIn(reply));
    const isOnlyIdle = [...this.#children].every((other) => other.call !== undefined);
    child.call = undefined;
    clearTimeout(child.timer);
    child.timer = setTimeout(() => this.#retire(child), IDLE_MS[isOnlyIdle ? 'only' : 'further']).unref();
    if (++child.calls >= MAX_CALLS || residentBytes > MAX_IDLE_BYTES) this.#retire(child);
    this.#dispatch();
  }

  #check(child: Child, usage: Usage): void {
    const { call, began } = child;
    // The two pipes are not ordered, so a report may be older than the last reply.
    if (call === undefined || began === undefined || usage.cpuS < began.cpuS) return;
    child.usage = usage;
    const { cpuS, memoryBytes = Number.POSITIVE_INFINITY } = call.limits;
    const sizeOf = (each: Child): number => each.usage?.residentBytes ?? 0;
    const sizes = [...this.#children].map(sizeOf);
    const isFull = sizes.reduce((sum, size) => sum + size, 0) > this.#memoryBytes;
    let error: HelioError | undefined;
    if (usage.cpuS - began.cpuS > cpuS) error = overLimitError(call, `takes more than ${duration(cpuS)} of CPU time`);
    else if (usage.residentBytes - began.residentBytes > memoryBytes)
      error = overLimitError(call, `needs more than ${bytes(memoryBytes)} of memory`);
    else if (usage.residentBytes > this.#memoryBytes)
      error = overLimitError(call, `needs more than ${bytes(this.#memoryBytes)} of memory`);
    // The largest call gives way, and may succeed once it is alone.
    else if (isFull && usage.residentBytes >= Math.max(...sizes)) error = busyError();
    if (error !== undefined) void this.#kill(child, error);
  }

  /** Lets an idle process exit. */
  #retire(child: Child): void {
    clearTimeout(child.timer);
    this.#children.delete(child);
    if (child.process.connected) child.process.disconnect();
  }

  async #kill(child: Child, error: HelioError | undefined): Promise<void> {
    if (!this.#children.delete(child)) return;
    const { call } = child;
    child.call = undefined;
    clearTimeout(child.timer);
    child.process.ref();
    child.process.kill('SIGKILL');
    // Its files are closed before the caller can delete them.
    await child.exited;
    call?.result.reject(error);
    this.#dispatch();
  }
}

const isAlike = (a: PoolCall, b: PoolCall): boolean => a.client === b.client && a.limits.isShort === b.limits.isShort;

function errorIn(reply: PoolReply & { readonly kind: 'error' | 'fault' }): Error {
  if (reply.kind === 'fault') return new Error(reply.stack);
  const { error, keys } = reply;
  return keys === undefined ? errorFromJson(error) : new SettingError(keys, error.what, error.remedy, error.code);
}

export const cancelledError = (): HelioError =>
  new HelioError('HELIO-3006', 'The request was cancelled.', 'Try again.');

const busyError = (): HelioError =>
  new HelioError('HELIO-3006', 'The host is busy reading other data.', 'Try again in a minute.');

const overLimitError = ({ input }: PoolCall, excess: string): HelioError =>
  new HelioError(
    'HELIO-1003',
    `Reading ${input} ${excess}, which is this host's limit.`,
    'Check that it is the right file, or make it smaller.',
  );

/** V8 aborts when its heap is full (status 134 on Windows), and Linux kills the process when the machine's memory is. */
function crashError(call: PoolCall, status: number | null, signal: NodeJS.Signals | null): HelioError {
  if (signal === 'SIGINT' || signal === 'SIGTERM' || signal === 'SIGHUP') return cancelledError();
  if (signal !== null || status === 134)
    return new HelioError(
      'HELIO-1003',
      `Reading ${call.input} needs more memory than this host allows.`,
      'Check that it is the right file, or make it smaller. NODE_OPTIONS=--max-old-space-size=MEGABYTES raises the limit.',
    );
  return new HelioError(
    'HELIO-5003',
    `The process that read ${call.input} exited with status ${status}.`,
    "Report this error with the host's log.",
  );
}
