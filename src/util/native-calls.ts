/**
 * Keeps a worker thread from being terminated during a call to a native addon. The addon's next use of Node-API would
 * throw a C++ exception that nothing catches, which aborts the whole process. Termination cannot interrupt native code,
 * so waiting for the call adds no delay.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { workerData } from 'node:worker_threads';

/** Indices into the state that a thread shares with its parent. Each side writes its own, then reads the other. */
const [CALLS, IS_CLOSED] = [0, 1];
const POLL_MS = 5;
/** A call may hang, for example in a GPU driver. An exiting process also cannot notice a thread that died in a call. */
export const NATIVE_CALL_TIMEOUT_MS = 60_000;

const guards = new Set<NativeCallGuard>();
let hasExitListener = false;

/** The parent's side, for one worker thread. */
export class NativeCallGuard {
  readonly #state = new Int32Array(new SharedArrayBuffer(8));
  /** To be passed to the worker's constructor. */
  readonly workerData: object = { heliotropeNativeCalls: this.#state };

  constructor() {
    guards.add(this);
    // `process.exit()` terminates all threads too.
    if (!hasExitListener) process.on('exit', NativeCallGuard.#closeAll);
    hasExitListener = true;
  }

  /**
   * Allows no further call, and waits until none is in progress. Only a wait with a timeout keeps the process alive.
   * @returns false if a call outlasts the timeout
   */
  async close(timeoutMs = Number.POSITIVE_INFINITY): Promise<boolean> {
    Atomics.store(this.#state, IS_CLOSED, 1);
    const deadlineMs = performance.now() + timeoutMs;
    while (guards.has(this) && Atomics.load(this.#state, CALLS) > 0) {
      if (performance.now() >= deadlineMs) return false;
      await sleep(POLL_MS, undefined, { ref: Number.isFinite(timeoutMs) });
    }
    return true;
  }

  /** To be called when the thread has exited. */
  release(): void {
    guards.delete(this);
  }

  static #closeAll(): void {
    const states = [...guards].map((guard) => guard.#state);
    for (const state of states) Atomics.store(state, IS_CLOSED, 1);
    const deadlineMs = performance.now() + NATIVE_CALL_TIMEOUT_MS;
    for (const state of states)
      while (Atomics.load(state, CALLS) > 0 && performance.now() < deadlineMs)
        Atomics.wait(state, IS_CLOSED, 1, POLL_MS);
  }
}

const UNGUARDED = new Int32Array(new SharedArrayBuffer(8));

/** The state of this thread. That of a thread without a guard, such as the main thread, is never closed. */
const ownState = (): Int32Array => workerData?.heliotropeNativeCalls ?? UNGUARDED;

const leave = (state: Int32Array): void => void Atomics.sub(state, CALLS, 1);

function enter(state: Int32Array): boolean {
  Atomics.add(state, CALLS, 1);
  if (Atomics.load(state, IS_CLOSED) === 0) return true;
  leave(state);
  return false;
}

/** Runs `call`, which uses a native addon. In a thread that is being terminated, it neither runs nor settles. */
export async function callNative<T>(call: () => Promise<T>): Promise<T> {
  const state = ownState();
  if (!enter(state)) return new Promise(() => {});
  try {
    return await call();
  } finally {
    leave(state);
  }
}

/** Like {@link callNative}, for loading an addon. A thread that is being terminated blocks instead. */
export function loadNative<T>(load: () => T): T {
  const state = ownState();
  while (!enter(state)) Atomics.wait(state, IS_CLOSED, 1);
  try {
    return load();
  } finally {
    leave(state);
  }
}
