/** A run's progress as one number. The terminal, the pages and the summary all take it from here. */
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import { integer } from '../../util/format.ts';
import type { HostedJob } from './community.ts';
import type { IslandView } from './islands.ts';
import type { RunLine } from './runs.ts';
import type { Progress, Work } from './work.ts';

export interface StepCounts {
  /** The run's step and its last one, which count per planned island. */
  readonly runStep: number;
  readonly steps: number;
  /** Absent in reinforcement learning and federated analytics, and if an earlier version kept the count. */
  readonly work?: Pick<Work, 'steps' | 'plannedSteps'> | undefined;
  /** Only for a single machine, which keeps its steps when it is stopped between two merges. */
  readonly trainedStep?: number | undefined;
}

interface EndedCounts extends Pick<StepCounts, 'work'> {
  readonly islands: number;
  /** The run's step. */
  readonly steps: number;
  readonly checkpointStep?: number | undefined;
}

/** The merged steps of all islands together, of the run's total. Lost and undone steps do not count. */
export function progressOf({ runStep, steps, work, trainedStep = runStep }: StepCounts): Progress {
  const done = (work?.steps ?? runStep) + Math.max(0, trainedStep - runStep);
  const planned = work === undefined ? (isEndless(steps) ? null : steps) : work.plannedSteps;
  if (planned === null || done < planned) return { steps: done, totalSteps: planned };
  // More islands than planned, each with steps of its own, pass the plan before the run ends.
  return { steps: done, totalSteps: done + Math.max(0, steps - Math.max(runStep, trainedStep)) };
}

/** The progress of an ended run. */
export const summaryProgressOf = ({ islands, steps, checkpointStep, work }: EndedCounts): Progress =>
  progressOf({ runStep: steps, steps, work, trainedStep: islands === 1 ? checkpointStep : undefined });

/** A job that was extended keeps the plan of its last session in `work` until it trains again. */
export function jobProgressOf({ step, steps, work }: Pick<HostedJob, 'step' | 'steps' | 'work'>): Progress {
  const isCurrent = work !== undefined && (work.plannedSteps ?? steps) >= steps;
  return progressOf({ runStep: step, steps, work: isCurrent ? work : undefined });
}

/** `step 32 of 60`, or `step 32` without a step limit. */
export const progressText = ({ steps, totalSteps }: Progress): string =>
  `step ${integer(steps)}${totalSteps === null ? '' : ` of ${integer(totalSteps)}`}`;

/** From 0 to 1; null without a step limit. */
export const progressFraction = ({ steps, totalSteps }: Progress): number | null =>
  totalSteps === null ? null : steps / Math.max(1, totalSteps);

/** Hosts of earlier versions send no `progress`. */
export const progressIn = (line: Pick<RunLine, 'progress' | 'runStep' | 'steps' | 'tokens'>) =>
  line.progress ?? { ...progressOf({ runStep: line.runStep, steps: line.steps }), tokens: line.tokens };

/** An island's part of the model, or of the computed work where the host does not know that. */
export const contributionOf = ({ merged, step, tokens, share }: IslandView): NonNullable<IslandView['merged']> =>
  merged ?? { steps: step, tokens, share };

/** More merges than a validation can lag behind. */
const KEPT_MERGES = 1_000;

/** Restates the run's step of a validation or rollback, which counts per island, in the merged steps of `progressOf`. */
export class MergedSteps {
  readonly #byRunStep = new Map<number, number>();

  take(runStep: number, mergedSteps: number | undefined): void {
    if (mergedSteps === undefined) return;
    this.#byRunStep.delete(runStep);
    this.#byRunStep.set(runStep, mergedSteps);
    if (this.#byRunStep.size > KEPT_MERGES) this.#byRunStep.delete(this.#byRunStep.keys().next().value!);
  }

  /** Takes the counts of a merge or a rollback. */
  observe(record: { kind: string; runStep?: number; toStep?: number; mergedSteps?: number | undefined }): void {
    if (record.kind === 'merge' || record.kind === 'rollback')
      this.take(record.toStep ?? record.runStep!, record.mergedSteps);
  }

  /** A step from before a restart is converted at the ratio of the oldest known merge. */
  readonly at: StepScale = (runStep) => {
    const [known = 1, merged = 1] = [...this.#byRunStep].find(([step]) => step > 0) ?? [];
    return this.#byRunStep.get(runStep) ?? Math.round((runStep * merged) / known);
  };
}

/** Converts the run's step, which JSON fields count per planned island, to the merged steps that users are shown. */
export type StepScale = (runStep: number) => number;

type Counted = Pick<RunLine, 'runStep' | 'steps'> & { readonly progress?: Progress | undefined };

/** The merged steps that one of the run's steps stands for: the number of islands that the plan has. */
export function plannedStepRatio({ runStep, steps, progress }: Counted): number {
  if (progress === undefined) return 1;
  const ratio = progress.totalSteps === null ? progress.steps / runStep : progress.totalSteps / steps;
  return Number.isFinite(ratio) ? Math.max(1, Math.round(ratio)) : 1;
}

/**
 * Exact for the current step, and wherever the islands share a total. If each island has its own steps and their
 * number has changed, earlier steps are converted at the run's mean ratio.
 */
export function stepScaleOf(run: Counted): StepScale {
  const planned = plannedStepRatio(run);
  if (planned === 1 || run.progress === undefined) return (step) => step;
  const { steps: done, totalSteps } = run.progress;
  const isOnPlan = run.runStep === 0 || Math.abs(done - planned * run.runStep) < planned;
  const ratio = isOnPlan ? planned : done / run.runStep;
  return (step) => (step === run.runStep ? done : Math.min(Math.round(ratio * step), totalSteps ?? Infinity));
}

export const jobStepsOf = (job: Pick<HostedJob, 'step' | 'steps' | 'work'>): Counted => ({
  runStep: job.step,
  steps: job.steps,
  progress: jobProgressOf(job),
});

/** An ended run may have stopped before its last step, so its ratio is that of the steps that it has taken. */
export const summaryStepScale = ({ steps = 0, work }: Partial<Pick<EndedCounts, 'steps' | 'work'>>): StepScale =>
  stepScaleOf({ runStep: steps, steps, progress: { steps: work?.steps ?? steps, totalSteps: null } });
