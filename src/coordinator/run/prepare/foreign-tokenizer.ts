import type { PreparedRun } from './prepare-run.ts';

/**
 * Whether a host's main thread must leave the run's tokenizer alone. A submitted tokenizer or chat template may take any
 * time, however small its model is.
 */
export const hasForeignTokenizer = ({ job, isSubmitted }: PreparedRun): boolean =>
  isSubmitted === true &&
  (job.model.base !== undefined || 'path' in job.tokenizer || job.tokenizer.chatTemplate !== undefined);
