/** Opens the examples of a pretrained classifier. Each is tokenized or decoded when a batch needs it. */

import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { stateFolder } from '../../util/state-folder.ts';
import type { ExampleSet, Scaling } from '../examples.ts';
import { isFolder } from '../images/listing.ts';
import { planesReader } from '../images/load.ts';
import { type ImageTransform, transformImage } from '../images/transform.ts';
import {
  type InputColumns,
  type LabeledData,
  type RawInput,
  readLabeledImages,
  readLabeledTable,
} from '../labeled/labeled-data.ts';
import type { Labels } from '../labeled/labels.ts';
import { type TextEncoding, textEncoderOf } from '../labeled/text-rows.ts';
import { type NotedSplit, RowHashes, type SplitRule, splitByInput } from '../row-order.ts';
import { openTable } from '../tables/table-parts.ts';
import type { ImagePreparation } from './image-data.ts';

export type ClassifierInput = InputColumns &
  (({ readonly kind: 'text' } & TextEncoding) | { readonly kind: 'images'; readonly transform: ImageTransform });

/** `scaling` is the checkpoint's, and empty for text. */
export interface ClassifierPreparation extends Omit<ImagePreparation, 'kind' | 'format'> {
  readonly kind: 'classifier';
  readonly input: ClassifierInput;
  readonly labels: Labels;
  /** For regression: how targets are scaled in training. Saved models predict in the original units. */
  readonly targetScaling?: Scaling;
}

export const imageCacheFolder = (): string => path.join(stateFolder(process.env), 'images');

/** Reads the files of a run that has begun, or of a site. Sites may have class folders where the host has a table. */
export async function readLabeled(
  files: readonly string[],
  { input, labels, listing }: Pick<ClassifierPreparation, 'input' | 'labels' | 'listing'>,
): Promise<LabeledData> {
  const takesFolders = input.kind === 'images' && labels.task === 'classification';
  if (input.columns.length === 0 || (takesFolders && files.every(isFolder)))
    return readLabeledImages(files, imageCacheFolder(), labels, listing);
  const targets = labels.layout.targets.map(({ name }) => name);
  if (files.some(isFolder))
    throw new HelioError(
      'HELIO-1003',
      `The run reads a table, and ${files.join(', ')} is none.`,
      `Name a table with the columns ${[...input.columns, ...targets].join(', ')}.`,
    );
  return readLabeledTable(
    await openTable(files, targets.slice(0, 1), labels.layout),
    input,
    labels,
    imageCacheFolder(),
  );
}

/**
 * @param scaled false leaves pixels from 0 to 1
 * @returns the model's input for an example, and a text's number of tokens before truncation
 */
export async function inputEncoderOf(
  { input, scaling }: Pick<ClassifierPreparation, 'input' | 'scaling'>,
  scaled = true,
): Promise<(raw: RawInput) => { readonly row: Float32Array; readonly tokens?: number }> {
  if (input.kind === 'text') {
    const encode = textEncoderOf(input);
    return (raw) => encode('texts' in raw ? raw.texts : []);
  }
  const read = await planesReader();
  return (raw) => {
    const planes = 'file' in raw ? read(raw.file) : 'planes' in raw ? raw.planes : [];
    return { row: transformImage(planes, input.transform, scaled ? scaling : null) };
  };
}

export function splitLabeled(data: LabeledData, share: number, rule: SplitRule | undefined): NotedSplit {
  const hashes = new RowHashes(data.count);
  for (let row = 0; row < data.count; row++) hashes.addText(row, data.contentOf(row));
  const inputs = hashes.keys();
  const width = data.targets.length / data.count;
  for (let row = 0; row < data.count; row++)
    for (let i = row * width; i < (row + 1) * width; i++) hashes.addNumber(row, Number(data.targets[i]));
  const noun = 'texts' in data.inputOf(0) ? 'rows' : 'images';
  return splitByInput({ noun, examples: hashes.keys(), inputs }, data.targets, { share, rule });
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
  const featuresOf = (row: number): Float32Array => encode(data.inputOf(row)).row;
  return {
    ...split,
    ...(imageFiles && { imageFiles }),
    set: { count, targets, outputs, shape: preparation.shape, features: new Float32Array(), featuresOf },
    notices: [...data.notices, ...split.notices],
  };
}
