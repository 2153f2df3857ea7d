/** The options of `train`, `serve`, `runs submit` and `runs quote` that set keys of a run file. */
import { existsSync, readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { type Command, Option } from 'commander';
import { isMapping } from '../../coordinator/config/defaults/table-defaults.ts';
import { CHAT_MODEL } from '../../coordinator/config/draft/run-file-text.ts';
import { runNameOf } from '../../coordinator/config/draft/run-name.ts';
import { storedKeyPath } from '../../coordinator/config/key-names.ts';
import { type Override, parseValue, readDocument, withOverrides } from '../../coordinator/config/overrides.ts';
import { DATA_FILE, defaultNameOf } from '../../coordinator/config/run-file.ts';
import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { hubModelOf } from '../../data/hub/names.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { shellWord } from '../../util/platform/shell.ts';
import { withoutSecrets } from '../../util/secret-text.ts';
import { collect } from './arguments.ts';
import { ASSIGNMENT, withForeignFlags } from './guessed-flags.ts';
import { LONG_FORMS, readSettings, settingsOption } from './settings-file.ts';
import { hintAtUnknown } from './unknown-command.ts';

export interface RunFlags {
  readonly model?: string;
  readonly data?: readonly string[];
  readonly lr?: string;
  readonly epochs?: string;
  readonly steps?: string;
  readonly batchSize?: string;
  readonly set?: readonly string[];
  readonly shareModel?: boolean;
  /** The keys for the flags of transformers and TRL. */
  readonly translated?: readonly Override[];
  readonly settings?: string | undefined;
  /** Sets the key `name`. It is `train --name`; the `--name` of `runs submit` is not part of the run file. */
  readonly runName?: string | undefined;
}

/** A run file after the flags were applied. */
export interface FlaggedRun {
  /** Gives the run its default name, and its paths their base. It does not exist if the flags are the whole run. */
  readonly file: string;
  /** The keys to use in place of the file's. Undefined if no flag is given. */
  readonly document?: object;
}

const SET_HINT =
  'Set any key of a run file with --set KEY=VALUE, such as --set model.lora.rank=16 or --set "model.lora.targets=[q_proj, v_proj]".';

/** Adds the arguments `[run.yaml] [key=value...]` and the options of {@link RunFlags}. */
export function withRunFlags(command: Command, config = new Option('--config <file>').hideHelp()): Command {
  return hintAtUnknown(withForeignFlags(command), 'unknownOption', () => SET_HINT)
    .argument('[run.yaml]')
    .argument('[key=value...]')
    .option('--model <name>', 'model to fine-tune: a Hugging Face Hub name, or a folder')
    .option('--data <path>', 'data file, folder, pattern or URL; may be repeated', collect)
    .option('--lr <rate>', 'peak learning rate (inner.learningRate)')
    .option('--epochs <n>', 'passes over the data (stop.epochs), in place of steps')
    .option('--steps <n>', 'steps of each island (stop.steps), in place of epochs')
    .option('--batch-size <n>', 'batch of one island in one step (batchSize)')
    .option('--set <key=value>', 'any key of a run file: model.lora.rank=16; null removes it; may be repeated', collect)
    .addOption(config)
    .addOption(settingsOption());
}

export const SHARE_OPTION = [
  '--share-model',
  'let the islands download the trained model (publish.toIslands)',
] as const;
export const NAME_OPTION = ['--name <name>', "name of the run; default: the run file's, or the data's"] as const;

/** Lets `--model` name a run, as `chat` does. A path or a Hub model of that name comes first. */
export function withRunAsModel<Flags extends RunFlags>(flags: Flags, runs: string): Flags {
  const { model } = flags;
  if (model === undefined || existsSync(model) || hubModelOf(model) !== undefined) return flags;
  return { ...flags, model: orUndefined(() => findRun(runs, model)) ?? model };
}

/**
 * Tells the run file from `key=value` arguments, which mean the same as `--set`, and from the further files into which
 * a shell has expanded `--data *.txt`.
 */
export function splitArguments<Flags extends RunFlags>(
  given: string | undefined,
  others: readonly string[],
  flags: Flags,
): readonly [file: string | undefined, flags: Flags] {
  const words = given === undefined ? others : [given, ...others];
  const extension = path.extname(flags.data?.at(-1) ?? '');
  const isData = (word: string): boolean =>
    !/^(\.ya?ml)?$/i.test(extension) &&
    path.extname(word) === extension &&
    existsSync(word) &&
    (extension.toLowerCase() !== '.json' || holdsRecords(word));
  const [files, rest] = [words.filter(isData), words.filter((word) => !isData(word))];
  const [first] = rest;
  const isFile = first !== undefined && (existsSync(first) || !ASSIGNMENT.test(first));
  const assignments = isFile ? rest.slice(1) : rest;
  const stray = assignments.find((word) => !ASSIGNMENT.test(word));
  if (stray !== undefined)
    throw new HelioError(
      'HELIO-1006',
      `There are too many arguments: ${withoutSecrets(stray)} is not of the form KEY=VALUE.`,
      'Give one run file. For several data files, repeat --data, or put a pattern in quotes.',
    );
  const set = [...(flags.set ?? []), ...assignments];
  return [
    isFile ? first : undefined,
    { ...flags, ...(set.length > 0 && { set }), ...(files.length > 0 && { data: [...flags.data!, ...files] }) },
  ];
}

export const hasRunFlags = ({
  model,
  data,
  lr,
  epochs,
  steps,
  batchSize,
  set,
  translated,
  settings,
  runName,
  shareModel,
}: RunFlags): boolean =>
  (model ?? data ?? lr ?? epochs ?? steps ?? batchSize ?? set ?? translated ?? settings ?? runName ?? shareModel) !==
  undefined;

/**
 * @param command the words after `heliotrope`, for suggestions
 * @throws HelioError HELIO-1001 or HELIO-1006 that names the flag
 */
export function applyRunFlags(file: string | undefined, flags: RunFlags, command: string): FlaggedRun {
  if (file !== undefined && isDataFile(file)) {
    if (!hasRunFlags(flags)) throw notARunFile(file, command);
    return applyRunFlags(undefined, { ...flags, data: [file, ...(flags.data ?? [])] }, command);
  }
  if (file !== undefined && !hasRunFlags(flags)) return { file };
  const settings = flags.settings === undefined ? undefined : readSettings(flags.settings);
  const written = file === undefined ? {} : readDocument(file);
  const assignments = withLoraSwitch(
    [...(settings?.assignments ?? []), ...(flags.translated ?? []), ...(flags.set ?? []).map(assignmentOf)],
    written,
  );
  const model = flags.model ?? settings?.model;
  const data = settings?.data === undefined ? flags.data : [...(flags.data ?? []), ...settings.data];
  // The islands of a hosted run may bring all of its data.
  const needsData = command !== 'serve' || (settings === undefined && assignments.length === 0);
  if (needsData && (file ?? data) === undefined && !assignments.some(({ key }) => /^data\b/.test(key)))
    throw missingData(command, shellWord(model ?? CHAT_MODEL));
  const all = { ...flags, ...(model !== undefined && { model }), ...(data !== undefined && { data }) };
  const named = overridesOf(all, written, assignments);
  for (const override of named) refuseReplaced(override, assignments);
  const document = withOverrides(file, written, [...named, ...assignments]);
  return { file: file ?? `${runNameOf(data?.[0] ?? '')}.yaml`, document };
}

/** `model.lora=true` turns the adapter on and keeps its other keys. `model.lora=false` removes it. */
function withLoraSwitch(assignments: readonly Override[], { model }: Readonly<Record<string, unknown>>): Override[] {
  const isSwitch = ({ key, value }: Override, to: boolean): boolean => key === 'model.lora' && value === to;
  const on =
    isMapping(model) && model.lora !== undefined ? undefined : assignments.find((each) => isSwitch(each, true));
  const others = assignments.filter((each) => !isSwitch(each, true));
  return [
    ...(on === undefined ? [] : [{ ...on, value: {} }]),
    ...others.map((each) => (isSwitch(each, false) ? { ...each, value: null } : each)),
  ];
}

export const settingsOnResume = (command: string, run: string): HelioError =>
  new HelioError(
    'HELIO-1006',
    '--resume is given with settings, but a run that has begun keeps its own.',
    `Use \`heliotrope ${command} --resume ${run}\` alone, or remove --resume to start a new run. To train longer, raise stop.steps in the run's run.yaml.`,
  );

function missingData(command: string, model: string): HelioError {
  const serving =
    command === 'serve' ? ` To serve a model to OpenAI clients: \`heliotrope chat ${model} --serve\`.` : '';
  const example = `For example: \`heliotrope ${command} --model ${model} --data chats.jsonl\`.`;
  return new HelioError('HELIO-1006', `${command} needs a run file or --data.`, example + serving);
}

/** @throws HelioError HELIO-1006 if `--set` would replace the value of a named flag, or the section that holds it */
function refuseReplaced({ flag, key, value }: Override, assignments: readonly Override[]): void {
  if (value === null || isMapping(value)) return;
  const own = (LONG_FORMS[key] ?? [key]).map((each) => storedKeyPath(each));
  const other = assignments.find((each) =>
    own.some((parts) => storedKeyPath(each.key).every((part, i) => part === parts[i])),
  );
  if (other === undefined) return;
  throw new HelioError(
    'HELIO-1006',
    withoutSecrets(`${flag} and ${other.flag} set the same key.`),
    isMapping(other.value)
      ? `A section is replaced as a whole. Set its keys one by one: --set ${other.key}.KEY=VALUE.`
      : 'Remove one.',
  );
}

/** A larger file is not parsed as YAML to tell what it is. */
const MAX_RUN_FILE_BYTES = 2 ** 20;

/** A run file may be JSON too, but is never an array. */
const holdsRecords = (file: string): boolean =>
  statSync(file).size > MAX_RUN_FILE_BYTES || orUndefined(() => readFileSync(file, 'utf8').trimStart()[0]) === '[';

/** A run file may have any name, so one that is named like data is data unless it is a YAML mapping with `data`. */
const isDataFile = (file: string): boolean =>
  DATA_FILE.test(file) &&
  existsSync(file) &&
  (statSync(file).size > MAX_RUN_FILE_BYTES || orUndefined(() => readDocument(file).data) === undefined);

function notARunFile(file: string, command: string): HelioError {
  const word = shellWord(file);
  const fineTune = `To fine-tune a model on it: \`heliotrope ${command} --model ${CHAT_MODEL} --data ${word}\`.`;
  const predict = `To predict a column: \`heliotrope ${command} --data ${word} --set data.target=COLUMN\`.`;
  return new HelioError(
    'HELIO-1001',
    `${file} has the name of a data file, and is not a valid run file.`,
    `${/\.(jsonl|ndjson)/i.test(file) ? fineTune : predict} \`heliotrope init ${word}\` writes a run file for it.`,
  );
}

function assignmentOf(text: string): Override {
  const flag = `--set ${text}`;
  const [, key, value] = ASSIGNMENT.exec(text) ?? [];
  if (key === undefined || value === '')
    throw new HelioError('HELIO-1006', `${withoutSecrets(flag)} is not of the form KEY=VALUE.`, SET_HINT);
  return { flag, key, value: parseValue(value!, flag) };
}

/** The keys that the named flags set. They depend on how the run file writes `model` and `data`. */
function overridesOf(
  { model, data, lr, epochs, steps, batchSize, runName, shareModel }: RunFlags,
  written: Readonly<Record<string, unknown>>,
  assignments: readonly Override[],
): readonly Override[] {
  const overrides: Override[] = [];
  if (data !== undefined) {
    const section = isMapping(written.data) ? written.data : undefined;
    if (section?.sources !== undefined)
      throw new HelioError(
        'HELIO-1006',
        '--data is given, but the run file has a mixture (data.sources).',
        'Name the source whose files to replace, such as the first: --set data.sources.0.paths=PATH.',
      );
    const isTable =
      section?.table !== undefined || assignments.some(({ key }) => /^data\.(target|text|image)$/.test(key));
    const isWhole = section === undefined && data.length === 1;
    const key = isTable
      ? 'data.table'
      : isWhole
        ? 'data'
        : section?.images === undefined
          ? 'data.paths'
          : 'data.images';
    overrides.push({ flag: `--data ${data.join(' --data ')}`, key, value: data.length === 1 ? data[0] : data });
  }
  if (model !== undefined)
    overrides.push({ flag: `--model ${model}`, key: isMapping(written.model) ? 'model.base' : 'model', value: model });
  // A section without a base has not chosen to train all weights.
  if (model !== undefined && isMapping(written.model) && (written.model.base ?? written.model.lora) === undefined)
    overrides.push({ flag: `--model ${model}`, key: 'model.lora', value: {} });
  if (lr !== undefined)
    overrides.push({ flag: `--lr ${lr}`, key: 'inner.learningRate', value: parseValue(lr, '--lr') });
  if (epochs !== undefined) {
    const flag = `--epochs ${epochs}`;
    for (const key of ['stop.steps', 'stop.totalSteps']) overrides.push({ flag, key, value: null });
    overrides.push({ flag, key: 'stop.epochs', value: parseValue(epochs, '--epochs') });
  }
  if (steps !== undefined) {
    const flag = `--steps ${steps}`;
    // With both flags, the run ends at the first limit that it reaches.
    for (const key of epochs === undefined ? ['stop.epochs', 'stop.totalSteps'] : [])
      overrides.push({ flag, key, value: null });
    overrides.push({ flag, key: 'stop.steps', value: parseValue(steps, '--steps') });
  }
  if (batchSize !== undefined)
    overrides.push({
      flag: `--batch-size ${batchSize}`,
      key: 'batchSize',
      value: parseValue(batchSize, '--batch-size'),
    });
  if (shareModel === true) overrides.push({ flag: '--share-model', key: 'publish.toIslands', value: true });
  if (runName !== undefined) overrides.push({ flag: `--name ${runName}`, key: 'name', value: runName });
  return overrides;
}

/** The path of a run file that has the flags applied. A file that is made for this lasts until the process exits. */
export async function flaggedRunFile(given: string | undefined, flags: RunFlags, command: string): Promise<string> {
  const { file, document } = applyRunFlags(given, flags, command);
  if (document === undefined) return file;
  const { temporaryRunFile } = await import('../../api/run-config.ts');
  return temporaryRunFile({ name: defaultNameOf(file), ...document }, undefined, path.dirname(path.resolve(file)));
}
