import { readFileSync, statSync } from 'node:fs';
import path from 'node:path';
import { targetsOfDocuments } from '../../../data/batches.ts';
import { END_OF_TEXT, trainBpe } from '../../../data/bpe-training.ts';
import { withStopTokens } from '../../../data/chat/stop-tokens.ts';
import {
  checkExamples,
  type ExampleSet,
  measureScaling,
  measureTargets,
  type Scaling,
  splitExamples,
} from '../../../data/examples.ts';
import type { ImageFormat } from '../../../data/images/image-folder.ts';
import { readTableExamples } from '../../../data/tables/index.ts';
import type { ColumnReading } from '../../../data/tables/infer-layout.ts';
import type { TableLayout } from '../../../data/tables/layout.ts';
import {
  type Corpus,
  type Document,
  openFiles,
  openWhole,
  type Passages,
  type ReadOptions,
  readingNotices,
  TEXT_READER_VERSION,
} from '../../../data/text/corpus.ts';
import { filesOf } from '../../../data/text/corpus-files.ts';
import type { TextFile } from '../../../data/text/text-file.ts';
import { type TokenizedText, tokenize } from '../../../data/text/tokenized-text.ts';
import { unpackFiles } from '../../../data/text/unpack.ts';
import { targetsIn } from '../../../data/token-stream.ts';
import type { FilesBeside } from '../../../data/tokenizer/special-tokens.ts';
import { loadTokenizer, type Tokenizer, withEndOfText } from '../../../data/tokenizer.ts';
import { filesBeside } from '../../../ml/models/tokenizer-files.ts';
import { heldOutShare, holdsOutOwn } from '../../../protocol/job.ts';
import type { Job } from '../../../protocol/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import type { DataSizes } from '../../core/layout.ts';
import { stateFolder } from '../storage/state-folder.ts';
import { fetchNamed, trustedFiles } from './data-files.ts';
import { cachedShareOf } from './hub-dataset-files.ts';
import { type ImagePreparation, readImages } from './image-data.ts';

/**
 * How a run's data become numbers: decided once by the coordinator, sent to every island, and kept with the model.
 */
export type Preparation =
  | {
      readonly kind: 'text';
      readonly tokenizerJson: string;
      /** Files of the tokenizer beside that one, as they are. */
      readonly beside?: FilesBeside;
      readonly endOfText?: string;
      /** The version of the text reader that the run began with; 1 where it is left out. */
      readonly reader?: number;
    }
  | {
      readonly kind: 'table';
      readonly layout: TableLayout;
      readonly scaling: Scaling;
      readonly shape: readonly number[];
      readonly outputs: number;
      /** Of a regression: what targets are trained as. Saved models predict in the targets' own units. */
      readonly targetScaling?: Scaling;
    }
  | ImagePreparation;

/** Targets of the loss in all training data, and on average in one step of one island. */
export interface Targets {
  readonly perEpoch: number;
  readonly perStep: number;
}

/** What the coordinator knows of its data before the first island comes. */
export interface DataSummary {
  readonly preparation: Preparation;
  readonly sizes: DataSizes;
  /** Tokens or examples to train on, of text estimated from a part of it, and how many are held out at least. */
  readonly training: number;
  readonly heldOut: number;
  /** What the loss counts of them: prompts and padding are no targets. */
  readonly targets: Targets;
  /** Of text: the first words of what is held out. */
  readonly opening?: string;
  /** Whether that is a question in a conversation. */
  readonly isChat?: boolean;
  /** What the user may not expect of these data. */
  readonly notices: readonly string[];
  /** Of a new run's table: how each column was read. */
  readonly readings?: readonly ColumnReading[] | undefined;
}

/** Tokens of a tokenizer that is trained here, where the run file does not say and the text is long enough. */
export const DEFAULT_VOCABULARY = 1024;
/** Text from which a tokenizer is trained, at most: evenly spread over the whole. */
const TOKENIZER_BYTES = 64 * 2 ** 20;
/** Text that is tokenized to estimate how much there is. */
const SAMPLE_BYTES = 2 ** 20;

/**
 * Opens the data of a job, and makes the tokenizer or measures the table.
 *
 * @param given the preparation of a run that is resumed, or the tokenizer of a base model
 * @param isNew whether the run begins now; otherwise it keeps reading text as `given` says
 * @throws HelioError HELIO-1001 when architecture and data do not belong together, HELIO-1003, HELIO-1004
 */
export async function prepareData(
  job: Job,
  folder: string,
  given?: Preparation,
  isNew = given === undefined,
): Promise<DataSummary> {
  const { data } = job;
  const language = job.model.architecture !== 'mlp' && job.model.architecture !== 'cnn';
  if (language !== 'paths' in data) {
    throw new HelioError(
      'HELIO-1001',
      `model.architecture ${job.model.architecture} does not fit data that are ${'paths' in data ? 'text' : 'table' in data ? 'a table' : 'images'}.`,
      language
        ? 'Write `model: { architecture: mlp }` for tables, mlp or cnn for images.'
        : 'Write `model: { architecture: llama }` for text, or gpt2.',
    );
  }
  await fetchNamed(job, (sentence) => process.stderr.write(`${sentence}\n`));
  if ('paths' in data) return prepareText(job, folder, given, isNew);
  if (job.model.architecture === 'cnn' && 'table' in data)
    throw new HelioError('HELIO-1001', 'model.architecture cnn does not fit a table.', 'Choose mlp.');
  return prepareExamples(job, folder, given);
}

async function prepareExamples(job: Job, folder: string, given: Preparation | undefined): Promise<DataSummary> {
  const {
    set,
    layout,
    channels,
    format,
    notices = [],
    readings,
  } = await readExamples(job, trustedFiles(job, folder), given);
  const { training, validation } = splitExamples(set.count, heldOutShare(job));
  checkExamples(training, 'The training part');
  // With private data each site holds out its own examples, and the host's file may only describe the columns.
  if (!holdsOutOwn(job)) checkExamples(validation, 'The held-out part');
  const known = given !== undefined && given.kind !== 'text' ? given : undefined;
  // A pixel alone may be black but for a few images, which would dazzle a perceptron: pixels are scaled together.
  const groups = channels ?? set.shape.reduce((product, d) => product * d, 1);
  const scaling = known?.scaling ?? measureScaling(set, training, groups);
  const outputs = known?.outputs ?? set.outputs;
  const common = { scaling, shape: set.shape, outputs };
  const preparation: Preparation =
    layout === undefined
      ? { kind: 'images', ...common, ...(format === undefined ? {} : { format }) }
      : { kind: 'table', layout, ...common, ...targetScalingOf(set, training, known) };
  return {
    preparation,
    sizes: { kind: 'examples', shape: set.shape, outputs },
    training: training.length,
    heldOut: validation.length,
    targets: { perEpoch: training.length, perStep: job.batch },
    readings,
    notices: [
      ...notices,
      ...(job.model.task === undefined ? numbersAsClasses(layout) : []),
      ...(job.data.private ? toldToSites(layout, set.count) : []),
    ],
  };
}

/** How a private table is read is told to all: the names in its columns, and how its numbers spread. Of whom it holds, nobody should learn that. */
function toldToSites(layout: TableLayout | undefined, rows: number): readonly string[] {
  if (layout === undefined) return [];
  const named = [...layout.features, ...layout.targets].flatMap((column) =>
    column.kind === 'category' ? [column] : [],
  );
  const single = named.find(({ values }) => values.length > FEW_CLASSES && 2 * values.length > rows);
  return [
    `every site is told the names in ${named.map(({ name }) => name).join(', ')}, and mean and deviation of each number in this table: let its rows be invented ones`,
    ...(single === undefined
      ? []
      : [
          `${single.name} has ${single.values.length} different names in ${rows} rows, AND EVERY SITE IS TOLD THEM: take the column out if they name people`,
        ]),
  ];
}

/** More than the ten digits: a number of things, or of years, is rarely meant as a class. */
const FEW_CLASSES = 10;

function numbersAsClasses(layout: TableLayout | undefined): readonly string[] {
  const [target] = layout?.targets ?? [];
  if (target?.kind !== 'category' || target.values.length <= FEW_CLASSES) return [];
  if (!target.values.every((value) => Number.isFinite(Number(value)))) return [];
  return [
    `${target.name} has ${target.values.length} different numbers, which are taken as classes: to predict a number, set model.task: regression.`,
  ];
}

/** Of a regression. A run that was begun without it goes on without it. */
function targetScalingOf(
  set: ExampleSet,
  training: Uint32Array,
  known: Preparation | undefined,
): { readonly targetScaling?: Scaling } {
  if (set.targets instanceof BigInt64Array) return {};
  if (known === undefined) return { targetScaling: measureTargets(set, training) };
  return known.kind === 'table' && known.targetScaling !== undefined ? { targetScaling: known.targetScaling } : {};
}

async function prepareText(
  job: Job,
  folder: string,
  given: Preparation | undefined,
  isNew: boolean,
): Promise<DataSummary> {
  const files = trustedFiles(job, folder);
  const existing = given?.kind === 'text' ? given : namedTokenizer(job, folder);
  const loaded = existing && tokenizerOf(existing);
  const reader = isNew ? TEXT_READER_VERSION : existing?.reader;
  const options = readOptionsOf(reader, loaded);
  const corpus = await corpusOf(job, files, options);
  const notices = isNew ? textNotices(job, corpus, options) : [];
  const made = existing ?? trainTokenizer(job, corpus.training);
  const tokenizer = loaded ?? tokenizerOf(made);
  // The run's folder gets the same files, so that a resumed run has the same preparation.
  const beside = isNew && made.beside !== undefined ? { beside: withStopTokens(made.beside, tokenizer) } : {};
  const { reader: _, ...preparation } = { ...made, ...beside };
  const { tokens: cachedTokens, sample } = estimateTokens(tokenizer, corpus.training);
  const training = Math.round(cachedTokens / cachedShareOf(job));
  const { tokens: heldOut } = estimateTokens(tokenizer, corpus.validation);
  checkText(training, job, 'The training text');
  checkText(heldOut, job, 'The held-out text');
  const summary = isPacked(job) ? packedTargets(sample, training, job) : targetsByDocument(sample, training, job);
  return {
    preparation: { ...preparation, endOfText: tokenizer.endOfText, ...(reader === undefined ? {} : { reader }) },
    sizes: { kind: 'text', vocabularySize: tokenizer.vocabularySize },
    training,
    heldOut,
    ...openingOf(corpus.validation),
    targets: summary.targets,
    notices: [...notices, ...summary.notices],
  };
}

type TargetSummary = Pick<DataSummary, 'targets' | 'notices'>;

/** @param sample of the text @param training tokens of the whole text */
function packedTargets({ tokens }: TokenizedText, training: number, job: Job): TargetSummary {
  const share = targetsIn(tokens) / tokens.length;
  return { targets: { perEpoch: Math.round(training * share), perStep: job.batch * job.context * share }, notices: [] };
}

function targetsByDocument({ tokens, documents }: TokenizedText, training: number, job: Job): TargetSummary {
  const [counts, whole] = [job.context, Number.POSITIVE_INFINITY].map((context) =>
    targetsOfDocuments(tokens, documents, context),
  ) as [readonly number[], readonly number[]];
  const sum = sumOf(counts);
  return {
    targets: {
      perEpoch: Math.round((training * sum) / tokens.length),
      perStep: (job.batch * sum) / counts.length,
    },
    notices: lossesOf(counts, sumOf(whole), job),
  };
}

/**
 * What is lost where documents are cut to the context.
 *
 * @param counts targets that are left of each document @param all targets that there were
 * @throws HelioError HELIO-1003 when nothing is left to learn
 */
function lossesOf(counts: readonly number[], all: number, { context }: Job): readonly string[] {
  const empty = counts.filter((count) => count === 0).length;
  const what = `prompts that fill the context of ${context} tokens, so that nothing is learned from them`;
  if (empty === counts.length)
    throw new HelioError('HELIO-1003', `All documents have ${what}.`, 'Raise context, or shorten the prompts.');
  const lost = 1 - sumOf(counts) / all;
  return [
    ...(empty === 0
      ? []
      : [`${percentOf(empty / counts.length)} of the documents have ${what}. A larger context would help.`]),
    ...(lost < WORTH_TELLING
      ? []
      : [
          `${percentOf(lost)} of the text is never read: data.packing false cuts each document to the context of ${context} tokens. With data.packing true all of it is, or with a larger context.`,
        ]),
  ];
}
const WORTH_TELLING = 0.1;

const sumOf = (counts: readonly number[]): number => counts.reduce((sum, count) => sum + count, 0);
const percentOf = (share: number): string => `${Math.max(1, Math.floor(100 * share))} %`;

/** A model that has never seen how they go on may try. */
function openingOf(heldOut: Passages): Pick<DataSummary, 'opening' | 'isChat'> {
  for (const { text, prompt, conversation } of heldOut.documents()) {
    const question = conversation?.messages.find(({ role }) => role === 'user')?.content;
    if (typeof question === 'string' && question !== '')
      return { opening: question.slice(0, QUESTION_CHARACTERS), isChat: true };
    const words = (prompt ?? text).trim().split(/\s+/u).slice(0, OPENING_WORDS).join(' ');
    // As a text whose language has no spaces would be long, and half of a character none.
    const opening = [...words].slice(0, OPENING_CHARACTERS).join('');
    if (opening !== '') return { opening };
  }
  return {};
}
const OPENING_WORDS = 4;
const OPENING_CHARACTERS = 60;
const QUESTION_CHARACTERS = 1_000;

/** Exact for a short text; of a long one the beginning counts for the whole. */
function estimateTokens(
  tokenizer: Tokenizer,
  passages: Passages,
): { readonly tokens: number; readonly sample: TokenizedText } {
  const beginning: Document[] = [];
  let bytes = 0;
  for (const document of passages.documents()) {
    beginning.push(document);
    bytes += Buffer.byteLength(document.text) + Buffer.byteLength(document.prompt ?? '');
    if (bytes > SAMPLE_BYTES) break;
  }
  const sample = tokenize(tokenizer, beginning);
  const { length } = sample.tokens;
  return { tokens: bytes > SAMPLE_BYTES ? Math.round((length * passages.bytes) / bytes) : length, sample };
}

function trainTokenizer({ tokenizer }: Job, training: Passages): TextPreparation {
  const vocabularySize = 'path' in tokenizer ? undefined : tokenizer.vocabularySize;
  const trained = trainBpe(
    spread(training),
    vocabularySize ?? DEFAULT_VOCABULARY,
    vocabularySize === undefined ? 'fewer' : 'refuse',
  );
  return { kind: 'text', tokenizerJson: `${JSON.stringify(trained)}\n` };
}

function namedTokenizer(job: Job, folder: string): TextPreparation | undefined {
  if (!('path' in job.tokenizer)) return undefined;
  const named = path.resolve(folder, job.tokenizer.path);
  const isFolder = statSync(named, { throwIfNoEntry: false })?.isDirectory() === true;
  const file = isFolder ? path.join(named, 'tokenizer.json') : named;
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch (error) {
    throw new HelioError(
      'HELIO-1004',
      `The tokenizer ${file} cannot be read (${(error as NodeJS.ErrnoException).code}).`,
      'Correct tokenizer.path; it is relative to the run file.',
      { cause: error },
    );
  }
  const { 'generation_config.json': _, ...beside } = filesBeside(file);
  return { kind: 'text', tokenizerJson: withEndOfText(text, job.tokenizer.path, beside), beside };
}

/** Texts of about {@link TOKENIZER_BYTES}, evenly spread. */
function* spread(passages: Passages): Generator<string> {
  const share = Math.min(1, TOKENIZER_BYTES / passages.bytes);
  let due = 0;
  for (const { text, prompt = '' } of passages.documents()) {
    due += share;
    if (due < 1) continue;
    due -= 1;
    yield prompt + text;
  }
}

type TextPreparation = Preparation & { readonly kind: 'text' };

export const tokenizerOf = ({ tokenizerJson, beside, endOfText }: TextPreparation): Tokenizer =>
  loadTokenizer(tokenizerJson, "the run's tokenizer", {
    ...(beside === undefined ? {} : { beside }),
    ...(endOfText === undefined ? {} : { endOfText }),
  });

/**
 * How a run reads text.
 *
 * @param reader of the run's preparation
 * @param tokenizer undefined while it is still to be trained
 * @throws HelioError HELIO-4006 for a reader of a newer Heliotrope
 */
export function readOptionsOf(reader: number | undefined, tokenizer: Tokenizer | undefined): ReadOptions {
  const version = reader ?? 1;
  if (version > TEXT_READER_VERSION)
    throw new HelioError(
      'HELIO-4006',
      `The run reads its text with reader ${version}, and this Heliotrope has ${TEXT_READER_VERSION}.`,
      'Install the version that the host has.',
    );
  if (tokenizer === undefined) return { version, addedTokens: { end: END_OF_TEXT } };
  const begin = tokenizer.before.length === 1 ? tokenizer.tokenOf(tokenizer.before[0]!) : undefined;
  return {
    version,
    hasChatTemplate: tokenizer.chatTemplate !== undefined,
    addedTokens: { begin, end: tokenizer.endOfText },
  };
}

/** What the reader dropped, converted or guessed in these files. */
export const textNotices = (
  { data }: Job,
  { files }: Pick<Passages, 'files'>,
  options: ReadOptions,
): readonly string[] => (options.version === 1 ? [] : readingNotices(files, fieldOf(data), options));

/** Held-out text of a job, or all of other files. */
export const heldOutOf = async (
  job: Job,
  folder: string,
  other: readonly string[] | undefined,
  options: ReadOptions = {},
): Promise<Passages> =>
  other === undefined
    ? (await corpusOf(job, trustedFiles(job, folder), options)).validation
    : wholeOf(
        job,
        other.flatMap((named) => filesOf(named, process.cwd())),
        options,
      );

export const corpusOf = async (job: Job, files: readonly string[], options: ReadOptions = {}): Promise<Corpus> =>
  openFiles(await unpacked(job.data, files, options), heldOutShare(job), fieldOf(job.data), cached(options));

/** All of an owner's text, which has the fields that the run's has. */
export const wholeOf = async ({ data }: Job, files: readonly string[], options: ReadOptions = {}): Promise<Passages> =>
  openWhole(await unpacked(data, files, options), fieldOf(data), cached(options));

const cached = (options: ReadOptions) => ({ folder: path.join(stateFolder(process.env), 'unpacked'), ...options });

const unpacked = (data: Job['data'], files: readonly string[], options: ReadOptions): Promise<readonly TextFile[]> =>
  unpackFiles(files, { ...cached(options), field: fieldOf(data) });

const fieldOf = (data: Job['data']): string | undefined => ('paths' in data ? data.field : undefined);

/** @param files of images: folders, or the IDX files of the images and of their labels */
export async function readExamples(
  job: Job,
  files: readonly string[],
  given: Preparation | undefined,
): Promise<{
  readonly set: ExampleSet;
  readonly layout: TableLayout | undefined;
  readonly channels?: number;
  readonly format?: ImageFormat | undefined;
  readonly notices?: readonly string[];
  readonly readings?: readonly ColumnReading[];
}> {
  const { data, model } = job;
  if ('images' in data)
    return { ...(await readImages(job, files, given?.kind === 'images' ? given : undefined)), layout: undefined };
  if (!('table' in data)) throw new TypeError('text is no set of examples');
  return readTableExamples(files, { ...data, task: model.task }, given?.kind === 'table' ? given.layout : undefined);
}

/** Whether a job's documents are laid end to end. */
export const isPacked = ({ data }: Job): boolean => 'packing' in data && data.packing;

/** Tokens that a batch can be drawn from: packed, a window of the context and the token after it; otherwise a document of one and its end. */
export const tokensNeeded = (job: Job): number => (isPacked(job) ? job.context + 1 : 2);

/** @throws HelioError HELIO-1003 when a text does not fill a row of a batch */
export function checkText(tokens: number, job: Job, what: string): void {
  if (tokens >= tokensNeeded(job)) return;
  throw new HelioError(
    'HELIO-1003',
    `${what} has ${tokens} tokens, and ${isPacked(job) ? `one context needs ${tokensNeeded(job)}` : 'a document needs 2'}.`,
    isPacked(job) ? 'Give more text, a smaller context, or packing: false.' : 'Give more text.',
  );
}
