import type { Job } from './run-file.ts';
import type { Question } from './run-file-question.ts';

/** A federated analytics job: it queries the sites' tables and trains no model. */
export type Asking = Job & { readonly question: Question };

export const isQuestion = (job: Job): job is Asking => job.question !== undefined;
