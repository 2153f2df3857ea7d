import { lossOf } from '../../../data/preparation/mixture-results.ts';
import type { Summary } from '../../report/summary.ts';
import type { KeptModel } from './best-model.ts';

/** Replaces the figures of the last model with those of the model that was kept. */
export function withKeptFigures(summary: Summary, { validated }: KeptModel): Summary {
  const { loss = null, accuracy = null } = validated ?? {};
  return {
    ...summary,
    validationLoss: { before: summary.validationLoss.before, after: loss },
    ...(summary.sources && {
      sources: summary.sources.map((source) => ({
        ...source,
        validationLoss: {
          ...source.validationLoss,
          after: validated?.runStep === 0 ? source.validationLoss.before : lossOf(validated?.sourceLosses, source.name),
        },
      })),
    }),
    perplexity: summary.perplexity && { ...summary.perplexity, after: loss === null ? null : Math.exp(loss) },
    accuracy: summary.accuracy && { ...summary.accuracy, after: accuracy },
    // Each site's last result is that of the last model.
    islandDetails: summary.islandDetails.map(({ measured: _, ...detail }) => detail),
  };
}

/** Makes the summary of a run that delivers its best model describe the saved model, and name its step. */
export function withBestModel(summary: Summary, kept: KeptModel): Summary {
  if (summary.diverged !== undefined) return summary;
  const best = { step: kept.validated?.runStep ?? summary.steps, lastLoss: summary.validationLoss.after };
  const work = summary.work && best.step < summary.steps && { work: { ...summary.work, savedStep: best.step } };
  return { ...(kept.validated === undefined ? summary : withKeptFigures(summary, kept)), best, ...work };
}
