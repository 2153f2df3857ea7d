/** Writes the text of a commented run file for a data set, with settings that suit its size. */
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { encodeTargets } from '../../../data/tables/encode-rows.ts';
import { inferLayout } from '../../../data/tables/infer-layout.ts';
import { listed, openTable } from '../../../data/tables/table-parts.ts';
import { filesOf, GLOB, isTableFile } from '../../../data/text/corpus-files.ts';
import { DEFAULT_STEPS } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { bytes, count } from '../../../util/format.ts';
import { PACKAGE_FOLDER } from '../../../util/package.ts';
import { TABLE_INNER } from '../defaults/table-defaults.ts';
import { MIN_TUNED_ROWS } from '../defaults/table-size-defaults.ts';
import type { DataSet } from './find-data.ts';
import { type LabeledColumns, labeledColumnsOf } from './labeled-set.ts';

export interface RunFileDraft {
  readonly text: string;
  /** Guesses and conditions that the user should check. */
  readonly notes: readonly string[];
  /** What the run's pretrained classifier reads, if it has one. */
  readonly classifier?: LabeledColumns['input'] | undefined;
}

interface Section extends Omit<RunFileDraft, 'text'> {
  readonly lines: readonly string[];
}

export const CHAT_MODEL = 'HuggingFaceTB/SmolLM2-135M-Instruct';
const CLASSIFIER_BASES = { text: 'answerdotai/ModernBERT-base', images: 'microsoft/resnet-50' } as const;
/** With more text files than this, the run file lists globs instead, provided that they match no other file. */
const MAX_LISTED_FILES = 12;
/** The limit of `data.paths` and `data.table`. */
const MAX_PATHS = 10_000;
const SHORT_TEXT_BYTES = 100_000;
const TARGET_NAMES = /^(target|label|class|outcome|y)$/i;

/** A YAML string on one line. Names of files and columns may hold any character. */
export const quoted = (text: string): string =>
  JSON.stringify(text).replace(/[\p{Cc}\u2028\u2029\ufeff]/gu, (character) => {
    return `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
  });

/** Whether the data are answers to learn, for which the run file names an instruction-tuned base model. */
export const needsBase = ({ kind, hasPrompts }: DataSet): boolean => kind === 'conversations' || hasPrompts === true;

const clamp = (value: number, min: number, max: number): number => Math.max(min, Math.min(max, Math.round(value)));

/**
 * @param file the run file's absolute path; paths in it are relative to its folder
 * @param target the column of a table to predict; guessed when undefined
 * @param base the model to fine-tune: a name on the Hub, or an absolute path
 * @throws HelioError HELIO-1003 when a table cannot be read
 */
export async function draftRunFile(
  set: DataSet,
  file: string,
  name: string,
  target?: string,
  base?: string,
): Promise<RunFileDraft> {
  const folder = path.dirname(file);
  const named = base !== undefined && path.isAbsolute(base) ? relativePath(folder, base) : base;
  const { lines, ...rest } = await sectionOf(set, folder, target, named);
  const header = [
    `# yaml-language-server: $schema=${pathToFileURL(path.join(PACKAGE_FOLDER, 'schema/run.schema.json'))}`,
    '# Written by `heliotrope init`. Keys that are left out have defaults; the schema above describes them all.',
    '',
    '# The result is saved in a folder of this name under runs/.',
    `name: ${quoted(name)}`,
    '',
    `# ${set.shape === undefined ? count(set.files.length, 'file') : count(set.shape[0]!, 'image')}, ${bytes(set.bytes)}. Paths are relative to this file.`,
  ];
  return { text: `${[...header, ...lines].join('\n')}\n`, ...rest };
}

async function sectionOf(set: DataSet, folder: string, target?: string, base?: string): Promise<Section> {
  const labeled = await labeledColumnsOf(set, target, base !== undefined);
  if (labeled !== undefined) return labeledSection(set, folder, labeled, base);
  if (set.kind === 'table') return tableSection(set, folder, target);
  if (set.kind === 'images')
    return base === undefined ? imageSection(set, folder) : classifierSection(imageLines(set, folder), 'images', base);
  return base === undefined && !needsBase(set) ? textSection(set, folder) : fineTuneSection(set, folder, base);
}

/** With a leading dot, so that no name is read as a URL. */
function relativePath(folder: string, file: string): string {
  const relative = path.relative(folder, file).split(path.sep).join('/');
  return path.isAbsolute(relative) || relative.startsWith('../') ? relative : `./${relative}`;
}

function pathList(key: string, paths: readonly string[]): readonly string[] {
  if (paths.length > MAX_PATHS)
    throw new HelioError(
      'HELIO-1003',
      `The data are ${paths.length} files that no pattern selects, and a run file lists at most ${MAX_PATHS}.`,
      'Move them into a folder of their own, or join them into fewer files.',
    );
  return [`  ${key}:`, ...paths.map((each) => `    - ${quoted(each)}`)];
}

/** A pattern per folder and extension, where it matches no other file; otherwise the files themselves. */
function textPaths(files: readonly string[], folder: string): readonly string[] {
  if (files.length <= MAX_LISTED_FILES) return files.map((file) => relativePath(folder, file));
  const extensionOf = (file: string): string => /\.\w+(\.(gz|zst))?$/i.exec(file)?.[0] ?? '';
  const groups = Map.groupBy(files, (file) => relativePath(folder, path.join(file, '..', `*${extensionOf(file)}`)));
  return [...groups].flatMap(([pattern, group]) => {
    const matches = new Set(GLOB.test(path.dirname(pattern)) ? [] : filesOf(pattern, folder, 'may be none'));
    const isExact = matches.size === group.length && group.every((file) => matches.has(file));
    return isExact ? [pattern] : group.map((file) => relativePath(folder, file));
  });
}

const corpusLines = ({ files, field, validation }: DataSet, folder: string): readonly string[] => [
  'data:',
  ...pathList('paths', textPaths(files, folder)),
  ...(field === undefined ? [] : [`  field: ${quoted(field)} # the field of each record that is read`]),
  ...(validation === undefined
    ? ['  # validationFraction: 0.1 # the share that is used for validation, not for training']
    : pathList('validation', textPaths(validation, folder))),
];

const fieldNotes = ({ field }: DataSet): readonly string[] =>
  field === undefined ? [] : [`Only the field ${quoted(field)} is read. To read another, change data.field.`];

const scheduleLines = (islands: number, steps: number): readonly string[] => [
  '',
  '# Each island is a process that trains on its own shard of the data.',
  `islands: ${islands}`,
  '# Steps per island. Other limits: epochs, minutes, tokens, loss, and patience for early stopping.',
  `stop: { steps: ${steps} }`,
];

function textSection(set: DataSet, folder: string): Section {
  // Pick a context length that the 10 % validation split can fill, even at 20 bytes per token.
  const context = [128, 64, 32, 16].find((tokens) => set.bytes / 10 / 20 > tokens) ?? 8;
  const islands = set.bytes > SHORT_TEXT_BYTES ? 2 : 1;
  // A short text overfits after a few epochs. This gives two, at 3 bytes per token and the default batch of 8.
  const steps = clamp((2 * set.bytes) / 3 / (8 * context * islands), 20, 400);
  return {
    lines: [
      ...corpusLines(set, folder),
      '',
      '# A small Llama, trained from scratch with a tokenizer of its own. Set layers, hiddenSize and heads to resize it.',
      '# To fine-tune a pretrained model instead, keep only name and data, and add: model: HuggingFaceTB/SmolLM2-135M',
      'model: { architecture: llama }',
      `sequenceLength: ${context} # tokens per training sequence`,
      ...scheduleLines(islands, steps),
    ],
    notes: [
      ...fieldNotes(set),
      ...(set.bytes > SHORT_TEXT_BYTES
        ? []
        : [
            'A model trained from scratch learns little from so short a text. The run file shows how to fine-tune one.',
          ]),
    ],
  };
}

function fineTuneSection(set: DataSet, folder: string, base?: string): Section {
  return {
    lines: [
      ...corpusLines(set, folder),
      '',
      `# The ${needsBase(set) ? 'instruction-tuned ' : ''}model to fine-tune: a name on the Hugging Face Hub, or a folder.`,
      'model:',
      `  base: ${base === undefined ? CHAT_MODEL : quoted(base)}`,
      '  lora: { rank: 8, alpha: 16 } # remove this line to train all weights',
      '',
      '# `train` chooses these settings from the records and this machine, and prints them. To set one, uncomment it.',
      '# stop: { epochs: 3 } # passes over the data; the result is the checkpoint with the lowest validation loss',
      '# sequenceLength: 2048 # maximum tokens per record; by default, it follows from the longest records',
      '# batchSize: 8 # records per step and island',
      '# islands: 1 # by default, one per device',
    ],
    notes: [
      ...fieldNotes(set),
      ...(set.files.some(isTableFile)
        ? ['The rows are read as training records. To predict a column instead, use --target.']
        : []),
      ...(base === undefined ? [`Training downloads ${CHAT_MODEL} (270 MB) from the Hugging Face Hub.`] : []),
    ],
  };
}

function classifierSection(data: readonly string[], input: LabeledColumns['input'], base?: string): Section {
  return {
    lines: [
      ...data,
      '',
      '# The pretrained model that gets a new head: a name on the Hugging Face Hub, or a folder.',
      `model: ${quoted(base ?? CLASSIFIER_BASES[input])}`,
      '',
      '# `train` chooses the task, the trained layers and these settings, and prints them. To set one, uncomment it.',
      '# stop: { epochs: 3 } # passes over the data',
      '# batchSize: 16 # examples per step and island',
      '# islands: 1 # by default, one per device',
    ],
    notes: [
      base === undefined
        ? `Training needs PyTorch, and downloads ${CLASSIFIER_BASES[input]} from the Hugging Face Hub. For another model, change \`model\`.`
        : 'Training needs PyTorch.',
    ],
    classifier: input,
  };
}

function labeledSection(set: DataSet, folder: string, labeled: LabeledColumns, base?: string): Section {
  const { input, columns, target } = labeled;
  const [key, names] = [input === 'text' ? 'text' : 'image', columns.map(quoted)];
  const paths = (files: readonly string[]): string[] => files.map((file) => relativePath(folder, file));
  const data = [
    'data:',
    ...pathList('table', paths(set.files)),
    `  ${key}: ${names.length === 1 ? names[0] : `[${names.join(', ')}]`} # what the model reads`,
    `  target: ${quoted(target)} # the column to predict`,
    ...(set.validation === undefined ? [] : pathList('validation', paths(set.validation))),
  ];
  const section = classifierSection(data, input, base);
  const choice = `The model reads ${names.join(' and ')}, and predicts ${quoted(target)}. For other columns, change data.${key} and data.target.`;
  return { ...section, notes: [choice, ...section.notes] };
}

/** Settings for a table or images, with about twenty epochs. */
function exampleLines(examples: number, inner = 'learningRate: 0.005'): readonly string[] {
  const islands = examples >= 1_000 ? 2 : 1;
  const batch = clamp(examples / 8, 2, 32);
  return [
    `batchSize: ${batch} # examples per step`,
    `inner: { optimizer: adamw, ${inner} }`,
    ...scheduleLines(islands, clamp((20 * examples) / (batch * islands), 100, 1_000)),
  ];
}

const heldOutLine = (examples: number): string =>
  `  validationFraction: ${examples < 5 ? 0.5 : examples < 1_000 ? 0.2 : 0.1} # the share that is used for validation, not for training`;

async function tableSection(set: DataSet, folder: string, named: string | undefined): Promise<Section> {
  const parts = await openTable(set.files, named === undefined ? [] : [named]);
  const { header } = parts[0]!;
  const target = named ?? header.find((column) => TARGET_NAMES.test(column)) ?? header.at(-1)!;
  const { layout, readings } = inferLayout(parts, { target: [target], task: 'auto', heldOut: 0 });
  const task = layout.targets[0]!.kind === 'number' ? 'regression' : 'classification';
  const rows = encodeTargets(parts, layout).rows.length;
  const ignored = readings.filter(({ role }) => role === 'ignored');
  const { rate, weightDecay, dropout } = TABLE_INNER;
  return {
    lines: [
      'data:',
      ...pathList(
        'table',
        set.files.map((file) => relativePath(folder, file)),
      ),
      `  target: ${quoted(target)} # the column to predict`,
      '  # Column types are inferred; `train --dry-run` shows them. To change some:',
      '  # columns: { zip: category, notes: ignore }',
      heldOutLine(rows),
      '',
      '# A multilayer perceptron. The task is classification for categories, and regression for quantities.',
      `model: { architecture: mlp, hidden: [128], task: ${task} }`,
      ...(rows < 2 * MIN_TUNED_ROWS
        ? exampleLines(rows, `learningRate: ${rate}, weightDecay: ${weightDecay}, dropout: ${dropout}`)
        : [
            '# The batch size, learning rate, weight decay and dropout follow from the table.',
            ...scheduleLines(2, DEFAULT_STEPS),
          ]),
    ],
    notes: [
      `The model predicts the column ${quoted(target)} (${task}).${
        named === undefined ? ' That is a guess: for another column, change data.target and model.task.' : ''
      }`,
      ...(ignored.length === 0
        ? []
        : [
            `Not used as features: ${listed(ignored.map(({ name, description }) => `${quoted(name)} (${description})`))}.`,
          ]),
    ],
  };
}

const imageLines = ({ files }: DataSet, folder: string): readonly string[] => [
  'data:',
  `  images: ${quoted(relativePath(folder, files[0]!))}`,
  ...(files[1] === undefined ? [] : [`  labels: ${quoted(relativePath(folder, files[1]))}`]),
];

function imageSection(set: DataSet, folder: string): Section {
  const { files, shape = [] } = set;
  const examples = shape[0]!;
  // Each CNN stage halves the image's height and width. The images of a folder are resized to fit.
  const sides = shape.slice(1).slice(-2);
  const stages = [16, 32].filter((_, stage) => sides.every((side) => side % 2 ** (stage + 1) === 0));
  return {
    lines: [
      ...imageLines(set, folder),
      ...(files[1] === undefined
        ? ['  # Each subfolder is a class. To choose the size that images are resized to: size: 64']
        : []),
      heldOutLine(examples),
      '',
      ...(stages.length === 0
        ? [
            '# A multilayer perceptron, because a convolutional network needs even sides.',
            'model: { architecture: mlp }',
          ]
        : [
            '# A convolutional network. Each stage has this many channels and halves the image.',
            `model: { architecture: cnn, stages: [${stages.join(', ')}] }`,
          ]),
      ...exampleLines(examples),
    ],
    notes: [
      `The model starts from random weights. For photos, a pretrained one is usually more accurate: add --model ${CLASSIFIER_BASES.images}.`,
    ],
  };
}
