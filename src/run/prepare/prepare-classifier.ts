/** The start or resumption of a run that fine-tunes a pretrained classifier. */
import { checkCombinations, combinationNotices } from '../../config/checks/combination-checks.ts';
import { checkOuter } from '../../config/checks/outer-checks.ts';
import { validationNotices } from '../../config/checks/validation-checks.ts';
import { baseKindOf } from '../../config/classifier-job.ts';
import { withoutDraft, writtenOf } from '../../config/draft.ts';
import { openBase, requireSameBase } from '../../config/model-chain.ts';
import { resolve } from '../../config/resolve.ts';
import { checkExamples } from '../../data/examples.ts';
import type { LabeledData } from '../../data/labeled/labeled-data.ts';
import { type ClassifierPreparation, readLabeled, splitLabeled } from '../../data-loading/classifier-data.ts';
import { trustedFiles, validationFiles } from '../../data-loading/data-files.ts';
import { checkDpSgdSplit, refuseEmptyDpSgdShard } from '../../data-loading/job-data.ts';
import { placeOfModel } from '../../hub/model.ts';
import { classifierOf } from '../../island/core/layout.ts';
import { classifierTitle } from '../../ml/models/classifier.ts';
import { unusableModel } from '../../ml/models/config-reader.ts';
import { requireModelFolder } from '../../ml/models/model-folder.ts';
import { heldOutShare, holdsOutOwn } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { weightingNotices } from '../../report/weighting-text.ts';
import { count } from '../../util/format.ts';
import { withFolderSplits } from '../data/folder-data.ts';
import { trainingHash } from '../data/training-files.ts';
import { sharedKeyNotices, validationHash } from '../data/validation-files.ts';
import { describeSettings, lengthNotices, warmUpNotices } from './data-defaults.ts';
import { exchangeLayoutOf } from './exchange-layout.ts';
import { type ClassifierStart, startClassifier } from './new-classifier.ts';
import type { BuiltinRun } from './prepared-run.ts';
import { totalStepsNotices } from './work-defaults.ts';

/** Like `prepareRun`, once the base and the data are downloaded. */
export async function prepareClassifier(
  read: Job,
  dataFolder: string,
  given?: ClassifierPreparation,
): Promise<BuiltinRun> {
  const isNew = given === undefined;
  const start = isNew
    ? await startNew(read, dataFolder)
    : { job: read, preparation: given, data: await readLabeled(trustedFiles(read, dataFolder), given), notices: [] };
  const asked = { ...start.job, model: { ...start.job.model, baseSha256: requireSameBase(read, dataFolder) } };
  const { preparation, training, heldOut, notices } = await checkedData({ ...start, job: asked }, dataFolder, isNew);

  const amounts = { training, validation: heldOut, targets: { perEpoch: training, perStep: asked.batch } };
  const facts = { data: { ...amounts, context: asked.context }, hasBegun: !isNew };
  const resolved = isNew || read.stop.epochs !== undefined ? resolve(writtenOf(read, asked), facts) : undefined;
  const job = resolved?.job ?? withoutDraft(asked);
  checkCombinations(job, 'pretrained-classifier');
  checkOuter(job);
  const [model, targets] = [classifierOf(job, preparation.shape), { perEpoch: training, perStep: job.batch }];
  const layout = exchangeLayoutOf(job, model);
  const task = `a ${classifierTitle(model)}${model.task === 'regression' ? '' : ` with ${count(model.outputs, 'label')}`}`;
  const { parameters: base, close } = openBase(job, dataFolder);
  return {
    ...{ job, dataFolder, model, preparation, tokenizer: undefined, base, close, ...layout },
    ...{ trainingTokens: training, heldOutTokens: heldOut, targets },
    ...(isNew && {
      chosen: `Task: ${task}. ${describeSettings(job, { targets })}${job.outer.optimizer === 'adam' ? ` The host applies Adam at a rate of ${job.outer.rate}.` : ''}`,
      defaults: resolved!.defaults,
      keyEffects: resolved!.notices,
    }),
    notices: [
      ...start.notices,
      ...notices,
      ...(isNew ? [...lengthNotices(asked, job, { targets }), ...warmUpNotices(job, { targets })] : []),
      ...totalStepsNotices(asked, job),
      ...validationNotices(job),
      ...weightingNotices(job),
      ...combinationNotices(job),
    ],
  };
}

async function startNew(read: Job, dataFolder: string): Promise<ClassifierStart> {
  const folder = placeOfModel(read.model.base!, dataFolder);
  requireModelFolder(folder);
  const { input } = baseKindOf(read.model.base!, dataFolder);
  if (input === undefined)
    throw unusableModel(
      folder,
      'the data have labels, but its config.json is not that of an encoder, decoder or image model that transformers builds as a classifier',
      'Name another model, such as answerdotai/ModernBERT-base or microsoft/resnet-50.',
    );
  const split = withFolderSplits(read, dataFolder);
  const start = await startClassifier(split.job, dataFolder, input);
  return { ...start, notices: [...split.notices, ...start.notices] };
}

/** Splits the data, and records their hashes or compares them with those that the run began with. */
async function checkedData({ job, preparation, data }: ClassifierStart, folder: string, isNew: boolean) {
  const labelsOf = ({ imageFiles, targets }: LabeledData): string | undefined => imageFiles && targets.join();
  const files = data.imageFiles ?? trustedFiles(job, folder);
  const trainingSha256 = await trainingHash(job, files, isNew, preparation.trainingSha256, labelsOf(data));
  const { training, validation, notices } = splitLabeled(data, heldOutShare(job), preparation.split);
  checkExamples(training, 'The training part');
  if (isNew && !job.data.private) {
    checkDpSgdSplit(job, training.length);
    if (training.length < job.islands) refuseEmptyDpSgdShard(job, job.islands);
  }
  if (!holdsOutOwn(job) && heldOutShare(job) > 0) checkExamples(validation, 'The held-out part');
  const named = validationFiles(job, folder);
  const separate = named.length > 0 ? await readLabeled(named, { ...preparation, listing: undefined }) : undefined;
  const validationSha256 = await validationHash(
    job,
    separate?.imageFiles ?? named,
    preparation.validationSha256,
    separate && labelsOf(separate),
  );
  const contents = (each: LabeledData): string[] => Array.from({ length: each.count }, (_, row) => each.contentOf(row));
  return {
    preparation: {
      ...preparation,
      ...(trainingSha256 && { trainingSha256 }),
      ...(validationSha256 && { validationSha256 }),
    },
    training: training.length,
    heldOut: separate?.count ?? validation.length,
    notices: [
      ...data.notices,
      ...notices,
      ...(separate?.notices ?? []).map((notice) => `data.validation: ${notice}`),
      ...(separate && isNew ? sharedKeyNotices(contents(data), contents(separate)) : []),
    ],
  };
}
