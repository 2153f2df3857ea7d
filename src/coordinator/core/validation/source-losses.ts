/**
 * Validation of a data mixture. With `S` sources, part `i` belongs to source `i mod S`. Sources differ in their losses,
 * so a part is cross-checked only against others of its source.
 */
import { combineParts, requestRechecks, type ValidationResult } from './evaluation-answers.ts';
import type { EvaluationPart } from './evaluation-state.ts';

export interface MixtureSettings {
  /** `key` identifies the settings that decide a source's rows. */
  readonly sources: readonly { readonly name: string; readonly key: string; readonly validationWeight: number }[];
  readonly schedule: readonly Stage[];
  /** The rows beyond its batches that an island may have downloaded. */
  readonly prefetchedRows: number;
}

/** The first stage has the weights of `data.sources`, and each entry of `data.phases` begins another. */
export interface Stage {
  readonly startRow: number;
  readonly startTokens: number;
  /** By source. Both sum to 1. */
  readonly tokenShares: readonly number[];
  readonly rowShares: readonly number[];
  readonly tokensPerRow: number;
}

/** Validation losses by source name. */
export type SourceLosses = Readonly<Record<string, number>>;

const ofSource = <T>(all: readonly T[], source: number, sources: number): readonly T[] =>
  all.filter((_, i) => i % sources === source);

/** {@link requestRechecks} within each source. */
export function recheckSources(
  mixture: MixtureSettings | undefined,
  parts: readonly EvaluationPart[],
  islands: number,
  knownTokens: readonly number[],
): readonly EvaluationPart[] {
  const length = mixture?.sources.length ?? 1;
  const checked = Array.from({ length }, (_, source) =>
    requestRechecks(ofSource(parts, source, length), islands, ofSource(knownTokens, source, length)),
  );
  return parts.map((_, i) => checked[i % length]![Math.floor(i / length)]!);
}

/**
 * {@link combineParts} within each source, and the mean of the results under the sources' validation weights.
 * @returns undefined if no source with a weight has tokens to score
 */
export function combineSources(
  mixture: MixtureSettings | undefined,
  parts: readonly EvaluationPart[],
  own = false,
): (ValidationResult & { readonly sourceLosses?: SourceLosses }) | undefined {
  const answered = (some: readonly EvaluationPart[]) => some.filter(({ answers }) => answers.length > 0);
  if (mixture === undefined) return combineParts(answered(parts), own);
  const results = mixture.sources.flatMap((source, i) => {
    const result = combineParts(answered(ofSource(parts, i, mixture.sources.length)));
    return result === undefined ? [] : [{ ...source, ...result }];
  });
  type Result = (typeof results)[number];
  const sum = (of: (result: Result) => number): number => results.reduce((total, result) => total + of(result), 0);
  const weight = sum(({ validationWeight }) => validationWeight);
  if (weight === 0) return undefined;
  const mean = (of: (result: Result) => number): number => sum((each) => each.validationWeight * of(each)) / weight;
  const limitedParts = sum(({ limited }) => limited?.parts ?? 0);
  const unlimitedLoss = mean(({ limited, loss }) => limited?.unlimitedLoss ?? loss);
  return {
    loss: mean(({ loss }) => loss),
    robustLoss: mean(({ robustLoss }) => robustLoss),
    tokens: sum(({ tokens }) => tokens),
    accuracy: results.some(({ accuracy }) => accuracy === null) ? null : mean(({ accuracy }) => accuracy!),
    ...(limitedParts > 0 && { limited: { parts: limitedParts, unlimitedLoss } }),
    sourceLosses: Object.fromEntries(results.map(({ name, loss }) => [name, loss])),
  };
}
