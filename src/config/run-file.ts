import path from 'node:path';
import { stringify } from 'yaml';
import { ListForScalarError, parseYaml } from '../formats/yaml-document.ts';
import { placeOfModel, resolveModelName } from '../hub/model.ts';
import { isLanguage, type LanguageConfig } from '../ml/models/model.ts';
import { AVERAGINGS } from '../outer/average.ts';
import { OUTER_OPTIMIZERS } from '../outer/outer-optimizer.ts';
import { STRATEGIES } from '../outer/strategies.ts';
import { isEndless } from '../protocol/run-file/endless.ts';
import type { AnalyticsJob } from '../protocol/run-file/job.ts';
import { isMixture } from '../protocol/run-file/mixture.ts';
import type { Question } from '../protocol/run-file/question.ts';
import { DEFAULT_STEPS, type Job, jobSchema, type RunFile, runFileSchemaOf } from '../protocol/run-file/run-file.ts';
import { runKindOf } from '../protocol/run-file/run-kind.ts';
import { aliasesOf } from '../util/aliases.ts';
import { HelioError } from '../util/errors.ts';
import { writeFileAtomic } from '../util/files.ts';
import { withHint } from '../util/located-error.ts';
import { parsedFile } from '../util/parsed-files.ts';
import { isFineTune, withFineTuneOptimizer } from './defaults/fine-tune-defaults.ts';
import { withImageShorthand } from './defaults/image-shorthand.ts';
import { resolveInner } from './defaults/inner-defaults.ts';
import {
  followsDefaultRule,
  resolveOuter,
  shortRoundIntervals,
  suitsTwoBits,
  withTimeShares,
} from './defaults/outer-defaults.ts';
import { explicitSettings, markProvisional } from './defaults/provisional.ts';
import { withRlDefaults } from './defaults/rl-defaults.ts';
import { withTableDefaults } from './defaults/table-defaults.ts';
import { markTableDefaults } from './defaults/table-size-defaults.ts';
import { validationTokensOf } from './defaults/validation-defaults.ts';
import { readFolderConfig } from './model-chain.ts';
import { readSource } from './source-file.ts';
import { foreignKeyAdvice, foreignKeyNote } from './training-arguments.ts';
import { refuseTruncated, withEndMarker } from './truncated-run-file.ts';

/**
 * Expresses a federated query as a one-round run in which each site uploads its statistics as an update. It is then
 * masked, merged, recovered and logged like any run.
 */
export function questionJob(file: RunFile, question: Question, name: string): Job {
  const rounds = STRATEGIES.fedavg({ islands: file.islands, steps: 1, inner: 'sgd' });
  return jobSchema.parse({
    ...file,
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

/**
 * Reads and validates a run file, and fills in all defaults. Those that depend on the data are provisional until
 * `prepareRun` has read them.
 * @param islands overrides the file's number of islands, on which some defaults depend
 * @throws HelioError HELIO-1001 if the file is unreadable or invalid, with line and column
 */
export const readRunFile = (file: string, islands?: number): { readonly job: Job; readonly folder: string } => {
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
};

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

function readJob(file: string, overrides: Overrides) {
  const source = readSource(file, {
    code: 'HELIO-1001',
    what: 'run file',
    where: 'Check the file name. `heliotrope train --help` shows an example file.',
  });
  refuseTruncated(source, file);
  const folder = path.dirname(path.resolve(file));
  const expand = (document: unknown): unknown => withImageShorthand(document, folder);
  return { job: resolveRunFile(source, file, folder, { ...overrides, expand }), folder };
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
export function resolveRunFile(
  source: string,
  file: string,
  folder: string,
  { place = (named) => resolveModelName(named, folder), islands, schema, expand }: Overrides = {},
): Job {
  const name = path
    .basename(file)
    .replace(/\.ya?ml$/, '')
    .replace(/[^A-Za-z0-9._-]/g, '-');
  let written: object = {};
  let original: unknown;
  const record = (document: unknown): unknown => {
    const expanded = expand?.(document) ?? document;
    original = expanded;
    written = { ...(withKindDefaults(expanded) as object), ...(islands !== undefined && { islands }) };
    return expanded;
  };
  const read = withNamedModels(parseRunFile(source, file, schema, record), place);
  const base = read.model.base === undefined ? undefined : readBaseConfig(read.model.base, folder);
  const context = read.context ?? defaultContext(base);
  const { evaluation: given } = written as { readonly evaluation?: { readonly tokens?: number } };
  const tokens = given?.tokens ?? validationTokensOf(read, context);
  // A smaller validation counts as written, so that it outlasts the defaults that follow from the data.
  if (tokens !== read.evaluation.tokens) written = { ...written, evaluation: { ...given, tokens } };
  const sized = { ...read, context, islands: islands ?? read.islands, evaluation: { ...read.evaluation, tokens } };
  return markTableDefaults(resolveJob(sized, name, { baseWidth: base?.width, written }), original);
}

/** Resolves model names, which marks Hub models as such. */
function withNamedModels(file: RunFile, place: (named: string) => string): RunFile {
  const { base, weights } = file.model;
  const named = (model: string | undefined) => (model === undefined ? undefined : place(model));
  return { ...file, model: { ...file.model, base: named(base), weights: named(weights) } };
}

export const runFileSchema = runFileSchemaOf({ averagings: AVERAGINGS.names, optimizers: OUTER_OPTIMIZERS.names });
const withAnyRules = runFileSchemaOf();

const ruleCount = (): number => AVERAGINGS.names.length + OUTER_OPTIMIZERS.names.length;
const BUILT_IN_RULES = ruleCount();
/** Plug-ins add their rules after this module has loaded. */
const withKnownRules = (): typeof runFileSchema =>
  ruleCount() === BUILT_IN_RULES
    ? runFileSchema
    : runFileSchemaOf({ averagings: AVERAGINGS.names, optimizers: OUTER_OPTIMIZERS.names });

const withKindDefaults = (document: unknown): unknown => withRlDefaults(withTableDefaults(document));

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
  source: string,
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
      withDefaults: (document) => withKindDefaults(expand(refuseSweep(document, file))),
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
  /** The document before the schema added its defaults. Without it, every value of the parsed file counts as set. */
  readonly written?: object;
}

/** Fills in all defaults, including the strategy's outer settings and the inner learning rate. */
export function resolveJob(file: RunFile, name: string, hints: ModelHints = {}): Job {
  const kind = runKindOf(file);
  if (kind.name === 'analytics') return questionJob(file, kind.question, name);
  const { steps, ...rules } = file.stop;
  const { written = file } = hints;
  if (rules.totalSteps !== undefined && isEndless(steps)) {
    const stop = { ...rules, steps: Math.ceil(rules.totalSteps / file.islands) };
    if (!isEndless(stop.steps)) return resolveJob({ ...file, stop }, name, hints);
  }
  if (rules.epochs !== undefined && isEndless(steps)) {
    const job = withDefaults({ ...file, stop: { steps: DEFAULT_STEPS, ...rules } }, name, hints);
    return markProvisional(job, { ...written, stop: rules });
  }
  const job = withDefaults(file, name, hints);
  // A fine-tune gets `model.config` when it starts.
  const awaitsData = rules.epochs !== undefined || (isFineTune(file) && file.model.config === undefined);
  return awaitsData ? markProvisional(job, written) : job;
}

/** The job as a parsed run file, in which the provisional optimizer, merge and validation settings are unset again. */
export function explicitRunFile(job: Job): RunFile {
  const { provisional: _, ...settings } = job;
  const explicit = explicitSettings(job);
  const { shape } = withAnyRules;
  return {
    ...settings,
    inner: shape.inner.parse(explicit.inner),
    outer: shape.outer.parse(explicit.outer),
    evaluation: shape.evaluation.parse(explicit.evaluation),
    checkpoints: shape.checkpoints.parse(explicit.checkpoints),
  };
}

/** Fills in the final defaults of a file from {@link explicitRunFile}. */
export const resolveAgain = (file: RunFile, baseWidth: number | undefined): Job =>
  withDefaults(file, file.name!, { baseWidth });

function withDefaults(given: RunFile, name: string, { baseWidth, twoBits = suitsTwoBits(given) }: ModelHints): Job {
  const file = withTimeShares(withFineTuneOptimizer(given, baseWidth));
  const outer = resolveOuter(file, twoBits);
  return jobSchema.parse({
    ...file,
    ...(twoBits ? shortRoundIntervals(file, outer.innerSteps) : {}),
    data: file.data ?? { private: true },
    name: file.name ?? name,
    context: file.context ?? FRESH_CONTEXT,
    inner: resolveInner(file, twoBits ? outer : undefined, baseWidth, twoBits || followsDefaultRule(given)),
    outer,
  });
}

const FRESH_CONTEXT = 128;
/** Default context for fine-tuning on packed text. A base model's full context costs memory and gains little. */
const BASE_CONTEXT = 256;

/** The sequence length of packed text. A fine-tune on whole records chooses its own once they are read. */
export const defaultContext = (base: Pick<LanguageConfig, 'contextLength'> | undefined): number =>
  base === undefined ? FRESH_CONTEXT : Math.min(base.contextLength, BASE_CONTEXT);

/** Returns undefined for an unreadable base model. The error is reported when the model is loaded. */
function readBaseConfig(base: string, folder: string): Pick<LanguageConfig, 'contextLength' | 'width'> | undefined {
  try {
    const model = readFolderConfig(placeOfModel(base, folder));
    return isLanguage(model) ? model : undefined;
  } catch {
    return undefined;
  }
}

/** Serializes a job without its provisional defaults. For a federated query, only the author's keys are written. */
export function writeRunFile(job: Job): string {
  const kind = runKindOf(job);
  if (kind.name === 'analytics') return stringify(questionFile(kind.job));
  const settings = explicitSettings(job);
  // The paths of a mixture follow from its sources.
  const file = isMixture(job) ? { ...settings, data: { ...(settings.data as object), paths: undefined } } : settings;
  return stringify(isEndless(job.stop.steps) ? { ...file, stop: { ...job.stop, steps: 'endless' } } : file);
}

/** Writes the `run.yaml` of a run folder, which {@link storedJobOf} reads. */
export function storeJob(folder: string, job: Job): void {
  writeFileAtomic(path.join(folder, 'run.yaml'), withEndMarker(writeRunFile(job)));
}
