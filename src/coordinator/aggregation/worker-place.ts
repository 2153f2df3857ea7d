import { type MergeWorker, type MergeWorkers, WorkerLost } from './merge-worker.ts';
import type { SliceWorker } from './slice-worker.ts';
import { inLanes } from './turns.ts';

type Method = Exclude<keyof SliceWorker, 'call' | 'close'>;
type Result<M extends Method> = Awaited<ReturnType<SliceWorker[M]>>;

type Prepare = () => readonly [args: readonly unknown[], handOver: readonly ArrayBuffer[]];

/** Calls a `SliceWorker`. @param handOver buffers that the caller has no further use for */
export type Call = <M extends Method>(
  method: M,
  args: Parameters<SliceWorker[M]>,
  handOver?: readonly ArrayBuffer[],
) => Promise<Result<M>>;

/** Repeats a change on a new worker, from what the stores hold. */
export type Redo = (call: Call) => Promise<unknown>;

/** Calls per worker that overlap, so that it computes while the store reads and writes. */
export const LANES = 4;

/** A call that loses this many workers fails, because it may be the cause. */
const MAX_LOSSES = 16;

/**
 * The place of one merge worker. It keeps a journal of the changes since the last checkpoint. If the worker is lost, it
 * replays the journal on a new one and repeats the open calls, so each change takes effect exactly once.
 */
export class WorkerPlace {
  readonly #open: (onLost: () => void) => Promise<MergeWorker>;
  readonly #signal: AbortSignal;
  readonly #isReplaced: boolean;
  /** In order, by change. The steps of one change concern different slices. The first loads a checkpoint. */
  #journal = new Map<symbol, Redo[]>();
  #ready: Promise<MergeWorker>;
  #worker: MergeWorker | undefined;

  /** @param isReplaced whether the stores hold what a new worker needs */
  constructor(workers: MergeWorkers, place: number, signal: AbortSignal, isReplaced: boolean) {
    this.#open = (onLost) => workers.open(place, signal, onLost);
    this.#signal = signal;
    this.#isReplaced = isReplaced;
    this.#ready = this.#start(false);
  }

  /** The calls that keep the worker busy. */
  get lanes(): number {
    return Math.max(LANES, 2 * (this.#worker?.threads ?? 1));
  }

  /** For a call that changes nothing that the journal must restore. */
  readonly call: Call = (method, args, handOver) => this.#call(method, this.#kept(args, handOver), () => {});

  /** Like {@link call}. `prepare` is called for each attempt, so its buffers can be transferred. */
  callWith<M extends Method>(
    method: M,
    prepare: () => readonly [args: Parameters<SliceWorker[M]>, handOver: readonly ArrayBuffer[]],
  ): Promise<Result<M>> {
    return this.#call(method, prepare, () => {});
  }

  /** Makes one step of a change, and adds it to the journal. */
  change<M extends Method>(
    change: symbol,
    method: M,
    args: Parameters<SliceWorker[M]>,
    redoOf: (result: Result<M>) => Redo,
    handOver?: readonly ArrayBuffer[],
  ): Promise<Result<M>> {
    return this.#call(method, this.#kept(args, handOver), (result) => {
      if (!this.#isReplaced) return;
      if (!this.#journal.has(change)) this.#journal.set(change, []);
      this.#journal.get(change)!.push(redoOf(result));
    });
  }

  /** Replaces the journal with one step, which restores the present state. */
  rebase(load: Redo): void {
    if (this.#isReplaced) this.#journal = new Map([[Symbol('load'), [load]]]);
  }

  /** Frees payloads, if the worker that has them is still there. */
  release(keys: readonly number[]): void {
    this.#worker?.call('release', [keys]).catch(() => {});
  }

  /** Call it after aborting the signal. */
  async close(): Promise<void> {
    await this.#worker?.end();
  }

  /** A call that may be repeated must keep its buffers. */
  #kept(args: readonly unknown[], handOver: readonly ArrayBuffer[] = []): Prepare {
    return () => [args, this.#isReplaced ? [] : handOver];
  }

  async #call<T>(method: Method, prepare: Prepare, onDone: (result: T) => void): Promise<T> {
    for (let losses = 1; ; losses++) {
      const ready = this.#ready;
      try {
        const result = await (await ready).call<T>(method, ...prepare());
        // A worker that was given up may still answer, but its successor has not made this change.
        if (ready !== this.#ready) continue;
        onDone(result);
        return result;
      } catch (error) {
        if (losses >= MAX_LOSSES) throw error;
        if (ready === this.#ready && !(error instanceof WorkerLost && this.#replace())) throw error;
      }
    }
  }

  /** @returns false if the worker is not replaced */
  #replace(): boolean {
    if (!this.#isReplaced || this.#signal.aborted) return false;
    this.#ready = this.#start(true);
    return true;
  }

  #start(isReplacement: boolean): Promise<MergeWorker> {
    const onLost = (): void => void (ready === this.#ready && this.#replace());
    const ready: Promise<MergeWorker> = this.#connect(onLost).then((worker) =>
      isReplacement ? this.#rebuild(worker) : worker,
    );
    // The next call reports a failure.
    ready.catch(() => {});
    return ready;
  }

  async #connect(onLost: () => void): Promise<MergeWorker> {
    const lost = this.#worker;
    this.#worker = undefined;
    await lost?.end();
    const worker = await this.#open(onLost);
    if (this.#signal.aborted) {
      await worker.end();
      throw new WorkerLost('the run was closed');
    }
    this.#worker = worker;
    return worker;
  }

  async #rebuild(worker: MergeWorker): Promise<MergeWorker> {
    const call: Call = (method, args, handOver) => worker.call(method, args, handOver);
    for (;;) {
      const journal = this.#journal;
      try {
        for (const steps of journal.values()) await inLanes(steps, this.lanes, (redo) => redo(call));
        if (journal === this.#journal) return worker;
      } catch (error) {
        // A newer checkpoint may have let the store delete the blobs of this journal.
        if (journal === this.#journal || error instanceof WorkerLost) throw error;
      }
    }
  }
}
