import { STRATEGIES } from '../outer/strategies.ts';
import type { AnalyticsJob } from '../protocol/run-file/job.ts';
import type { Question } from '../protocol/run-file/question.ts';
import { type Job, jobSchema, type RunFile } from '../protocol/run-file/run-file.ts';

/**
 * Expresses a federated query as a one-round run in which each site uploads its statistics as an update. It is then
 * masked, merged, recovered and logged like any run.
 */
export function questionJob(file: RunFile, question: Question, name: string): Job {
  const rounds = STRATEGIES.fedavg({ islands: file.islands, steps: 1, inner: 'sgd' });
  return jobSchema.parse({
    ...file,
    name: file.name ?? name,
    model: { architecture: 'question' },
    data: { private: true },
    context: 2,
    inner: { ...file.inner, optimizer: 'sgd', rate: 1, adamRate: 1, warmUpSteps: 0 },
    stop: { steps: 1 },
    outer: {
      strategy: 'fedavg',
      ...rounds,
      innerSteps: 1,
      secureAggregation: { minSites: question.minSites, range: 1, whole: true },
    },
  });
}

/** The keys of a federated query that its author sets. */
export const questionFile = ({ name, question, islands, energy, seed }: AnalyticsJob): object => ({
  name,
  question,
  islands,
  energy,
  seed,
});
