import { namedTokenizer, withRunTemplate } from '../../coordinator/config/run-tokenizer.ts';
import { preparePrompts, promptTokenizer } from '../../coordinator/rl/task.ts';
import { isMixture } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../../util/errors.ts';
import { downloadJobFiles } from '../loading/data-files.ts';
import type { Preparation } from '../loading/preparation.ts';
import type { DataSummary } from './data-summary.ts';
import { prepareExamples } from './prepare-examples.ts';
import { prepareMixture } from './prepare-mixture.ts';
import { prepareText, type SettleJob } from './prepare-text.ts';

/**
 * Opens a job's data, and trains or loads the tokenizer, or computes the feature scaling.
 *
 * @param given the preparation of a resumed run, or the tokenizer of a base model
 * @param isNew whether the run starts now; otherwise it keeps the text reader version in `given`
 * @throws HelioError HELIO-1001 when the architecture does not match the data; HELIO-1003; HELIO-1004
 */
export async function prepareData(
  job: Job,
  folder: string,
  given?: Preparation,
  isNew = given === undefined,
  settle?: SettleJob,
): Promise<DataSummary> {
  const { data } = job;
  const language = job.model.architecture !== 'mlp' && job.model.architecture !== 'cnn';
  if (language !== 'paths' in data) {
    throw new HelioError(
      'HELIO-1001',
      `model.architecture ${job.model.architecture} does not fit data that are ${'paths' in data ? 'text' : 'table' in data ? 'a table' : 'images'}.`,
      language
        ? 'Write `model: { architecture: mlp }` for tables, mlp or cnn for images.'
        : 'Write `model: { architecture: llama }` for text, or gpt2.',
    );
  }
  await downloadJobFiles(job, (sentence) => process.stderr.write(`${sentence}\n`));
  if (runKindOf(job).name === 'rl') {
    if (given?.kind === 'text') return preparePrompts(job, folder, given, isNew);
    const named = namedTokenizer(job, folder);
    if (job.tokenizer.chatTemplate === undefined) return preparePrompts(job, folder, named, isNew);
    const plain = named ?? (await promptTokenizer(job, folder));
    const { preparation, notices } = await withRunTemplate(job, folder, plain);
    const summary = await preparePrompts(job, folder, preparation, isNew);
    return { ...summary, notices: [...notices, ...summary.notices] };
  }
  if (isMixture(job)) return prepareMixture(job, folder, given, isNew, settle);
  if ('paths' in data) return prepareText(job, folder, given, isNew, settle);
  if (job.model.architecture === 'cnn' && 'table' in data)
    throw new HelioError('HELIO-1001', 'model.architecture cnn does not fit a table.', 'Choose mlp.');
  return prepareExamples(job, folder, given);
}
