import { holdsOutOwn, sendsMetrics } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';

/**
 * Warnings about data that a site reveals in a run beyond any privacy budget. `site review` and `join` both print
 * these.
 */
export function privacyWarnings(job: Job, { evaluates = true, isCapped = false } = {}): readonly string[] {
  const kind = runKindOf(job);
  if (kind.name === 'analytics')
    return kind.question.differentialPrivacy === undefined
      ? ['the answer has no noise: a host that asks again without this site learns its exact numbers']
      : ['outside the privacy budget, and sent without noise: when this site takes part, and how long it computes'];
  const { inner, outer } = job;
  const isPerExample = inner.differentialPrivacy !== undefined;
  const scores = sendsMetrics(job)
    ? 'the validation loss, accuracy and number of its held-out examples and, at the end, their confusion matrix and AUC, or the sums of their errors and the variance of their targets'
    : 'the validation loss, accuracy and number of its held-out examples';
  const exact = [
    ...(holdsOutOwn(job) && evaluates && !isCapped && (outer.secureAggregation === undefined || hasBudget(job))
      ? [`${scores}, which can reveal one of them (\`join --no-evaluate\` sends none)`]
      : []),
    ...(isPerExample || isCapped ? [] : ['its training loss and gradient norm']),
    ...(outer.weightByExamples && !hasBudget(job) ? ['its exact number of training examples'] : []),
    `its step and example counts${isPerExample ? ' and the ε that it has spent' : ''}, which can reveal the size of its data`,
    'how many steps it skipped because a gradient was not finite',
    'when it takes part, its speed and its hardware',
  ].join('; ');
  if (hasBudget(job)) return [`outside the privacy budget, and sent without noise: ${exact}`];
  return [
    outer.secureAggregation === undefined
      ? 'the host sees each update of this site, without noise: training data can be partly reconstructed from it'
      : 'the run adds no noise: a mean over few sites can reveal information about their data',
    `also sent, without noise or masks: ${exact}`,
  ];
}

const hasBudget = ({ inner, outer }: Job): boolean =>
  (inner.differentialPrivacy ?? outer.differentialPrivacy) !== undefined;
