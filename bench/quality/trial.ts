import type { OuterSettings } from '../../src/exchange/outer/settings.ts';
import type { InnerOptimizer } from '../../src/ml/training/optimizer.ts';

/**
 * One training run of the quality benchmark. This plain data is both the worker's input and the cache key of the
 * result.
 */
export interface Trial {
  readonly corpus: CorpusName;
  readonly model: SizeName;
  readonly seed: number;
  /** Inner steps per island; also the length of the learning rate schedule. */
  readonly steps: number;
  /**
   * - islands: the real coordinator state machine, in virtual time
   * - together: synchronous data-parallel training on all islands' batches
   * - untrained: no steps
   */
  readonly who: 'islands' | 'together' | 'untrained';
  readonly islands: number;
  /** Sequences per step and island; defaults to the model's batch size. */
  readonly batch?: number;
  readonly inner: Inner;
  /** Overrides of FedAvg's settings. Data-parallel uses only `tailAverage`, of its weights every `innerSteps`. */
  readonly outer: Partial<OuterSettings>;
  /** mixed: every island samples all documents (IID). own-documents: each island has different documents. */
  readonly shards: 'mixed' | 'own-documents';
  /** Steps per virtual second of each island; a shorter list repeats. */
  readonly speeds: readonly number[];
  /** Virtual seconds for a merge result to reach the islands. */
  readonly latencyS: number;
}

export interface TrialResult {
  /** Mean cross-entropy of the merged model in nats per token, on the validation and test splits. */
  readonly validation: number;
  readonly test: number;
  readonly parameters: number;
  /** Payload bytes (upload plus download) and trained tokens per island. */
  readonly bytesPerIsland: number;
  readonly tokensPerIsland: number;
  readonly merges: number;
  /** Merged tokens divided by the tokens that all islands could have trained in the same time. */
  readonly goodput: number;
  readonly virtualS: number;
  readonly wallS: number;
}

/** Inner optimizer with peak learning rates. With Muon, non-matrix parameters use AdamW at `adamRate`. */
export type Inner = {
  /** Defaults: weight decay 0.1 on everything except norms, and 20 warm-up steps. */
  readonly weightDecay?: InnerOptimizer['weightDecay'];
  readonly warmUpSteps?: number;
  /** Default [0.9, 0.95]. */
  readonly betas?: readonly [number, number];
} & (
  | { readonly kind: 'adamw'; readonly rate: number }
  | {
      readonly kind: 'muon';
      readonly rate: number;
      readonly adamRate: number;
      readonly momentum: number;
    }
);

export type CorpusName = 'austen';
export type SizeName = 'small';

export const SIZES: Readonly<
  Record<SizeName, { layers: number; width: number; heads: number; context: number; batch: number; vocabulary: number }>
> = {
  small: { layers: 2, width: 64, heads: 4, context: 64, batch: 8, vocabulary: 512 },
};

export const batchOf = ({ model, batch }: Pick<Trial, 'model' | 'batch'>): number => batch ?? SIZES[model].batch;
