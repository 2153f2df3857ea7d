import { z } from 'zod';
import { corpusSchema } from './corpus.ts';

/** The keys `data.sources` and `data.phases`. Only the host reads them: islands receive rows that are already mixed. */

type Corpus = z.output<typeof corpusSchema>;
const corpus = corpusSchema.shape;

const MAX_SOURCES = 64;
const HUB_SCHEME = 'hf://datasets/';

const PLAIN_WEIGHT = 'must be a plain number; weights are relative, so write 70 and 30 for 70% and 30%';
const weight = z
  .number({ error: ({ input }) => (typeof input === 'string' ? PLAIN_WEIGHT : undefined) })
  .min(0)
  .max(1e15);

const sourceSchema = z.strictObject({
  name: z
    .string()
    .regex(/^[A-Za-z][\w.-]{0,39}$/, 'must be a letter and up to 39 letters, digits, dots, dashes and underscores')
    .describe('Label of the source in phases, metrics and reports.'),
  paths: corpus.paths.describe('Files, folders, globs, URLs or a Hub data set, as in `data.paths`.'),
  subset: z.string().min(1).max(256).optional().describe('Subset (configuration) of a Hub data set.'),
  split: z.string().min(1).max(256).optional().describe('Split of a Hub data set. Default: train.'),
  field: corpus.field.describe('Field or column that holds the text. Default: data.field.'),
  promptField: corpus.promptField.describe('Field or column that holds the prompt. Default: data.promptField.'),
  completionField: corpus.completionField.describe(
    'Field or column that holds the answer. Default: data.completionField.',
  ),
  weight: weight
    .optional()
    .describe(
      "The source's share of the trained tokens, relative to the sum of all weights. Set it for all sources or for none. Default: in proportion to their sizes.",
    ),
  validation: corpus.validation.describe('Validation data of this source. Nothing is then held out of its `paths`.'),
  validationFraction: corpus.heldOut
    .unwrap()
    .optional()
    .describe('Fraction of this source that is held out. Default: data.validationFraction.'),
  packing: z
    .boolean()
    .optional()
    .describe('Default: data.packing, but true for text files, and for text beside conversations or prompts.'),
});

const phaseSchema = z.strictObject({
  startTokens: z.int().min(1).optional().describe('The phase begins after this many trained tokens.'),
  startFraction: z
    .number()
    .gt(0)
    .lt(1)
    .optional()
    .describe('The phase begins after this fraction of the run. It is converted to startTokens when the run starts.'),
  weights: z.record(z.string(), weight).describe('The weight of every source, by name. 0 pauses a source.'),
});

type WrittenSource = z.output<typeof sourceSchema>;
/** `subset` and `split` have become part of the data set's name. */
export type Source = Omit<WrittenSource, 'subset' | 'split'>;
export type Phase = z.output<typeof phaseSchema>;

/** Text data. With `sources`, `paths` lists the paths of all of them. */
export type TextData = Corpus & { sources?: Source[] | undefined; phases?: Phase[] | undefined };

const writtenSchema = z.strictObject({
  ...corpus,
  paths: corpus.paths.optional().describe(corpus.paths.description!),
  sources: z
    .array(sourceSchema)
    .min(1)
    .max(MAX_SOURCES)
    .describe('A data mixture, instead of `paths`: sources that are streamed by weight and validated separately.'),
  phases: z
    .array(phaseSchema)
    .max(100)
    .optional()
    .describe('Changes of the weights during the run, in order, as for annealing.'),
});
type Written = z.output<typeof writtenSchema>;
type Refuse = (path: readonly (string | number)[], message: string) => void;

export const mixtureSchema = writtenSchema.transform((data): TextData => {
  const sources = data.sources.map(withHubOptions);
  return { ...data, sources, paths: data.paths ?? sources.flatMap(({ paths }) => paths) };
});

/** Options that cannot be applied stay, for {@link checkMixture} to refuse. */
function withHubOptions(source: WrittenSource): Source {
  const { subset, split, ...rest } = source;
  const options = Object.entries({ config: subset, split }).filter(([, value]) => value !== undefined);
  const isOpen = (named: string): boolean =>
    named.startsWith(HUB_SCHEME) && options.every(([key]) => !new RegExp(`[?&]${key}=`).test(named));
  if (options.length === 0 || !source.paths.every(isOpen)) return source;
  const query = options.map(([key, value]) => `${key}=${encodeURIComponent(value!)}`).join('&');
  return { ...rest, paths: source.paths.map((named) => `${named}${named.includes('?') ? '&' : '?'}${query}`) };
}

/** Checks the keys of a mixture against each other. */
export function checkMixture(data: object, context: z.RefinementCtx): void {
  if (!('sources' in data)) return;
  const written = data as Written;
  const refuse: Refuse = (path, message) => context.addIssue({ code: 'custom', path: [...path], message });
  // A resolved job is parsed again, and has the paths of its sources.
  if (String(written.paths) !== String(written.sources.flatMap(({ paths }) => paths)))
    refuse(['paths'], 'cannot be combined with data.sources: make it one of the sources');
  if (written.validation !== undefined)
    refuse(['validation'], 'cannot be combined with data.sources: set `validation` in each source that has its own');
  checkSources(written, refuse);
  checkPhases(written, refuse);
}

function checkSources({ sources, heldOut }: Written, refuse: Refuse): void {
  const isValidated = (source: Source): boolean =>
    source.validation !== undefined || (source.validationFraction ?? heldOut) > 0;
  const weighted = sources.find((source) => source.weight !== undefined);
  const validated = sources.find(isValidated);
  for (const [i, source] of sources.entries()) {
    const { name, paths } = source;
    if (sources.findIndex((other) => other.name === name) < i)
      refuse(['sources', i, 'name'], 'an earlier source has this name: rename one of them');
    // Trackers name a source's loss eval_NAME_loss.
    if (name === 'final') refuse(['sources', i, 'name'], 'is reserved for the metric eval_final_loss: rename it');
    for (const key of ['subset', 'split'] as const)
      if (source[key] !== undefined)
        refuse(
          ['sources', i, key],
          paths.every((named) => named.startsWith(HUB_SCHEME))
            ? 'the name in `paths` already sets config or split: write both in one place'
            : `applies only to a Hub data set (${HUB_SCHEME}OWNER/NAME): remove it`,
        );
    if (weighted !== undefined && source.weight === undefined)
      refuse(['sources', i], `${name} has no weight, but ${weighted.name} has one: set it for all sources or for none`);
    if (validated !== undefined && !isValidated(source))
      refuse(
        ['sources', i],
        `${name} has no validation data, but ${validated.name} has: set its validation or validationFraction`,
      );
  }
  if (sources.every((source) => source.weight === 0)) refuse(['sources'], 'all weights are 0: make one positive');
}

function checkPhases({ sources, phases = [] }: Written, refuse: Refuse): void {
  const names = sources.map(({ name }) => name);
  for (const [i, phase] of phases.entries()) {
    if ((phase.startTokens === undefined) === (phase.startFraction === undefined))
      refuse(['phases', i], 'needs either startTokens or startFraction');
    for (const key of ['startTokens', 'startFraction'] as const)
      if (phase[key] !== undefined && phases.slice(0, i).some((earlier) => (earlier[key] ?? 0) >= phase[key]!))
        refuse(['phases', i, key], 'must be later than the phases before it');
    for (const name of Object.keys(phase.weights))
      if (!names.includes(name))
        refuse(['phases', i, 'weights', name], `no source has this name; the sources are ${names.join(', ')}`);
    const missing = names.filter((name) => !Object.hasOwn(phase.weights, name));
    if (missing.length > 0)
      refuse(['phases', i, 'weights'], `lacks ${missing.join(', ')}: list every source, with 0 to pause it`);
    if (Object.values(phase.weights).every((each) => each === 0))
      refuse(['phases', i, 'weights'], 'all weights are 0: make one positive');
  }
}

type WithData = { readonly data: object };

/** The sources of a job's mixture; none for other data. */
export const sourcesOf = ({ data }: WithData): readonly Source[] => (data as TextData).sources ?? [];

export const isMixture = (job: WithData): boolean => sourcesOf(job).length > 0;

export const phasesOf = ({ data }: WithData): readonly Phase[] => (data as TextData).phases ?? [];

/** For each source of a mixture, the job with that source as its only data. Any other job is its own only source. */
export function sourceJobs<T extends WithData>(job: T): readonly T[] {
  const { sources, phases: _, field, promptField, completionField, ...common } = job.data as TextData;
  if (sources === undefined) return [job];
  // A source that names a field inherits none of these keys.
  const fieldsOf = (own: Pick<Source, 'field' | 'promptField' | 'completionField'>) => {
    const keys = (own.field ?? own.promptField) === undefined ? { field, promptField, completionField } : own;
    if (keys.promptField !== undefined) return { promptField: keys.promptField, completionField: keys.completionField };
    return keys.field === undefined ? {} : { field: keys.field };
  };
  return sources.map(({ paths, validation, validationFraction, packing, ...own }) => ({
    ...job,
    data: {
      ...common,
      paths,
      ...fieldsOf(own),
      ...(validation && { validation }),
      heldOut: validationFraction ?? common.heldOut,
      packing: packing ?? common.packing,
    },
  }));
}

/** The inverse of {@link sourceJobs}: the job with the paths and validation data of `parts`. */
export function withSourceJobs<T extends WithData>(job: T, parts: readonly T[]): T {
  const data = job.data as TextData;
  if (data.sources === undefined) return parts[0]!;
  const sources = data.sources.map((source, i): Source => {
    const { paths, validation, heldOut } = parts[i]!.data as TextData;
    const isOwn = heldOut !== (source.validationFraction ?? data.heldOut);
    return { ...source, paths, ...(validation && { validation }), ...(isOwn && { validationFraction: heldOut }) };
  });
  return { ...job, data: { ...data, sources, paths: sources.flatMap(({ paths }) => paths) } };
}

interface Validating extends WithData {
  readonly batch: number;
  readonly context: number;
  readonly inner: { readonly microBatches: number };
  readonly evaluation: { readonly tokens: number };
}

/**
 * Each source validates on `rows` rows (or pairs) at most: an equal share of `evaluation.tokens`. Empty rows fill them up
 * to `batches` whole micro-batches, so that no batch mixes sources.
 */
export function validationShapeOf(job: Validating) {
  const sources = sourcesOf(job).length;
  const rowsPerBatch = job.batch / job.inner.microBatches;
  const rows = Math.max(1, Math.floor(job.evaluation.tokens / job.context / sources));
  const batches = Math.ceil(rows / rowsPerBatch);
  return { rows, rowsPerBatch, batches, paddedTokens: sources * batches * rowsPerBatch * job.context };
}
