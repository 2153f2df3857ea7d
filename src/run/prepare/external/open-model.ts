import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { requireModelFolder } from '../../../ml/models/model-folder.ts';
import { weightFiles } from '../../../ml/models/shards.ts';
import type { Safetensors } from '../../../ml/tensor/safetensors.ts';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import type { TensorSource } from '../../../ml/tensor/tensor-source.ts';
import { HelioError } from '../../../util/errors.ts';
import { isBesideWeights } from '../../folder/model-files.ts';
import { type Exchanged, exchangedTensors, type Origin } from './exchanged-tensors.ts';

/** A model that only PyTorch knows, as it is in files: each tensor is read when it is asked for. */
export interface OpenedExternal extends Exchanged {
  /** Running statistics, which are exchanged beside `tensors`. Only an island's description names them. */
  readonly statistics?: Exchanged['tensors'];
  /** Files that came with it, as they are: config.json, the tokenizer's … */
  readonly beside: ReadonlyMap<string, Uint8Array>;
}

/** The open files of `model.weights`. */
export interface Weights {
  readonly files: readonly Safetensors[];
  readonly tensors: ReadonlyMap<string, TensorSource>;
  readonly beside: OpenedExternal['beside'];
  close(): void;
}

/**
 * @param place a safetensors file, or a folder in Hugging Face layout
 * @throws HelioError HELIO-3001 when it is neither, or cannot be trained
 */
export function openExternal(place: string, origin: Origin): OpenedExternal {
  const { files, beside, close } = openWeightFiles(place);
  try {
    return { ...exchangedTensors(files, place, origin), beside };
  } catch (error) {
    close();
    throw error;
  }
}

/** @throws HelioError HELIO-3001 when `place` is no safetensors file and no folder of such, or is damaged */
export function openWeightFiles(place: string): Weights {
  const inFolder = isFolder(place);
  const files: Safetensors[] = [];
  const close = (): void => {
    for (const file of files) file.close();
  };
  try {
    for (const file of inFolder ? filesIn(place) : [place]) files.push(openSafetensors(file));
    const tensors = new Map(files.flatMap((file) => [...file.tensors]));
    return { files, tensors, beside: inFolder ? filesBeside(place) : new Map(), close };
  } catch (error) {
    close();
    throw error;
  }
}

const safetensorsIn = (folder: string): readonly string[] =>
  readdirSync(folder)
    .filter((name) => name.endsWith('.safetensors'))
    .map((name) => path.join(folder, name));

/** A folder's only safetensors file counts whatever its name: PEFT, diffusers and variants such as `model.fp16.safetensors` have their own. */
function filesIn(folder: string): readonly string[] {
  const [usual, all] = [weightFiles(folder), safetensorsIn(folder)];
  const isIndexed = existsSync(path.join(folder, 'model.safetensors.index.json'));
  return all.length === 1 && !isIndexed ? all : usual;
}

/** @throws HelioError HELIO-3001 when there is nothing that can be read */
function isFolder(place: string): boolean {
  const isNamedFile = path.extname(place) === '.safetensors';
  const stat = statSync(place, { throwIfNoEntry: false });
  if (stat?.isDirectory() === true || (stat === undefined && !isNamedFile)) {
    if (stat === undefined || safetensorsIn(place).length === 0) requireModelFolder(place);
    return true;
  }
  if (stat !== undefined && isNamedFile) return false;
  throw new HelioError(
    'HELIO-3001',
    stat === undefined ? `The weights ${place} are not there.` : `${place} is no safetensors file.`,
    stat === undefined
      ? 'Correct model.weights; it is relative to the run file. Left out, the first island gives the model.'
      : 'Save one: save_file(dict(model.named_parameters()), "init.safetensors") of safetensors.torch.',
  );
}

const filesBeside = (folder: string): OpenedExternal['beside'] =>
  new Map(
    readdirSync(folder)
      .filter(isBesideWeights)
      .map((name) => [name, readFileSync(path.join(folder, name))]),
  );
