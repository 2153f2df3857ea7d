import path from 'node:path';
import { namedData, withData } from '../../island/own-data.ts';
import type { Job } from '../../protocol/run-file.ts';
import { hubNameOf } from '../hub-model.ts';

/** What stands for a file of the host's. */
export const WITHHELD = 'withheld';

/**
 * The job as islands are told it: without where the host keeps things. They get their data from the coordinator, or have their own; of a base, weights and a tokenizer,
 * which come over the line, the names alone are left.
 */
export function sharedJob(job: Job): Job {
  const { model, tokenizer } = job;
  // What it would pay for islands is nothing that islands should know.
  const { market: _, ...told } = job;
  const { prompt: __, chat: ___, ...sample } = job.sample;
  const hidden = 'paths' in job.data ? [WITHHELD] : namedData(job).map(() => WITHHELD);
  return {
    ...withData({ ...told, data: withoutColumnSettings(job.data) }, hidden),
    model: {
      ...model,
      ...(model.base === undefined ? {} : { base: hubNameOf(model.base) ?? (path.basename(model.base) || 'base') }),
      ...(model.weights === undefined ? {} : { weights: path.basename(model.weights) || 'weights' }),
    },
    // It may be words of the host's own text.
    sample,
    tokenizer: 'path' in tokenizer ? { path: path.basename(tokenizer.path) || 'tokenizer.json' } : tokenizer,
  };
}

/** Islands read a table by the run's preparation, and need not learn the names of columns that the host ignores. */
function withoutColumnSettings(data: Job['data']): Job['data'] {
  if (!('table' in data)) return data;
  const { columns: _, decimal: __, dateOrder: ___, ...rest } = data;
  return rest;
}
