/** Reads the base model and the data of a new classifier, and decides its task, labels and preprocessing. */

import { measureTargets } from '../../../data/examples.ts';
import { placeOfModel } from '../../../data/hub/model.ts';
import {
  checkClasses,
  type InputColumns,
  type LabeledData,
  readLabeledImages,
  readLabeledTable,
} from '../../../data/labeled/labeled-data.ts';
import { inferLabels, inOrderOf, labelNames } from '../../../data/labeled/labels.ts';
import { textEncoderOf } from '../../../data/labeled/text-rows.ts';
import {
  type ClassifierInput,
  type ClassifierPreparation,
  imageCacheFolder,
  splitLabeled,
} from '../../../data/loading/classifier-data.ts';
import { trustedFiles } from '../../../data/loading/data-files.ts';
import { splitRuleFor } from '../../../data/loading/preparation.ts';
import { withFolderSplits } from '../../../data/preparation/folder-data.ts';
import { listed, openTable } from '../../../data/tables/table-parts.ts';
import type { Classifier } from '../../../exchange/protocol/run-file/classifier.ts';
import { heldOutShare } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { requirePyTorch } from '../../../ml/engine-choice/local-devices.ts';
import { labelsOfCheckpoint, readClassifierBase } from '../../../ml/models/classifier-files.ts';
import { unusableModel } from '../../../ml/models/config-reader.ts';
import { requireModelFolder } from '../../../ml/models/model-folder.ts';
import { loadFolderTokenizer } from '../../../ml/models/tokenizer-files.ts';
import { type Description, describeClassifier } from '../../../ml/pytorch/describe-classifier.ts';
import { integer, percent } from '../../../util/format.ts';
import { ModelSettingError, SettingError } from '../../../util/setting-error.ts';
import { baseKindOf, withLabeledData } from '../../config/classifier-job.ts';
import { isDefault } from '../../config/draft.ts';
import { trainedLayersOf } from './classifier-layers.ts';

/** Most encoders read no more. A pass is only as long as its texts, so a high limit costs short texts nothing. */
const DEFAULT_CONTEXT = 512;
const SAMPLED_TEXTS = 2_000;

/** @throws HelioError HELIO-2003 without PyTorch, HELIO-1003 for unusable data, HELIO-3001 for an unusable base */
export async function startClassifier(draft: Job, dataFolder: string) {
  const folder = placeOfModel(draft.model.base!, dataFolder);
  requireModelFolder(folder);
  const { input: kind } = baseKindOf(draft.model.base!, dataFolder);
  if (kind === undefined)
    throw unusableModel(
      folder,
      'the data have labels, but its config.json is not that of an encoder, decoder or image model that transformers builds as a classifier',
      'Name another model, such as answerdotai/ModernBERT-base or microsoft/resnet-50.',
    );
  const splits = withFolderSplits(draft, dataFolder);
  const job = await withLabeledData(splits.job, dataFolder, kind);
  const { columns, data, notices } = await readNewData(job, dataFolder, kind, labelsOfCheckpoint(folder));
  // A federation's host has only examples of the classes.
  const ofClasses = job.data.private
    ? [`Every site receives the names of the labels: ${listed(labelNames(data.labels))}.`]
    : checkClasses(data);
  const labels = [...labelNames(data.labels)];
  const { config, processorFiles } = readClassifierBase(folder);
  if (
    kind === 'images' &&
    config.pretrained_cfg === undefined &&
    !Object.hasOwn(processorFiles, 'preprocessor_config.json')
  )
    throw unusableModel(
      folder,
      'it has no preprocessor_config.json',
      'Save the processor beside the weights: AutoImageProcessor.from_pretrained("NAME").save_pretrained("FOLDER").',
    );
  const description = await describeClassifier({ input: kind, labels: labels.length, config, processorFiles }, () =>
    requirePyTorch('the run fine-tunes a pretrained classifier', {}, { device: 'cpu' }),
  );
  const { positions: _, transform, scaling = { mean: [], deviation: [] }, ...described } = description;
  const text = kind === 'text' ? textInputOf(job, folder, description, data, columns) : undefined;
  const input: ClassifierInput = text?.input ?? { kind: 'images', columns, transform: transform! };
  const classifier = { ...described, input: kind, labels, flop: Math.round(described.flop * (text?.meanTokens ?? 1)) };
  const { notices: ofLayers, ...trained } = trainedLayersOf(job, classifier);
  const { base, quantization } = job.model;
  // A decoder finds the last token of a row by its padding.
  const padded = text === undefined ? config : { ...config, pad_token_id: config.pad_token_id ?? text.padId };
  const model = { architecture: 'base', base, task: data.labels.task, ...trained, config: padded, classifier } as const;
  const preparation: ClassifierPreparation = {
    ...{ kind: 'classifier', input, labels: data.labels, outputs: labels.length, scaling, split: splitRuleFor(job) },
    shape: input.kind === 'text' ? [input.context + 1] : [3, ...input.transform.crop],
    ...(data.labels.task === 'regression' && { targetScaling: targetScalingOf(job, data, classifier) }),
    ...(data.listing && !job.data.private && { listing: data.listing }),
  };
  return {
    job: {
      ...job,
      model: { ...model, ...(quantization && { quantization }) } as Job['model'],
      context: text?.input.context ?? job.context,
    },
    preparation,
    data,
    notices: [...splits.notices, ...notices, ...(text?.notices ?? []), ...ofLayers, ...ofClasses],
  };
}

/** @param ofBase the checkpoint's own labels. Their order is kept, so that its output layer is too. */
async function readNewData(job: Job, folder: string, kind: InputColumns['kind'], ofBase: readonly string[]) {
  const { data: named, model } = job;
  const files = trustedFiles(job, folder);
  if ('table' in named) {
    const columns = named.text ?? [named.image!];
    const parts = await openTable(files, named.target);
    const { notices, ...labels } = inferLabels(parts, { ...named, task: model.task });
    const ordered = inOrderOf(labels, ofBase);
    const chosen = named.classes === undefined ? ordered : labels;
    const data = await readLabeledTable(parts, { kind, columns }, chosen, imageCacheFolder());
    const read = new Set([...columns, ...named.target].map((name) => name.toLowerCase()));
    const unused = parts[0]!.header.filter((name) => !read.has(name.toLowerCase()));
    const choice = `The model reads ${columns.join(' and ')}, and predicts ${listed(named.target)}.`;
    const rest = ` Not used: ${listed(unused)}. To choose other columns, set data.${kind === 'text' ? 'text' : 'image'} and data.target.`;
    const order = `data.classes orders the classes unlike the base model, so its output layer is replaced. To keep that, use this order: ${listed(labelNames(ordered))}.`;
    const ofOrder = chosen === ordered ? [] : [order];
    return { columns, data, notices: [unused.length === 0 ? choice : choice + rest, ...notices, ...ofOrder] };
  }
  if ('size' in named)
    throw new SettingError(
      ['data.size'],
      "data.size is set, but a pretrained model's image processor decides the size, also after training.",
      "Remove it. For another size, change preprocessor_config.json in a copy of the base model's folder.",
    );
  if (model.task === 'regression' || model.task === 'multi-label')
    throw new SettingError(
      ['model.task'],
      `model.task is ${model.task}, but data.images gives each image one class.`,
      'List the paths of the images and their targets in a table: data.table, data.image and data.target.',
    );
  const found = await readLabeledImages(files, imageCacheFolder());
  const ordered = inOrderOf(found.labels, ofBase);
  const data = ordered === found.labels ? found : await readLabeledImages(files, imageCacheFolder(), ordered);
  return { columns: [], data, notices: [] };
}

function textInputOf(
  job: Job,
  folder: string,
  { positions }: Description,
  data: LabeledData,
  columns: readonly string[],
) {
  const limit = positions || Number.POSITIVE_INFINITY;
  const context = isDefault(job, 'context') ? Math.min(limit, DEFAULT_CONTEXT) : job.context;
  if (context > limit)
    throw new ModelSettingError(
      ['sequenceLength'],
      `sequenceLength is ${context}, but the base model supports only ${limit} positions.`,
      `Set sequenceLength to ${limit} or less.`,
    );
  const { tokenizer, tokenizerJson, beside } = loadFolderTokenizer(folder);
  const input = { kind: 'text', columns, tokenizerJson, beside, context } as const;
  const [encode, sampled] = [textEncoderOf(input), Math.min(data.count, SAMPLED_TEXTS)];
  const lengths = Array.from({ length: sampled }, (_, i) => {
    const raw = data.inputOf(Math.floor((i * data.count) / sampled));
    return encode('texts' in raw ? raw.texts : []).tokens;
  });
  const long = lengths.filter((tokens) => tokens > context).length;
  const remedy =
    context < limit ? ` The model can read ${limit < Infinity ? integer(limit) : 'more'}: raise sequenceLength.` : '';
  return {
    input,
    padId: tokenizer.idOf(tokenizer.special.pad ?? '') ?? tokenizer.endOfTextId,
    meanTokens: lengths.reduce((sum, tokens) => sum + Math.min(tokens, context), 0) / sampled,
    notices:
      long === 0
        ? []
        : [`About ${percent(long / sampled)} of the texts are cut to ${integer(context)} tokens.${remedy}`],
  };
}

/** The head of a decoder has no bias into which the saved model could take the mean. */
function targetScalingOf(job: Job, data: LabeledData, { tensors, outputLayer }: Classifier) {
  const { training } = splitLabeled(data, heldOutShare(job), splitRuleFor(job));
  const { mean, deviation } = measureTargets(data, training);
  if (tensors.head?.[`${outputLayer}.bias`] !== undefined) return { mean, deviation };
  return { mean: mean.map(() => 0), deviation: deviation.map((each, i) => Math.hypot(each, mean[i]!)) };
}
