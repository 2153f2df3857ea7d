import { existsSync, lstatSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { Option } from 'commander';
import { type DataSet, type FoundData, findData } from '../../coordinator/config/draft/find-data.ts';
import { draftRunFile, quoted } from '../../coordinator/config/draft/run-file-text.ts';
import { runNameOf } from '../../coordinator/config/draft/run-name.ts';
import { resolveRunFile } from '../../coordinator/config/run-file.ts';
import { prepareRun } from '../../coordinator/run/prepare/prepare-run.ts';
import { hubModelOf, hubNameOf } from '../../data/hub/model.ts';
import { openJobCorpus } from '../../data/loading/job-data.ts';
import { readOptionsOf } from '../../data/loading/preparation.ts';
import { TEXT_READER_VERSION } from '../../data/text/corpus.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import { bytes, count } from '../../util/format.ts';
import { shellWord } from '../../util/package.ts';
import { DATA_KINDS, type DataKind } from '../common/choices.ts';
import { type CommandContext, print, printJson, type Registrar } from '../common/context.ts';

export interface InitOptions {
  readonly out: string;
  readonly kind?: DataKind;
  readonly target?: string;
  readonly model?: string;
}

/** Larger text is not checked, because checking trains a tokenizer. */
const MAX_CHECKED_TEXT_BYTES = 2 ** 21;
/** Checking a folder decodes all its images. */
const MAX_CHECKED_IMAGE_BYTES = 2 ** 25;
const MAX_SHOWN = 8;

export function registerInit({ command, finish, context }: Registrar): void {
  command(
    'init [data]',
    'write a commented run file for the data in a folder or file; default: the current folder',
    '  heliotrope init\n  heliotrope init ./patients.csv --target diagnosis --out patients.yaml\n  heliotrope init ./xrays --model microsoft/resnet-50',
  )
    .option('--out <file>', 'run file to write; an existing file is never replaced', 'run.yaml')
    .addOption(
      new Option('--kind <kind>', 'kind of data to use in a mixed folder; default: the largest').choices(DATA_KINDS),
    )
    .option('--target <column>', 'table column to predict; default: inferred from the table')
    .option('--model <model>', 'pretrained model to fine-tune: a name on the Hugging Face Hub, or a folder')
    .action(async (data: string | undefined, options: InitOptions) => finish(await init(data, options, context())));
}

/**
 * Finds the data in a folder and writes a run file for them. It never replaces a file.
 *
 * @throws HelioError HELIO-1006 when the run file exists; HELIO-1003 when there are no data that can be trained on
 */
export async function init(named: string | undefined, options: InitOptions, context: CommandContext): Promise<number> {
  const place = path.resolve(named ?? '.');
  const file = path.resolve(options.out);
  if (lstatSync(file, { throwIfNoEntry: false }) !== undefined)
    throw new HelioError('HELIO-1006', `${options.out} already exists.`, 'Choose another name with --out FILE.');
  if (!existsSync(place))
    throw new HelioError('HELIO-1003', `${named} does not exist.`, 'Name the folder or the file with your data.');
  const wanted = options.target === undefined ? options.kind : 'table';
  const found = await findData(place, context.runs, undefined, wanted && wanted === 'table');
  const set = chooseSet(found, place, options);
  const others = found.sets.filter((other) => other !== set);
  const { text, notes } = await checkedDraft(set, others, file, runNameOf(place), options);
  makeFolder(path.dirname(file));
  writeFileSync(file, text, { flag: 'wx' });
  if (context.json) {
    printJson({ file, data: set, notes, otherData: others, skipped: found.skipped });
    return 0;
  }
  const runFile = shellWord(options.out.startsWith('-') ? `./${options.out}` : options.out);
  for (const line of [
    `Wrote ${options.out} for ${describeSet(set)}.`,
    ...notes,
    ...listed('Other data, not used (choose with --kind, or name a file or folder):', others.map(describeSet)),
    ...listed('Skipped:', describeSkipped(found)),
    '',
    `  heliotrope train ${runFile} --dry-run   # estimate time and memory`,
    `  heliotrope train ${runFile}`,
  ])
    print(line);
  return 0;
}

/** The largest data set that the options allow. */
function chooseSet(found: FoundData, place: string, { kind, target }: InitOptions): DataSet {
  if (target !== undefined && (kind ?? 'table') !== 'table')
    throw new HelioError('HELIO-1006', `--target is given with --kind ${kind}.`, 'Only a table has a target column.');
  const wanted = target === undefined ? kind : 'table';
  const set = found.sets.find((each) => wanted === undefined || each.kind === wanted);
  if (set !== undefined) return set;
  const seen = [...found.sets.map((each) => `found ${describeSet(each)}`), ...describeSkipped(found)];
  throw new HelioError(
    'HELIO-1003',
    `${place} has no ${wanted ?? 'training data'}${seen.length === 0 ? '' : `: ${shortened(seen).join('; ')}`}.`,
    'Add text (.txt, .md, .jsonl), conversations (.jsonl), a table (.csv, .tsv, .xlsx, .parquet) or PNG or JPEG images in one subfolder for each class. To try the included data, run `heliotrope quickstart`.',
  );
}

/** Drafts the run file, and validates it with the checks that `train` makes before it starts. */
async function checkedDraft(
  set: DataSet,
  others: readonly DataSet[],
  file: string,
  name: string,
  { target, model }: InitOptions,
) {
  const base = model !== undefined && existsSync(model) ? path.resolve(model) : model;
  if (base !== undefined && !existsSync(base) && (hubNameOf(base) ?? hubModelOf(base)) === undefined)
    throw new HelioError(
      'HELIO-1006',
      `--model ${model} is neither a folder nor the name of a model on the Hugging Face Hub.`,
      'Correct the path, or name a model such as answerdotai/ModernBERT-base.',
    );
  try {
    const draft = await draftRunFile(set, file, name, target, base);
    const job = resolveRunFile(draft.text, file, path.dirname(file));
    // A full check of a fine-tune would download the base model, so its records are only read.
    if (set.hasPrompts === true && set.bytes <= MAX_CHECKED_TEXT_BYTES) {
      const { training, validation } = await openJobCorpus(
        job,
        set.files,
        readOptionsOf(TEXT_READER_VERSION, undefined),
      );
      for (const part of [training, validation]) Array.from(part.documents());
    }
    const isCheckable = job.model.base === undefined && (set.kind !== 'text' || set.bytes <= MAX_CHECKED_TEXT_BYTES);
    const isImageFolder = set.kind === 'images' && set.files.length === 1;
    if (!isCheckable || (isImageFolder && set.bytes > MAX_CHECKED_IMAGE_BYTES)) return draft;
    const { notices } = await prepareRun(job, path.dirname(file));
    return isImageFolder ? { ...draft, notes: [...draft.notes, ...notices] } : draft;
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    const alternative =
      others.length === 0 ? '' : ` For other data, such as ${describeSet(others[0]!)}, name their file or folder.`;
    throw new HelioError(error.code, error.what, `${error.remedy} No run file was written.${alternative}`, {
      cause: error,
    });
  }
}

const shownPath = (file: string): string => quoted(path.relative('', file) || '.');

function describeSet({ kind, files, bytes: size }: DataSet): string {
  const more = files.length === 1 ? '' : ` and ${count(files.length - 1, 'more file')}`;
  return `the ${kind} in ${shownPath(files[0]!)}${more} (${bytes(size)})`;
}

const describeSkipped = ({ skipped }: FoundData): readonly string[] =>
  skipped.map(({ file, reason }) => `${shownPath(file)} ${reason}`);

const shortened = (items: readonly string[]): readonly string[] =>
  items.length <= MAX_SHOWN ? items : [...items.slice(0, MAX_SHOWN), `and ${items.length - MAX_SHOWN} more`];

const listed = (title: string, items: readonly string[]): readonly string[] =>
  items.length === 0 ? [] : [title, ...shortened(items).map((item) => `  ${item}`)];
