/** Decides from a run's base model and data whether it fine-tunes a classifier, and which columns that reads. */

import { existsSync } from 'node:fs';
import path from 'node:path';
import { placeOfModel } from '../../data/hub/model.ts';
import {
  inputColumnsOf,
  openUnknownTable,
  TABLE_FILE,
  targetColumnOf,
  usualTargetOf,
} from '../../data/labeled/columns.ts';
import { refuseOtherTasks } from '../../data/labeled/other-tasks.ts';
import { namedData } from '../../data/loading/data-access.ts';
import { isRemoteData, trustedFiles, validationFiles } from '../../data/loading/data-files.ts';
import { fieldsNamed, isClassification } from '../../data/text/field-names.ts';
import { layoutOfColumns } from '../../data/text/record-columns.ts';
import type { Classifier } from '../../exchange/protocol/run-file/classifier.ts';
import { isMixture } from '../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { classifierInputOf } from '../../ml/models/classifier-files.ts';
import { readConfig } from '../../ml/models/config-file.ts';
import { readModelConfig } from '../../ml/models/model.ts';
import { orUndefined } from '../../util/attempt.ts';
import { columnFinder } from '../../util/formats/cells.ts';
import { SettingError } from '../../util/setting-error.ts';
import { trainsClassifier } from './defaults/classifier-defaults.ts';
import { columnsOfFile } from './draft/inspect-file.ts';

/** What a downloaded base can become. Both are unset for an adapter, and for a model that cannot be used. */
export function baseKindOf(
  base: string,
  folder: string,
): { input?: Classifier['input'] | undefined; isCausal?: boolean } {
  const file = path.join(placeOfModel(base, folder), 'config.json');
  const config = existsSync(file) ? orUndefined(() => readConfig(file)) : undefined;
  if (config === undefined) return {};
  return { input: classifierInputOf(config.json), isCausal: orUndefined(() => readModelConfig(config)) !== undefined };
}

/** Whether the run file says that `data.paths` are text to learn, or names data that only the text reader opens. */
function namesText(job: Job): boolean {
  const { data, rl, dpo, draft } = job;
  if (!('paths' in data) || isMixture(job)) return true;
  const isHub = data.paths.some((named) => named.startsWith('hf://'));
  return isHub || (data.field ?? data.promptField ?? rl ?? dpo ?? draft?.written['data.packing']) !== undefined;
}

/** Whether {@link isClassifierRun} may be true with a base that generates no text. */
export const mayHaveLabels = (job: Job): boolean =>
  trainsClassifier(job) || (!namesText(job) && !namedData(job).every((named) => /\.(txt|md)$/i.test(named)));

/**
 * Whether a new run trains a classifier: its data are a table or images, or text with a label. A base that generates no
 * text takes any table, also a damaged or missing one, whose reader then says what is wrong. The answer may become true
 * once the base and the data are downloaded.
 */
export async function isClassifierRun(job: Job, folder: string): Promise<boolean> {
  if (job.model.base === undefined) return false;
  if (trainsClassifier(job)) return true;
  const files = namesText(job) ? [] : orUndefined(() => trustedFiles(job, folder));
  if (files !== undefined && !TABLE_FILE.test(files[0] ?? '')) return false;
  const { input, isCausal } = baseKindOf(job.model.base, folder);
  if ((job.model.task ?? job.model.headOnly) !== undefined || (input !== undefined && isCausal === false)) return true;
  const columns = (await columnsOfFile(files?.[0] ?? '')) ?? [];
  const others = columns.filter((name) => name.toLowerCase() !== 'text');
  return isClassification(fieldsNamed(columns)) && layoutOfColumns(others) === undefined;
}

/**
 * The job with a table in place of `data.paths`, and with the names of its columns.
 * @throws HelioError HELIO-1001 if the data do not fit the base, HELIO-1003 if the columns cannot be found
 */
export async function withLabeledData(job: Job, folder: string, input: Classifier['input']): Promise<Job> {
  const { data } = job;
  const misplaced =
    input === 'images' ? 'text' in data && 'text' : ('images' in data && 'images') || ('image' in data && 'image');
  if (misplaced !== false)
    throw new SettingError(
      [`data.${misplaced}`],
      `data.${misplaced} is set, but the base model ${job.model.base} reads ${input}.`,
      `Name a model for ${input === 'text' ? 'images, such as microsoft/resnet-50' : 'text, such as answerdotai/ModernBERT-base'}.`,
    );
  if (!('paths' in data || 'table' in data)) return job;
  const files = trustedFiles(job, folder);
  const named = 'table' in data ? data : undefined;
  const [part] = await openUnknownTable(files, named?.target ?? []);
  refuseOtherTasks(part!, named?.target ?? usualTargetOf(part!));
  const target = named?.target ?? [targetColumnOf(part!, input)];
  const inputs =
    input === 'text'
      ? { text: named?.text ?? inputColumnsOf(part!, input, target) }
      : { image: named?.image ?? inputColumnsOf(part!, input, target)[0]! };
  const both = [inputs.text ?? inputs.image].flat().find((name) => columnFinder(target)(name) !== -1);
  if (both !== undefined) {
    const key = input === 'text' ? 'data.text' : 'data.image';
    throw new SettingError(
      [key],
      `The column ${both} is both the input and the label, so the model would read its answer.`,
      `Name different columns in ${key} and data.target.`,
    );
  }
  if (!('paths' in data)) return { ...job, data: { ...data, ...inputs } };
  // A table's entries are neither folders nor patterns.
  const listed = (entries: readonly string[], found: readonly string[]): string[] =>
    entries.every((entry, i) => isRemoteData(entry) || path.resolve(folder, entry) === found[i])
      ? [...entries]
      : [...found];
  const validation = data.validation && { validation: listed(data.validation, validationFiles(job, folder)) };
  const kept = { heldOut: data.heldOut, private: data.private, ...(data.classes && { classes: data.classes }) };
  return { ...job, data: { table: listed(data.paths, files), target, ...inputs, ...validation, ...kept } };
}
