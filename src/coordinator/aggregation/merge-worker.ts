/** How the coordinator reaches its merge workers, which are threads or processes. Each runs a `SliceWorker`. */
import { HelioError } from '../../util/errors.ts';

/** A connection to one new `SliceWorker`. */
export interface MergeWorker {
  /** The threads in which it merges. Default 1. */
  readonly threads?: number;
  /**
   * Calls a method of the worker. Calls may overlap, and must not wait for each other. Arguments and results are plain
   * data for the structured clone algorithm; typed arrays must arrive aligned.
   *
   * @param handOver buffers that the caller has no further use for
   * @throws WorkerLost if the worker is gone; any other error is the method's, and a `HelioError` keeps its code
   */
  call<T>(method: string, args: readonly unknown[], handOver?: readonly ArrayBuffer[]): Promise<T>;
  /** Closes the worker, and rejects its open calls. Also called after its loss. */
  end(): Promise<void>;
}

/** A fixed number of places, each of which owns a share of the slices. */
export interface MergeWorkers {
  readonly count: number;
  /** Whether the workers run outside this process. They then keep every upload in the blob store. */
  readonly isRemote: boolean;
  /**
   * Waits for a worker to take a place, at the start and after each loss.
   *
   * @param signal aborted when the run closes; the call must then reject
   * @param onLost reports the loss of this worker, so that its slices are rebuilt before the next call needs them
   */
  open(place: number, signal: AbortSignal, onLost: () => void): Promise<MergeWorker>;
}

export class WorkerLost extends HelioError {
  /** @param reason a clause, such as "its connection closed" */
  constructor(reason: string, cause?: unknown) {
    super(
      'HELIO-2001',
      `A merge worker ended: ${reason}.`,
      'Check free memory with `heliotrope doctor`, then resume the run.',
      { cause },
    );
  }
}
