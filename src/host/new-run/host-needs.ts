import { resultBytes } from '../../coordinator/run/checkpoints/save-model.ts';
import type { BuiltinRun } from '../../coordinator/run/prepare/prepare-run.ts';
import { coordinatorBytes } from '../../island/core/memory-need.ts';

/** Estimates of what a run takes on its host. */
export interface HostNeeds {
  /** The saved model and the retained checkpoints. */
  readonly resultBytes: number;
  /** The trained weights, their average and one update. A frozen base stays on disk. */
  readonly memoryBytes: number;
}

const FLOAT_BYTES = 4;
/** The trained weights and the outer optimizer's momentum. */
const CHECKPOINT_COPIES = 2;
/** An allowance for the run's threads, tokenizer and buffers. */
const RUN_OVERHEAD_BYTES = 0.2e9;

export function hostNeedsOf(run: BuiltinRun): HostNeeds {
  const trainedBytes = FLOAT_BYTES * run.trainedCount;
  return {
    resultBytes: resultBytes(run) + run.job.checkpoints.keep * CHECKPOINT_COPIES * trainedBytes,
    memoryBytes: RUN_OVERHEAD_BYTES + coordinatorBytes({ trained: run.trainedCount, frozen: 0 }) + trainedBytes,
  };
}
