/** The start or resumption of a run that fine-tunes a pretrained classifier. */

import { placeOfModel } from '../../../data/hub/model.ts';
import type { LabeledData } from '../../../data/labeled/labeled-data.ts';
import { type ClassifierPreparation, readLabeled, splitLabeled } from '../../../data/loading/classifier-data.ts';
import { trustedFiles, validationFiles } from '../../../data/loading/data-files.ts';
import type { DataSummary } from '../../../data/preparation/data-summary.ts';
import { checkedTraining } from '../../../data/preparation/prepare-examples.ts';
import { sharedExampleNotices, validationHash } from '../../../data/preparation/validation-files.ts';
import { heldOutShare } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { requireSameBase } from '../../config/model-chain.ts';
import { refuseChangedWeights } from '../../run-folder/model-checks.ts';
import { startClassifier } from './new-classifier.ts';

/** Takes the place of `prepareBase` and `prepareData`, because a classifier's model depends on its labels. */
export async function prepareClassifier(
  read: Job,
  folder: string,
  given?: ClassifierPreparation,
): Promise<{ readonly job: Job; readonly summary: DataSummary }> {
  const { preparation, data, ...start } = given
    ? { job: read, preparation: given, data: await readLabeled(trustedFiles(read, folder), given), notices: [] }
    : await startClassifier(read, folder);
  await refuseChangedWeights(placeOfModel(read.model.base!, folder));
  const job = { ...start.job, model: { ...start.job.model, baseSha256: requireSameBase(read, folder) } };
  const { training, validation, notices } = splitLabeled(data, heldOutShare(job), preparation.split);
  const trainingSha256 = await checkedTraining(job, trustedFiles(job, folder), given, {
    ...data,
    training,
    validation,
  });
  const named = validationFiles(job, folder);
  const separate = named.length > 0 ? await readLabeled(named, { ...preparation, listing: undefined }) : undefined;
  const labels = separate?.imageFiles && separate.targets.join();
  const validationSha256 = await validationHash(job, separate?.imageFiles ?? named, given?.validationSha256, labels);
  const contents = (each: LabeledData): string[] => Array.from({ length: each.count }, (_, row) => each.contentOf(row));
  const hashes = { ...(trainingSha256 && { trainingSha256 }), ...(validationSha256 && { validationSha256 }) };
  const summary: DataSummary = {
    preparation: { ...preparation, ...hashes },
    sizes: { kind: 'examples', shape: preparation.shape, outputs: preparation.outputs },
    training: training.length,
    heldOut: separate?.count ?? validation.length,
    targets: { perEpoch: training.length, perStep: job.batch },
    notices: [
      ...start.notices,
      ...data.notices,
      ...notices,
      ...(separate?.notices ?? []).map((notice) => `data.validation: ${notice}`),
      ...(separate && !given ? sharedExampleNotices(contents(data), contents(separate)) : []),
    ],
  };
  return { job, summary };
}
