import path from 'node:path';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { openValidationText } from '../../src/data/loading/job-data.ts';
import { runReadOptions } from '../../src/data/loading/preparation.ts';

/**
 * The lines of a JSON Lines file, counted from 0, on which a fine-tune of `base` validates. A baseline must hold out the
 * same ones. They depend on the base, because its chat template decides how some records are read.
 */
export async function validationLines(base: string, data: string, share: number): Promise<readonly number[]> {
  const folder = path.dirname(data);
  const file = { model: { base, lora: {} }, data: { paths: data, validationFraction: share } };
  const { job, preparation, tokenizer } = await prepareRun(
    resolveRunFile(JSON.stringify(file), 'split.yaml', folder),
    folder,
  );
  if (preparation.kind !== 'text') throw new TypeError(`${data} is not read as text`);
  const validation = await openValidationText(job, folder, undefined, runReadOptions(preparation, tokenizer));
  const lines = Array.from(validation.documents(), ({ source }) => Number(source.split(':').at(-1)) - 1);
  return lines.sort((a, b) => a - b);
}
