import { HelioError } from '../../../util/errors.ts';
import { sourceJobs } from './mixture.ts';
import type { Question } from './question.ts';
import { type Job, jobSchema } from './run-file.ts';
import { runKindOf } from './run-kind.ts';

/** The unit in which a run counts training data. */
export type Unit = 'tokens' | 'examples';

export function unitOf(job: Pick<Job, 'data' | 'model'>): Unit {
  const kind = runKindOf(job);
  if (kind.name === 'external') return kind.unit;
  return 'paths' in job.data ? 'tokens' : 'examples';
}

/** Maximum tokens (or examples) per batch. A user's own loop has an unknown batch size, so its bound is generous. */
export function tokensPerBatch(job: Job): number {
  const kind = runKindOf(job);
  switch (kind.name) {
    case 'built-in':
    case 'rl':
      return job.batch * ('paths' in job.data ? job.context : 1);
    case 'external':
      return kind.tokensPerStep ?? 2 ** 24;
    case 'analytics':
      // A site reveals only that it has answered.
      return 1;
  }
}

/** The most that one step counts toward an update's weight. */
export const maxTokensPerStep = (job: Job): number => tokensPerBatch(job) * (job.dpo === undefined ? 1 : 2);

/** The files, folders, globs, URLs and Hub data sets of `data.validation`. */
export const validationSources = ({ data }: Pick<Job, 'data'>): readonly string[] =>
  ('validation' in data && data.validation) || [];

/** The fraction of the data held out for validation; 0 with a shared `data.validation`, and for an external model. */
export const heldOutShare = ({ data }: Pick<Job, 'data'>): number =>
  'heldOut' in data && (holdsOutOwn({ data }) || validationSources({ data }).length === 0) ? data.heldOut : 0;

/** False if `data.validationFraction: 0` turns validation off. An external model's islands bring their own data. */
export const hasValidationData = ({ data }: Pick<Job, 'data'>): boolean =>
  sourceJobs({ data }).some(
    (source) => !('heldOut' in source.data) || source.data.heldOut > 0 || validationSources(source).length > 0,
  );

/**
 * Whether each island validates on its own held-out examples. Private data have no shared validation set. Private text
 * is not held out, because a site may have little of it.
 */
export const holdsOutOwn = ({ data }: Pick<Job, 'data'>): boolean =>
  data.private && ('table' in data || 'images' in data);

/** Whether the host of a federation has validation data of its own, which no site sees. */
export const hasReferenceSet = (job: Pick<Job, 'data'>): boolean =>
  holdsOutOwn(job) && validationSources(job).length > 0;

/** Whether the sites report metrics. Under differential privacy they do not, because ε would not cover them. */
export const sendsMetrics = (job: Pick<Job, 'data' | 'inner' | 'outer'>): boolean =>
  holdsOutOwn(job) && job.inner.differentialPrivacy === undefined && job.outer.differentialPrivacy === undefined;

/** Whether the run passes from island to island (`protocol/hand-over.ts`). */
export const handsOver = ({ outer, islands }: Pick<Job, 'outer' | 'islands'>): boolean =>
  islands === 1 && outer.handOver === true;

/** Whether islands are assigned ranges of one data order (`protocol/ranges.ts`), instead of reading fixed shards. */
export const assignsWork = (job: Pick<Job, 'outer' | 'islands'>): boolean =>
  job.outer.dataAssignment === 'ranges' || handsOver(job);

/** Whether an island that joins midway gets another's optimizer state. A run that hands over does so by its own rules. */
export const startsWarm = ({ outer, inner, islands }: Pick<Job, 'outer' | 'inner' | 'islands'>): boolean =>
  outer.warmStart === true &&
  islands > 1 &&
  outer.dataAssignment === 'ranges' &&
  inner.differentialPrivacy === undefined;

/** Whether the run trains {@link totalStepsOf} steps with any number of islands. Otherwise each takes `stop.steps`. */
export const sharesSteps = (job: Pick<Job, 'outer' | 'islands' | 'stop'>): boolean =>
  handsOver(job) || (assignsWork(job) && job.stop.totalSteps !== undefined);

/** The planned inner steps of all islands together. A user extends a stored run by raising its `stop.steps`. */
export function totalStepsOf({ stop: { steps, totalSteps }, islands }: Pick<Job, 'stop' | 'islands'>): number {
  return totalSteps !== undefined && Math.ceil(totalSteps / islands) === steps ? totalSteps : steps * islands;
}

/** Maximum parse attempts. Each drops the unknown keys at one nesting level of a newer version's run file. */
const MAX_TRIES = 8;

/**
 * Parses the resolved run file sent by a coordinator. Unknown keys are dropped and returned in `unknown`.
 *
 * @throws HelioError HELIO-4006 if a known key has a value that this version does not support
 */
export function readJob(given: Readonly<Record<string, unknown>>): {
  readonly job: Job;
  readonly unknown: readonly string[];
} {
  const json = structuredClone(given);
  const unknown: string[] = [];
  for (let tried = 0; tried < MAX_TRIES; tried++) {
    const { data, error } = jobSchema.safeParse(json);
    if (data !== undefined) return { job: data, unknown };
    const extra = error.issues.flatMap((issue) => (issue.code === 'unrecognized_keys' ? [issue] : []));
    const [issue] = error.issues;
    if (extra.length === 0)
      throw new HelioError(
        'HELIO-4006',
        `The run needs a feature that this version of Heliotrope lacks: ${issue!.path.join('.')}: ${issue!.message}.`,
        'Install the same version as the host.',
      );
    for (const { path, keys } of extra) {
      const at = path.reduce<unknown>((inner, key) => (inner as Record<PropertyKey, unknown>)[key], json);
      for (const key of keys) {
        delete (at as Record<string, unknown>)[key];
        unknown.push([...path, key].join('.'));
      }
    }
  }
  throw new HelioError(
    'HELIO-4006',
    'The run file comes from another version of Heliotrope.',
    'Install the same version as the host.',
  );
}

/** A federated analytics job: it queries the sites' tables and trains no model. */
export type AnalyticsJob = Job & { readonly question: Question };
