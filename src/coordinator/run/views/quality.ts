import type { RunQuality } from '../../../api/schemas/quality.ts';
import type { SourceLosses } from '../../core/validation/source-losses.ts';
import { rlViewOf } from '../../rl/view.ts';
import { type EndedSummary, readSummary } from '../../run-folder/summary-file.ts';
import { mixtureViewOf } from './mixture.ts';
import { hasPerplexityIn } from './overview.ts';
import type { RunSource } from './run-source.ts';

interface Validation {
  readonly step: number;
  readonly loss: number;
  readonly accuracy: number | undefined;
  readonly sourceLosses?: SourceLosses | undefined;
}

/** Compares the model before and after training, for a live or ended run. */
export async function runQualityOf(source: RunSource): Promise<RunQuality> {
  const summary = finalSummaryOf(source);
  const { prompt } = source.job.sample;
  const samples = summary?.samples;
  const sample = samples == null ? null : { before: samples.before, after: samples.after, ...(prompt && { prompt }) };
  const rl = await rlViewOf(source);
  if (rl !== null) {
    const { step, reward } = rl.heldOut;
    const [before, after] = [step[0] === 0 ? reward[0]! : null, (step.at(-1) ?? 0) > 0 ? reward.at(-1)! : null];
    return { validations: [], scores: step.length === 0 ? [] : [{ metric: 'reward', before, after }], sample };
  }
  const validations = await reportedValidationsOf(source);
  const first = validations.find(({ step }) => step === 0);
  const now = validations.some(({ step }) => step > 0) ? source.now() : undefined;
  const [before, after] = [summary?.validationLoss.before ?? first?.loss ?? null, now?.validationLoss ?? null];
  const perplexity = (loss: number | null): number | null =>
    loss === null || !hasPerplexityIn(source.job) ? null : Math.exp(loss);
  const scores: RunQuality['scores'] = [
    { metric: 'loss', before, after },
    { metric: 'perplexity', before: perplexity(before), after: perplexity(after) },
    { metric: 'accuracy', before: first?.accuracy ?? null, after: now?.accuracy ?? null },
  ];
  return {
    validations: validations.map(({ step, loss, sourceLosses }) => ({
      step,
      loss,
      ...(sourceLosses && { sourceLosses }),
    })),
    ...mixtureViewOf(source, first?.sourceLosses, validations.findLast(({ step }) => step > 0)?.sourceLosses),
    scores: scores.filter((score) => (score.before ?? score.after) !== null),
    sample,
  };
}

/** The summary of a resumed run describes its earlier model. */
const finalSummaryOf = ({ live, folder }: RunSource): EndedSummary | undefined =>
  live === undefined ? readSummary(folder) : undefined;

/**
 * The validations for a chart. Where the host has measured the original base or the saved model, its loss replaces the
 * islands', as in the summary.
 */
export async function reportedValidationsOf(source: RunSource): Promise<readonly Validation[]> {
  const validations = await validationsOf(source);
  const summary = finalSummaryOf(source);
  if (summary === undefined) return validations;
  const { before, after } = summary.validationLoss;
  const savedStep = summary.diverged?.keptStep ?? summary.best?.step ?? summary.steps;
  return validations.map((each) => ({
    ...each,
    loss: (each.step === 0 ? before : each.step === savedStep ? after : null) ?? each.loss,
  }));
}

/** The validations that led to the current model, oldest first. */
export async function validationsOf({ history }: RunSource): Promise<readonly Validation[]> {
  const kept: Validation[] = [];
  const dropFrom = (step: number): void => {
    while ((kept.at(-1)?.step ?? -1) >= step) kept.pop();
  };
  for (const { record } of await history.records({ kinds: ['evaluation', 'rollback'] })) {
    if (record.kind === 'rollback') dropFrom(record.toStep + 1);
    if (record.kind !== 'evaluation' || !Number.isFinite(record.loss)) continue;
    dropFrom(record.runStep);
    kept.push({
      step: record.runStep,
      loss: record.loss,
      accuracy: record.accuracy,
      sourceLosses: record.sourceLosses,
    });
  }
  return kept;
}
