/** The defaults of a table run that follow from its number of rows and its task (see docs/results/training.md). */
import type { Job } from '../../protocol/run-file/run-file.ts';
import { ADAM_SHARE } from './inner-defaults.ts';
import { isProvisional } from './provisional.ts';
import { isMapping } from './table-defaults.ts';

/** A table with fewer training rows keeps the fixed defaults, and gets no piecewise-linear encoding. */
export const MIN_TUNED_ROWS = 200;
const LARGE_ROWS = 20_000;
const RATE = 0.01;
const MAX_WEIGHT_DECAY = 10;
/** Weight decay is a prior, so its share of the loss falls as 1 / rows. Class labels are noisier than numbers. */
const BY_TASK = {
  classification: { decayTimesRows: 4_000, dropout: 0.3 },
  regression: { decayTimesRows: 2_000, dropout: 0.05 },
} as const;

const INNER_KEYS = ['optimizer', 'rate', 'adamRate', 'weightDecay', 'dropout'] as const;

const isTuned = ({ data, model, inner }: Job): boolean =>
  'table' in data && !data.private && model.architecture === 'mlp' && inner.optimizer === 'adamw';

/** Marks the table defaults as provisional. @param written the run file's document, without any default */
export function markTableDefaults(job: Job, written: unknown): Job {
  if (!isTuned(job) || !isMapping(written)) return job;
  const given = isMapping(written.inner) ? written.inner : {};
  if ('optimizer' in given) return job;
  const defaults = Object.fromEntries(
    INNER_KEYS.filter((key) => !Object.hasOwn(given, key)).map((key) => [key, job.inner[key]]),
  );
  const inner = { ...(job.provisional?.inner as object | undefined), ...defaults };
  return { ...job, provisional: { ...job.provisional, ...('batch' in written ? {} : { batch: job.batch }), inner } };
}

/** Makes the defaults of {@link markTableDefaults} final. @param table undefined for a run that has begun */
export function withTableSize(
  job: Job,
  table: { readonly rows: number; readonly task: keyof typeof BY_TASK } | undefined,
): Job {
  if (!isTuned(job) || !isProvisional(job, 'inner', 'optimizer')) return job;
  const { provisional: { batch: _, inner: open, ...others } = {}, ...settled } = job;
  // In a run of `stop.epochs`, the settings that follow from its length are still to be chosen.
  const inner = Object.entries(open as object).filter(([key]) => !INNER_KEYS.some((own) => own === key));
  const rest =
    job.stop.epochs === undefined
      ? settled
      : { ...settled, provisional: { ...others, inner: Object.fromEntries(inner) } };
  if (table === undefined || table.rows < MIN_TUNED_ROWS) return rest;
  const { decayTimesRows, dropout } = BY_TASK[table.task];
  const rate = isProvisional(job, 'inner', 'rate') ? RATE : job.inner.rate;
  const weightDecay = Number(Math.min(MAX_WEIGHT_DECAY, decayTimesRows / table.rows).toPrecision(2));
  const chosen = Object.entries({ rate, adamRate: ADAM_SHARE * rate, weightDecay, dropout });
  return {
    ...rest,
    batch: isProvisional(job, 'batch') ? (table.rows < LARGE_ROWS ? 128 : 256) : job.batch,
    inner: { ...job.inner, ...Object.fromEntries(chosen.filter(([key]) => isProvisional(job, 'inner', key))) },
  };
}
