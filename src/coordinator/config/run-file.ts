import path from 'node:path';
import { stringify } from 'yaml';
import { placeOfModel, resolveModelName } from '../../data/hub/model.ts';
import { AVERAGINGS } from '../../exchange/outer/average.ts';
import { OUTER_OPTIMIZERS } from '../../exchange/outer/outer-optimizer.ts';
import { STRATEGIES } from '../../exchange/outer/strategies.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import type { AnalyticsJob } from '../../exchange/protocol/run-file/job.ts';
import type { Question } from '../../exchange/protocol/run-file/question.ts';
import {
  isResolved,
  type Job,
  jobSchema,
  type RunFile,
  runFileSchemaOf,
} from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { upgradeRunFile } from '../../migrations/run-file.ts';
import { isLanguage } from '../../ml/models/model.ts';
import { aliasesOf } from '../../util/aliases.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { ListForScalarError, parseYaml, type YamlText, yamlTextOf } from '../../util/formats/yaml-document.ts';
import { withHint } from '../../util/located-error.ts';
import { parsedFile } from '../../util/parsed-files.ts';
import { FORMATS } from '../../util/stored-formats.ts';
import type { Facts } from './defaults/facts.ts';
import { isFineTune } from './defaults/fine-tune-defaults.ts';
import { withImageShorthand } from './defaults/image-shorthand.ts';
import { awaitsData, draftOf, withoutDraft, writtenOf } from './draft.ts';
import { readFolderConfig } from './model-chain.ts';
import { withAnyRules, withKindDefaults } from './resolve.ts';
import { readSource } from './source-file.ts';
import { foreignKeyAdvice, foreignKeyNote } from './training-arguments.ts';
import { refuseTruncated, withEndMarker } from './truncated-run-file.ts';

/**
 * Expresses a federated query as a one-round run in which each site uploads its statistics as an update. It is then
 * masked, merged, recovered and logged like any run.
 */
export function questionJob(file: RunFile, question: Question, name: string): Job {
  const rounds = STRATEGIES.fedavg({ islands: file.islands, steps: 1, inner: 'sgd' });
  const { format: _, ...keys } = file;
  return jobSchema.parse({
    ...keys,
    name: file.name ?? name,
    model: { architecture: 'question' },
    data: { private: true },
    context: 2,
    inner: { ...file.inner, optimizer: 'sgd', rate: 1, adamRate: 1, warmUpSteps: 0 },
    stop: { steps: 1 },
    outer: {
      strategy: 'fedavg',
      ...rounds,
      innerSteps: 1,
      secureAggregation: { minSites: question.minSites, range: 1, whole: true },
    },
  });
}

/** The keys of a federated query that its author sets. */
export const questionFile = ({ name, question, islands, energy, seed }: AnalyticsJob): object => ({
  name,
  question,
  islands,
  energy,
  seed,
});

/** A job, and the folder at which its relative paths start. */
export interface ReadRun {
  readonly job: Job;
  readonly folder: string;
}

/** A run file that has been read and parsed. Commands pass it on, so that a process reads the file only once. */
export interface LoadedRun extends ReadRun {
  readonly file: string;
  readonly text: YamlText;
  readonly written: WrittenRun;
}

/** A valid run file before {@link resolveWritten}. `document` has only the author's keys, and `parsed` all. */
interface WrittenRun {
  readonly defaultName: string;
  readonly document: unknown;
  readonly parsed: RunFile;
}

/** The path of a run file, or the file if it is loaded already. */
export type RunFileSource = string | LoadedRun;

/**
 * Reads and validates a run file, and fills in all defaults. The job of a new run is a draft (`draft.ts`) until
 * `prepareRun` has read its model and data.
 * @param islands overrides the file's number of islands, on which some defaults depend
 * @throws HelioError HELIO-1001 if the file is unreadable or invalid, with line and column
 */
export function readRunFile(file: string, islands?: number): ReadRun {
  const { job, folder } = loadRun(file, islands);
  return { job, folder };
}

/** Like {@link readRunFile}. A loaded file is resolved again only for a given number of islands. */
export function loadRun(file: RunFileSource, islands?: number): LoadedRun {
  if (typeof file !== 'string') return islands === undefined ? file : resolveAgain(file, islands);
  try {
    return readJob(file, { islands });
  } catch (cause) {
    if (!(cause instanceof HelioError) || !DATA_FILE.test(file)) throw cause;
    throw new HelioError(
      'HELIO-1001',
      `${file} has the name of a data file, and is not a valid run file.`,
      'Pass a YAML run file that names it under `data`. `heliotrope init` writes one.',
      { cause },
    );
  }
}

/** Without .txt, which Notepad appends to the name of a run file. */
export const DATA_FILE = /\.(jsonl|ndjson|csv|tsv|parquet|xlsx)(\.gz)?$/i;

/**
 * The job stored in a run folder. Unknown averaging rules and optimizers are accepted, so that the model is usable
 * without their code.
 * @throws HelioError as {@link readRunFile}
 */
export function storedJobOf(folder: string): Job {
  const file = path.join(folder, 'run.yaml');
  return parsedFile(file, () => readJob(file, { schema: withAnyRules }).job);
}

/** The name that a run has unless its keys set one. */
export const defaultNameOf = (file: string): string =>
  path
    .basename(file)
    .replace(/\.ya?ml$/, '')
    .replace(/[^A-Za-z0-9._-]/g, '-');

function readJob(file: string, overrides: Overrides): LoadedRun {
  const source = readSource(file, {
    code: 'HELIO-1001',
    what: 'run file',
    where: 'Check the file name. `heliotrope train --help-all` shows an example file.',
  });
  refuseTruncated(source, file);
  const folder = path.dirname(path.resolve(file));
  const expand = (document: unknown): unknown => withImageShorthand(document, folder);
  const text = yamlTextOf(source);
  const written = parseWritten(text, file, folder, { ...overrides, expand });
  return { job: resolveWritten(written, folder, overrides.islands), folder, file, text, written };
}

interface Overrides {
  /** Resolves a model name to a folder or a Hub model. */
  readonly place?: (named: string) => string;
  readonly islands?: number | undefined;
  readonly schema?: typeof runFileSchema;
  /** Rewrites shorthands in the document before it is validated. */
  readonly expand?: (document: unknown) => unknown;
}

/** Like {@link readRunFile}, for YAML text. `file` is for messages and the default name; paths start at `folder`. */
export const resolveRunFile = (source: string, file: string, folder: string, overrides: Overrides = {}): Job =>
  resolveWritten(parseWritten(source, file, folder, overrides), folder, overrides.islands);

function parseWritten(
  source: string | YamlText,
  file: string,
  folder: string,
  { place = (named) => resolveModelName(named, folder), schema, expand }: Overrides,
): WrittenRun {
  let document: unknown;
  const record = (parsed: unknown): unknown => {
    document = expand?.(parsed) ?? parsed;
    return document;
  };
  const parsed = withNamedModels(parseRunFile(source, file, schema, record), place);
  return { defaultName: defaultNameOf(file), document, parsed };
}

function resolveWritten({ defaultName, document, parsed }: WrittenRun, folder: string, islands?: number): Job {
  const more = islands === undefined ? {} : { islands };
  const job = jobOf(
    { ...parsed, ...more },
    defaultName,
    { ...(document as object), ...more },
    baseFactsOf(parsed, folder),
  );
  return isResolved(parsed) && isComplete(parsed) ? withoutDraft(job) : job;
}

/** The same run with another number of islands, or with a base model that has been downloaded since it was loaded. */
export const resolveAgain = (run: LoadedRun, islands: number | undefined): LoadedRun => ({
  ...run,
  job: resolveWritten(run.written, run.folder, islands),
});

/** Resolves model names, which marks Hub models as such. */
function withNamedModels(file: RunFile, place: (named: string) => string): RunFile {
  const { base, weights } = file.model;
  const named = (model: string | undefined) => (model === undefined ? undefined : place(model));
  return { ...file, model: { ...file.model, base: named(base), weights: named(weights) } };
}

export const runFileSchema = runFileSchemaOf({ averagings: AVERAGINGS.names, optimizers: OUTER_OPTIMIZERS.names });

const ruleCount = (): number => AVERAGINGS.names.length + OUTER_OPTIMIZERS.names.length;
const BUILT_IN_RULES = ruleCount();
/** Plug-ins add their rules after this module has loaded. */
const withKnownRules = (): typeof runFileSchema =>
  ruleCount() === BUILT_IN_RULES
    ? runFileSchema
    : runFileSchemaOf({ averagings: AVERAGINGS.names, optimizers: OUTER_OPTIMIZERS.names });

/** One run cannot follow a sweep. `readSweep` turns it into the run files of its trials. */
function refuseSweep(document: unknown, file: string): unknown {
  if (Object(document).sweep === undefined) return document;
  throw new HelioError(
    'HELIO-1001',
    `${file} has a sweep, which is several runs.`,
    'Submit it to a community server with `heliotrope runs submit`, client.submitSweep() or POST /v1/sweeps. For one run, remove `sweep`.',
  );
}

function withSweepHint(error: unknown): unknown {
  if (!(error instanceof ListForScalarError)) return error;
  return withHint(error, 'To try several values, list them in sweep.parameters.');
}

const PHASES_ADVICE =
  'Phases change the weights of a mixture: list the data under data.sources, or remove data.phases.';

/** @param source YAML text; @param file the file name, for error messages */
export function parseRunFile(
  source: string | YamlText,
  file: string,
  schema = withKnownRules(),
  expand = (document: unknown): unknown => document,
): RunFile {
  const parse = (schema: typeof runFileSchema): RunFile =>
    parseYaml(source, {
      file,
      schema,
      code: 'HELIO-1001',
      published: 'schema/run.schema.json',
      aliases: aliasesOf('run file'),
      explainUnknown: (path, value) =>
        path.join('.') === 'data.phases' ? PHASES_ADVICE : foreignKeyAdvice(path, value),
      noteOn: foreignKeyNote,
      withDefaults: (document) => withKindDefaults(expand(upgradeRunFile(refuseSweep(document, file), file))),
    });
  try {
    return parse(schema);
  } catch (error) {
    try {
      parse(withAnyRules);
    } catch {
      throw withSweepHint(error);
    }
    // The run file is valid except for an unknown averaging rule or outer optimizer.
    const hint =
      'If a plug-in defines it, load that plug-in with HELIOTROPE_PLUGINS or the `plugins` option of the API.';
    throw withHint(error as HelioError, hint);
  }
}

interface ModelHints {
  /** Width of the base model, if there is a readable one. */
  readonly baseWidth?: number | undefined;
  /** Whether the default strategy uses 2-bit updates. By default, this follows from the model and settings. */
  readonly twoBits?: boolean;
}

/** Fills in all defaults. Every value of the parsed file counts as written. */
export function resolveJob(file: RunFile, name: string, { baseWidth, twoBits }: ModelHints = {}): Job {
  const job = jobOf(file, name, file, { width: baseWidth, twoBits });
  return isComplete(file) ? withoutDraft(job) : job;
}

function jobOf(file: RunFile, name: string, written: object, facts: Facts): Job {
  const kind = runKindOf(file);
  if (kind.name === 'analytics') return questionJob(file, kind.question, name);
  return draftOf({ ...file, name: file.name ?? name }, written, facts);
}

/** Whether a file needs neither its data to be counted nor its base to be read, which gives it `model.config`. */
const isComplete = (file: RunFile): boolean =>
  file.stop.epochs === undefined && !(isFineTune(file) && file.model.config === undefined);

/** An unreadable base model gives no facts. The error is reported when the model is loaded. */
function baseFactsOf({ model: { base } }: RunFile, folder: string): Facts {
  const model = base === undefined ? undefined : orUndefined(() => readFolderConfig(placeOfModel(base, folder)));
  return model !== undefined && isLanguage(model) ? { width: model.width, contextLength: model.contextLength } : {};
}

/** Serializes a job. A draft that awaits its data, and a federated query, get only their author's settings. */
export function writeRunFile(job: Job): string {
  const kind = runKindOf(job);
  if (kind.name === 'analytics') return stringify(questionFile(kind.job));
  if (awaitsData(job)) return stringify(writtenOf(job));
  const file = { format: FORMATS.runFile, ...writtenOf(withoutDraft(job)) };
  return stringify(isEndless(job.stop.steps) ? { ...file, stop: { ...job.stop, steps: 'endless' } } : file);
}

/** Writes the `run.yaml` of a run folder, which {@link storedJobOf} reads. */
export function storeJob(folder: string, job: Job): void {
  writeFileAtomic(path.join(folder, 'run.yaml'), withEndMarker(writeRunFile(job)));
}
