import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { requireModelFolder } from '../../../../ml/models/model-folder.ts';
import { weightFiles } from '../../../../ml/models/shards.ts';
import { namedTemplateFiles, filesBeside as tokenizerFilesBeside } from '../../../../ml/models/tokenizer-files.ts';
import type { Safetensors } from '../../../../ml/tensor/safetensors.ts';
import { openSafetensors } from '../../../../ml/tensor/safetensors-file.ts';
import type { TensorSource } from '../../../../ml/tensor/tensor-source.ts';
import { HelioError } from '../../../../util/errors.ts';
import { parsedFile } from '../../../../util/parsed-files.ts';
import { isModelCompanionFile } from '../../../run-folder/model-files.ts';
import { type Exchanged, exchangedTensors, type Origin } from './exchanged-tensors.ts';

/** An external (PyTorch) model on disk. Tensors are read lazily. */
export interface OpenedExternal extends Exchanged {
  /** Running statistics, which are exchanged along with `tensors`. Only an island's description identifies them. */
  readonly statistics?: Exchanged['tensors'];
  /** Unmodified companion files, such as config.json and the tokenizer. */
  readonly beside: ReadonlyMap<string, Uint8Array>;
  close(): void;
}

export interface Weights {
  /** The file or folder. */
  readonly place?: string;
  readonly files: readonly Safetensors[];
  readonly tensors: ReadonlyMap<string, TensorSource>;
  readonly beside: OpenedExternal['beside'];
  close(): void;
}

/** Opens a safetensors file or a Hugging Face folder. @throws HelioError HELIO-3001 if invalid or untrainable */
export function openExternal(place: string, origin: Origin): OpenedExternal {
  const { files, beside, close } = openWeightFiles(place);
  try {
    return { ...exchangedTensors(files, place, origin), beside, close };
  } catch (error) {
    close();
    throw error;
  }
}

/** @throws HelioError HELIO-3001 if `place` is not a safetensors file or a folder of them, or is damaged */
export function openWeightFiles(place: string): Weights {
  const inFolder = isFolder(place);
  const files: Safetensors[] = [];
  const close = (): void => {
    for (const file of files) file.close();
  };
  try {
    for (const file of inFolder ? filesIn(place) : [place]) files.push(openSafetensors(file));
    const tensors = new Map(files.flatMap((file) => [...file.tensors]));
    const beside = inFolder ? parsedFile(place, () => filesBeside(place)) : new Map();
    return { place, files, tensors, beside, close };
  } catch (error) {
    close();
    throw error;
  }
}

/** The files that {@link openWeightFiles} reads tensors from. */
export const weightFilesAt = (place: string): readonly string[] => (isFolder(place) ? filesIn(place) : [place]);

const safetensorsIn = (folder: string): readonly string[] =>
  readdirSync(folder)
    .filter((name) => name.endsWith('.safetensors'))
    .map((name) => path.join(folder, name));

/** A folder's only safetensors file is used under any name, as PEFT, diffusers and fp16 variants use other names. */
function filesIn(folder: string): readonly string[] {
  const [usual, all] = [weightFiles(folder), safetensorsIn(folder)];
  const isIndexed = existsSync(path.join(folder, 'model.safetensors.index.json'));
  return all.length === 1 && !isIndexed ? all : usual;
}

/** @throws HelioError HELIO-3001 if `place` holds no readable weights */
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
    stat === undefined ? `The weights ${place} do not exist.` : `${place} is not a safetensors file.`,
    stat === undefined
      ? 'Correct model.weights, which is relative to the run file. If it is omitted, the first island uploads the model.'
      : 'Create one with safetensors.torch: save_file(dict(model.named_parameters()), "init.safetensors").',
  );
}

function filesBeside(folder: string): OpenedExternal['beside'] {
  const names = readdirSync(folder).filter(isModelCompanionFile);
  const files = new Map<string, Uint8Array>(names.map((name) => [name, readFileSync(path.join(folder, name))]));
  if (namedTemplateFiles(folder).length === 0) return files;
  files.delete('chat_template.jinja');
  const { 'tokenizer_config.json': config } = tokenizerFilesBeside(path.join(folder, 'tokenizer.json'));
  return files.set('tokenizer_config.json', Buffer.from(config!));
}
