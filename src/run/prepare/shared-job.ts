import path from 'node:path';
import { hubNameOf } from '../../config/hub/model.ts';
import { namedData, withData } from '../../island/core/data-access.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';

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
  // Islands of version 0.1.0 require `labels`, which a folder of images has not.
  const paths = 'paths' in job.data ? 1 : 'images' in job.data ? 2 : namedData(job).length;
  const hidden = Array.from({ length: paths }, () => WITHHELD);
  return {
    ...withData({ ...told, data: withoutReaderSettings(job.data) }, hidden),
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

/** Islands read tables and images by the run's preparation, and need not learn the names of columns that the host ignores. */
function withoutReaderSettings(data: Job['data']): Job['data'] {
  if ('images' in data) {
    const { size: _, ...rest } = data;
    return rest;
  }
  if (!('table' in data)) return data;
  const { columns: _, decimal: __, dateOrder: ___, ...rest } = data;
  return rest;
}
