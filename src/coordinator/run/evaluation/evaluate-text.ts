/** The loss of a language model on text, and its scores on preference pairs. */

import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { type InferenceOptions, openInference, withFullContext } from '../../../ml/engine-choice/open-inference.ts';
import type { SavedModel } from '../../../ml/models/hugging-face.ts';
import type { LanguageConfig } from '../../../ml/models/model.ts';
import { HelioError } from '../../../util/errors.ts';
import { fetchModel, openBase } from '../../config/model-chain.ts';
import { type EvaluationText, type Item, targetsOfText } from './evaluation-text.ts';

export interface PreferenceScores {
  readonly pairs: number;
  /** The share of pairs whose chosen answer has the higher log-likelihood. */
  readonly rankingAccuracy: number;
  /** For a DPO run: the mean loss (Rafailov et al., arXiv 2305.18290), with the run's base as the reference model. */
  readonly dpoLoss?: number;
  /** For a DPO run: the share of pairs whose chosen answer gained more over the base. TRL's `rewards/accuracies`. */
  readonly rewardAccuracy?: number;
}

export interface TextScores {
  /** Nats per target. Only the chosen answer of a preference pair counts. */
  readonly loss: number;
  readonly tokens: number;
  readonly preferences?: PreferenceScores;
  /**
   * The loss of each source of a data mixture. The other scores are then weighted means, as in the run's validation.
   */
  readonly sourceLosses?: Readonly<Record<string, number>>;
}

export interface ScoringOptions extends Pick<InferenceOptions, 'device' | 'mayQuantize' | 'mayRound'> {
  readonly notify: (notice: string) => void;
  /** Receives the share of a model's sequences that is done. */
  readonly onProgress: (share: number) => void;
}

/**
 * @param job the run in `folder`, if it is one
 * @throws HelioError HELIO-1003 if the text has no target, HELIO-2002 if the model's outputs are not finite
 */
export async function evaluateText(
  saved: SavedModel,
  text: EvaluationText,
  job: Job | undefined,
  folder: string,
  options: ScoringOptions,
): Promise<TextScores> {
  const tokens = targetsOfText(text);
  if (tokens === 0)
    throw new HelioError(
      'HELIO-1003',
      'The text has no token to predict.',
      'Pass other text with --data, or raise --sequence-length.',
    );
  if (text.sources !== undefined) return evaluateSources(saved, text.sources, job, folder, options);
  const { logLikelihood, margins } = await score(saved, text, options);
  const loss = -logLikelihood / tokens;
  if (margins.length === 0) return { loss, tokens };
  const ranking = { pairs: margins.length, rankingAccuracy: positiveShare(margins) };
  return {
    loss,
    tokens,
    preferences: { ...ranking, ...(job && (await dpoScores(margins, text, job, folder, options))) },
  };
}

async function evaluateSources(
  saved: SavedModel,
  sources: NonNullable<EvaluationText['sources']>,
  job: Job | undefined,
  folder: string,
  options: ScoringOptions,
): Promise<TextScores> {
  const results: (TextScores & { readonly name: string; readonly weight: number })[] = [];
  for (const [i, { name, weight, text }] of sources.entries()) {
    if (targetsOfText(text) === 0) continue;
    const onProgress = (share: number): void => options.onProgress((i + share) / sources.length);
    results.push({ name, weight, ...(await evaluateText(saved, text, job, folder, { ...options, onProgress })) });
  }
  type Score = (result: (typeof results)[number]) => number;
  const sum = (of: Score): number => results.reduce((total, result) => total + of(result), 0);
  const mean = (of: Score): number => sum((result) => result.weight * of(result)) / sum(({ weight }) => weight);
  const rates = (['rankingAccuracy', 'dpoLoss', 'rewardAccuracy'] as const)
    .filter((key) => results.every(({ preferences }) => preferences?.[key] !== undefined))
    .map((key) => [key, mean(({ preferences }) => preferences![key]!)]);
  return {
    loss: mean(({ loss }) => loss),
    tokens: sum(({ tokens }) => tokens),
    ...(rates.length > 0 && {
      preferences: { pairs: sum(({ preferences }) => preferences!.pairs), ...Object.fromEntries(rates) },
    }),
    sourceLosses: Object.fromEntries(results.map(({ name, loss }) => [name, loss])),
  };
}

async function dpoScores(
  margins: readonly number[],
  text: EvaluationText,
  { dpo, model }: Job,
  folder: string,
  options: ScoringOptions,
): Promise<Partial<PreferenceScores>> {
  if (dpo === undefined || model.base === undefined) return {};
  try {
    await fetchModel(model.base, folder);
    const base = openBase({ model }, folder);
    const reference = await score(base, text, options).finally(base.close);
    const rewards = margins.map((margin, i) => dpo.beta * (margin - reference.margins[i]!));
    const losses = rewards.map((x) => Math.max(-x, 0) + Math.log1p(Math.exp(-Math.abs(x))));
    return { dpoLoss: losses.reduce((sum, x) => sum + x) / losses.length, rewardAccuracy: positiveShare(rewards) };
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    options.notify(`The DPO loss is left out, because it needs the run's base. ${error.what}`);
    return {};
  }
}

const positiveShare = (values: readonly number[]): number => values.filter((x) => x > 0).length / values.length;

/** @returns the total of each item's first sequence, and for each pair, chosen minus rejected */
async function score(
  { model, parameters }: SavedModel,
  text: EvaluationText,
  options: ScoringOptions,
): Promise<{ readonly logLikelihood: number; readonly margins: readonly number[] }> {
  const total = Array.from(text.items(), (item) => item.length).reduce((sum, each) => sum + each);
  const used = withFullContext(model as LanguageConfig, text.maxLength);
  const engine = await openInference(used, parameters, { ...options, purpose: 'scores' });
  const margins: number[] = [];
  let [logLikelihood, done] = [0, 0];
  try {
    for (const items of chunksOf(text.items())) {
      const sums = await engine.logLikelihoods(items.flat(), (some) => options.onProgress((done + some) / total));
      if (!sums.every(Number.isFinite))
        throw new HelioError(
          'HELIO-2002',
          "The model's output is not finite.",
          'Check that its training did not diverge.',
        );
      let next = 0;
      for (const { length } of items) {
        logLikelihood += sums[next]!;
        if (length === 2) margins.push(sums[next]! - sums[next + 1]!);
        next += length;
      }
      done += next;
    }
  } finally {
    await engine.release();
  }
  return { logLikelihood, margins };
}

/** About this many tokens are in memory at a time. */
const CHUNK_TOKENS = 2 ** 22;

function* chunksOf(items: Iterable<Item>): Generator<readonly Item[]> {
  let [chunk, tokens]: [Item[], number] = [[], 0];
  for (const item of items) {
    chunk.push(item);
    tokens += item[0]!.length;
    if (tokens < CHUNK_TOKENS) continue;
    yield chunk;
    [chunk, tokens] = [[], 0];
  }
  if (chunk.length > 0) yield chunk;
}
