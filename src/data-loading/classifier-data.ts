/** Opens the examples of a pretrained classifier. Each is tokenized or decoded when a batch needs it. */
import path from 'node:path';
import type { ExampleSet, Scaling } from '../data/examples.ts';
import { isFolder } from '../data/images/listing.ts';
import { planesReader } from '../data/images/load.ts';
import type { ImageListing } from '../data/images/original-listing.ts';
import { type ImageTransform, transformImage } from '../data/images/transform.ts';
import {
  type InputColumns,
  type LabeledData,
  openLabeledTable,
  type RawInput,
  readLabeledFolders,
  readLabeledIdx,
  readLabeledTable,
} from '../data/labeled/labeled-data.ts';
import type { Labels } from '../data/labeled/labels.ts';
import { type TextEncoding, textEncoderOf } from '../data/labeled/text-rows.ts';
import { repeatedRowNotices } from '../data/repeated-rows.ts';
import { classesIn, type NotedSplit, RowHashes, type SplitRule, splitByContent } from '../data/row-order.ts';
import { stateFolder } from '../util/state-folder.ts';

export type ClassifierInput = InputColumns &
  (({ readonly kind: 'text' } & TextEncoding) | { readonly kind: 'images'; readonly transform: ImageTransform });

export interface ClassifierPreparation {
  readonly kind: 'classifier';
  readonly input: ClassifierInput;
  readonly labels: Labels;
  readonly shape: readonly number[];
  readonly outputs: number;
  /** Of each color channel, from the checkpoint. Empty for text. */
  readonly scaling: Scaling;
  /** For regression: how targets are scaled in training. Saved models predict in the original units. */
  readonly targetScaling?: Scaling;
  readonly split?: SplitRule;
  readonly listing?: ImageListing | undefined;
  readonly trainingSha256?: string;
  readonly validationSha256?: string;
}

export const imageCacheFolder = (): string => path.join(stateFolder(process.env), 'images');

/** Reads the files of a run that has begun, or of a site. Sites may have class folders where the host has a table. */
export async function readLabeled(
  files: readonly string[],
  { input, labels, listing }: Pick<ClassifierPreparation, 'labels' | 'listing'> & { readonly input: InputColumns },
): Promise<LabeledData> {
  if (input.kind === 'images' && labels.task === 'classification') {
    if (files.every(isFolder)) return readLabeledFolders(files, imageCacheFolder(), labels, listing);
    if (input.columns.length === 0 && files.length === 2) return readLabeledIdx(files[0]!, files[1]!, labels);
  }
  return readLabeledTable(await openLabeledTable(files, input, labels), input, labels, imageCacheFolder());
}

/** @param scaled false leaves pixels from 0 to 1 @returns the model's input for an example */
export async function inputEncoderOf(
  { input, scaling }: Pick<ClassifierPreparation, 'input' | 'scaling'>,
  scaled = true,
): Promise<(raw: RawInput) => Float32Array> {
  if (input.kind === 'text') {
    const encode = textEncoderOf(input);
    return (raw) => encode('texts' in raw ? raw.texts : []).row;
  }
  const read = await planesReader();
  return (raw) =>
    transformImage(
      'file' in raw ? read(raw.file) : 'planes' in raw ? raw.planes : [],
      input.transform,
      scaled ? scaling : null,
    );
}

export function splitLabeled(data: LabeledData, share: number, rule: SplitRule | undefined): NotedSplit {
  const hashes = new RowHashes(data.count);
  const width = data.targets.length / data.count;
  for (let row = 0; row < data.count; row++) {
    hashes.addText(row, data.contentOf(row));
    for (let i = row * width; i < (row + 1) * width; i++) hashes.addNumber(row, Number(data.targets[i]));
  }
  const keys = hashes.keys();
  const notices = repeatedRowNotices(keys, 'texts' in data.inputOf(0) ? 'rows' : 'images');
  return { ...splitByContent(keys, { share, rule }, classesIn(data.targets)), notices };
}

/** The set's targets are not scaled. @param share the fraction to hold out */
export async function readClassifierExamples(
  preparation: ClassifierPreparation,
  files: readonly string[],
  share: number,
  scaled: boolean,
): Promise<NotedSplit & Pick<LabeledData, 'imageFiles'> & { readonly set: ExampleSet }> {
  const data = await readLabeled(files, preparation);
  const encode = await inputEncoderOf(preparation, scaled);
  const split = splitLabeled(data, share, preparation.split);
  const { count, targets, outputs, imageFiles } = data;
  const featuresOf = (row: number): Float32Array => encode(data.inputOf(row));
  return {
    ...split,
    ...(imageFiles && { imageFiles }),
    set: { count, targets, outputs, shape: preparation.shape, features: new Float32Array(), featuresOf },
    notices: [...data.notices, ...split.notices],
  };
}
