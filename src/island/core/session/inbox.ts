import type { CoordinatorConnection, Incoming } from '../platform.ts';

/** After a task has run this long, handshake messages are handled concurrently with it. */
const LONG_MS = 500;
const WAIT_MS = 1_000;

/** The reconnection handshake, and the messages that precede a download. None of them touches the trainer. */
const ANSWERED_DURING_TASKS = ['challenge', 'admitted', 'standing', 'alive', 'place', 'receipt', 'download-begin'];

const isAnsweredDuringTasks = (item: Incoming): boolean =>
  item.kind === 'connected' ||
  item.kind === 'lost' ||
  (item.kind === 'told' && ANSWERED_DURING_TASKS.includes(item.message.kind));

/** Thrown when the island leaves during a task. The task's result is discarded. */
export class TaskAbandoned extends Error {}

/**
 * Delivers incoming messages in order, including during long tasks. A step, data loading or validation can take
 * minutes, but the coordinator waits only seconds for a `hello`. The handshake is therefore answered during the task,
 * and all other messages after it.
 */
export class ConnectionInbox {
  readonly #connection: CoordinatorConnection;
  #deferred: { readonly item: Incoming | null } | undefined;
  #isLeaving = false;
  #stopWaiting = (): void => {};

  constructor(connection: CoordinatorConnection) {
    this.#connection = connection;
  }

  next(timeoutMs: number): ReturnType<CoordinatorConnection['next']> {
    if (this.#deferred === undefined) return this.#connection.next(timeoutMs);
    const { item } = this.#deferred;
    this.#deferred = undefined;
    return Promise.resolve(item);
  }

  /** Whether an item is waiting. {@link next} still returns it. */
  async hasItem(): Promise<boolean> {
    const item = await this.next(0);
    if (item !== 'timeout') this.#deferred = { item };
    return item !== 'timeout';
  }

  /** Abandons the current task, which may be blocked on data that never arrives. */
  leave(): void {
    this.#isLeaving = true;
    this.#stopWaiting();
  }

  /**
   * Awaits `work`, passing handshake messages to `handle` in the meantime.
   * @param interrupt asks `work` to end early. It is called once anything else needs the session, or after a second.
   * @throws TaskAbandoned if the island leaves first; otherwise whatever `work` or `handle` throws
   */
  async during<T>(work: Promise<T>, handle: (item: Incoming) => Promise<void>, interrupt?: () => void): Promise<T> {
    let isDone = false;
    const waiting = new Promise<void>((resolve) => {
      this.#stopWaiting = resolve;
    });
    const done = (): void => {
      isDone = true;
      this.#stopWaiting();
      this.#connection.wake();
    };
    work.then(done, done);
    if (interrupt === undefined)
      await Promise.race([work.catch(() => {}), new Promise((resolve) => setTimeout(resolve, LONG_MS))]);
    while (!isDone && !this.#isLeaving && this.#deferred === undefined) {
      const item = await this.#connection.next(WAIT_MS);
      if (item === 'timeout') interrupt?.();
      else if (item !== null && isAnsweredDuringTasks(item)) await handle(item);
      else this.#deferred = { item };
    }
    interrupt?.();
    if (!isDone && !this.#isLeaving) await waiting;
    if (!isDone) throw new TaskAbandoned();
    return work;
  }
}
