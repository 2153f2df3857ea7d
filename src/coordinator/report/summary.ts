import type { Simulation } from '../../api/schemas/simulation-label.ts';
import type { SourceResult } from '../../api/schemas/sources.ts';
import type { TaskScore } from '../../api/schemas/task-scores.ts';
import type { Work } from '../../api/schemas/work.ts';
import type { HomeTotals } from '../../api/simulate/homes/home-records.ts';
import type { Quality } from '../../energy/figure.ts';
import type { Answer } from '../../exchange/privacy/federated-analytics/answer.ts';
import type { Role } from '../../exchange/protocol/rl.ts';
import type { Unit } from '../../exchange/protocol/run-file/job.ts';
import type { ModelMetrics } from '../../ml/metrics/metrics.ts';
import type { GroupCounts } from '../core/feature-state/rl-state.ts';
import type { LimitedLoss } from '../core/validation/evaluation-state.ts';
import type { SiteQuality } from '../core/validation/site-quality.ts';
import type { IslandShare, RunEnergy } from '../features/energy/run-energy.ts';

/** `summary.json` of a run. Byte counts are sent plus received, averaged over islands. */
export interface Summary {
  readonly name: string;
  /** The name of the job, if the run trained one for a community server. */
  readonly title?: string;
  readonly status: 'finished' | 'interrupted' | 'failed';
  readonly reason: string;
  /**
   * Set with `checkpoints.keepBest`, or if an island may have damaged an open run's last model. The saved model and
   * the `after` figures are those of `step`; `lastLoss` is the run's last validation loss.
   */
  readonly best?: { readonly step: number; readonly lastLoss: number | null };
  /** Set if training diverged. The saved model and the `after` figures are then those of step `keptStep`. */
  readonly diverged?: {
    readonly step: number;
    /** The validation loss at `step`; null if it was not finite. */
    readonly loss: number | null;
    readonly keptStep: number;
    readonly what: string;
    readonly remedy: string;
  };
  /** Present if the run returned to an earlier step after a loss spike or a proven cheat. Tokens and energy include the undone steps. */
  readonly rollbacks?: readonly { readonly fromStep: number; readonly toStep: number; readonly reason: string }[];
  /** The islands that were suspended when the run ended, newest first. */
  readonly suspensions?: readonly { readonly island: string; readonly step: number; readonly reason: string }[];
  readonly startedAt: string;
  /** For a simulated run, which has no model: the end time on the simulated clock. */
  readonly simulated?: { readonly endedAt: string };
  /** Present if the run used simulated homes or was simulated entirely. Summaries of earlier versions have none. */
  readonly simulation?: Simulation;
  readonly islands: number;
  readonly parameters: number;
  /** Parameters that the islands trained jointly. With adapters, a small fraction. */
  readonly trainedParameters: number;
  /** The SHA-256 of each saved weight file, by its path in the run folder. Absent in earlier versions. */
  readonly weightsSha256?: Readonly<Record<string, string>>;
  /** The layer that each island trained privately, and that is untrained in this model. */
  readonly personal?: 'head';
  readonly vocabularySize: number | null;
  readonly steps: number;
  /** Set if the checkpoint of an interrupted local run is ahead of its model. A resume continues from this step. */
  readonly checkpointStep?: number;
  readonly merges: number;
  /** Computed by the islands, including rounds that were lost or rejected. */
  readonly tokens: number;
  /** The epochs, steps and tokens that were merged. Absent in RL, analytics, simulations and earlier versions. */
  readonly work?: Work;
  readonly wallS: number;
  readonly validationLoss: {
    readonly before: number | null;
    readonly after: number | null;
    readonly limited?: LimitedLoss;
    /** The islands' own figures, if the host replaced one by measuring the saved model or the unquantized base. */
    readonly onIslands?: { readonly before: number | null; readonly after: number | null };
  };
  /** In a served run: who has measured `validationLoss.after`. Lists at most 64 islands. */
  readonly lossMeasuredBy?: { readonly host: boolean; readonly islands: readonly string[] };
  /** Set in a public run if only one island has measured the `after` figures. */
  readonly isLossUnconfirmed?: true;
  /** The results of each source of a data mixture. */
  readonly sources?: readonly SourceResult[];
  /** Set if a figure is not that of the base, or of the saved files: how it was measured instead. */
  readonly lossNotice?: string;
  /** Set if an island's loss ends above its lowest, or its updates were skipped: the figures, and what to do. */
  readonly sitesWarning?: string;
  /** With that warning: each evaluator's own validation losses. */
  readonly lossByIsland?: readonly {
    readonly island: string;
    readonly first: number;
    readonly lowest: number;
    readonly lowestStep: number;
    readonly highest: number;
    readonly highestStep: number;
    readonly last: number;
  }[];
  /** Set if the adapter was trained on a quantized base. */
  readonly adapterMerge?: AdapterMerge;
  /** Set when the run's data stayed at its sites. */
  readonly privateData?: true;
  /** Mean loss of the islands' latest batches, or null if none was reported. Absent in earlier versions. */
  readonly trainingLoss?: number | null;
  /** For an external (PyTorch) model, the unit that its islands count. */
  readonly external?: { readonly unit: Unit };
  /** The minimum validation loss and its step. Null without validation, and absent in earlier versions. */
  readonly lowestLoss?: { readonly loss: number; readonly step: number } | null;
  readonly perplexity: { readonly before: number | null; readonly after: number | null } | null;
  /** A classifier's accuracy on held-out examples. */
  readonly accuracy: { readonly before: number | null; readonly after: number | null } | null;
  /** The saved table or image model on held-out examples. Absent in earlier versions. */
  readonly metrics?: ModelMetrics;
  /** Why a federation has no `metrics`, and where to find them. */
  readonly metricsNotice?: string;
  /** Set for DPO. Losses are then means over pairs, and `accuracy` is the share of pairs ranked correctly. */
  readonly dpo?: { readonly beta: number };
  /** Set for reinforcement learning, which has no validation loss. */
  readonly rl?: {
    /** The kind of reward. */
    readonly reward: string;
    /** Mean reward of greedy completions. `after` was measured at `afterStep`, earlier than `steps` if stopped. */
    readonly heldOutReward: {
      readonly before: number | null;
      readonly after: number | null;
      readonly afterStep: number | null;
    };
    readonly groups: GroupCounts;
  };
  /** Scores on the run file's `tasks`, once the run has finished. */
  readonly tasks?: readonly TaskScore[];
  /** Steps that islands skipped because a gradient was not finite. */
  readonly skippedSteps: number;
  /** Island-level differential privacy spent, and the number of noisy sums. */
  readonly privacy?: { readonly epsilon: number; readonly delta: number; readonly sums: number };
  /** Example-level differential privacy spent, as the maximum over islands. */
  readonly examplePrivacy?: { readonly epsilon: number; readonly delta: number };
  /** Why the host cannot know ε exactly. */
  readonly privacyNotes?: readonly string[];
  readonly bytesPerIsland: number;
  /** The part of `bytesPerIsland` before the islands first trained. Absent in summaries of earlier versions. */
  readonly bytesPerIslandInitial?: number;
  readonly bytesPerIslandDataParallel: number;
  readonly bytesMethod: string;
  readonly computeS: number;
  readonly waitS: number;
  readonly exchangeS: number;
  readonly evaluateS: number;
  readonly computeShare: number;
  readonly energyWh: number;
  readonly energyMethod: string;
  readonly gCO2e: number;
  readonly carbonMethod: string;
  /** The data quality of the weaker of the energy and carbon figures. Absent in earlier versions. */
  readonly energyQuality?: Quality;
  /** Energy broken down by source, measurement method, component and accounting method. Absent in earlier versions. */
  readonly energy?: RunEnergy;
  /** Self-reported hardware of the islands that trained. */
  readonly hardware?: string;
  /** The location given in the run file. */
  readonly location?: string;
  /** Peak memory of the last process that hosted the run. Absent in earlier versions. */
  readonly coordinatorMemoryBytes?: number;
  /** For a run in simulated homes, each home's energy by source and its cost. */
  readonly homes?: readonly HomeTotals[];
  readonly samples: {
    /** Both texts begin with it. In runs up to version 0.7.0, it is `sample.prompt`. */
    readonly prompt?: string;
    readonly before: string;
    readonly after: string;
    readonly ending?: SampleEnding;
    /** If the prompt is that of a record: its answer, and its system prompt. */
    readonly expected?: string;
    readonly system?: string;
  } | null;
  /** The answer of a federated query. */
  readonly answer?: Answer;
  readonly islandDetails: readonly IslandDetail[];
}

/** The two ways to merge an adapter that was trained on a quantized base. A loss is null if it was not measured. */
export interface AdapterMerge {
  /** `rotated-int8` is the embedded engine's int8. */
  readonly quantization: 'int8' | 'rotated-int8' | 'nf4';
  /** The base of the saved model. */
  readonly into: 'original' | 'dequantized';
  readonly originalLoss: number | null;
  readonly dequantizedLoss: number | null;
}

/** A trained model's sample ended by itself, was cut at `sample.tokens`, or comes from a model that does not stop. */
export type SampleEnding = 'ended' | 'cut' | 'endless';

export interface IslandDetail {
  readonly island: string;
  readonly role?: Role | undefined;
  /** The island's own merged steps. Without the summary's `work`, the step that it last reported. */
  readonly steps: number;
  /** Computed tokens, and those of them that were merged. */
  readonly tokens: number;
  readonly mergedTokens?: number;
  /** Set if the island claimed implausibly many tokens. `tokens` then counts only the merged ones. */
  readonly isTokenClaimRejected?: true;
  readonly skippedSteps: number;
  readonly joins: number;
  readonly computeS: number;
  readonly waitS: number;
  readonly exchangeS: number;
  readonly evaluateS: number;
  readonly cpuS: number;
  readonly peakMemoryBytes: number;
  readonly sentBytes: number;
  readonly receivedBytes: number;
  readonly energy?: IslandShare;
  /** Model quality on the island's own examples, if it evaluates on them. */
  readonly measured?: SiteQuality;
}
