/** Expands a run file with a `sweep` section into the run files of its trials. */

import { stringify } from 'yaml';
import { z } from 'zod';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import { hasValidationData } from '../../exchange/protocol/run-file/job.ts';
import type { RunFile } from '../../exchange/protocol/run-file/run-file.ts';
import { MAX_TRIALS, sweepSchema } from '../../exchange/protocol/run-file/sweep.ts';
import { aliasesOf } from '../../util/aliases.ts';
import { HelioError } from '../../util/errors.ts';
import { parseYaml } from '../../util/formats/yaml-document.ts';
import { problemOf } from '../../util/located-error.ts';
import { keyLabel, storedKeyPath, withStandardKeys } from './key-names.ts';
import { withWrittenValue } from './overrides.ts';
import { parseRunFile } from './run-file.ts';
import { GENERATED_HEADER } from './source-file.ts';

export interface TrialFile {
  /** The swept keys, as the run file spells them, with this trial's values. */
  readonly values: Readonly<Record<string, unknown>>;
  /** An ordinary run file. */
  readonly text: string;
  readonly parsed: RunFile;
}

export interface SweepFile {
  /** The last key varies fastest. */
  readonly trials: readonly TrialFile[];
  readonly earlyStopping: boolean;
  /** Why the trials' validation losses do not rank them; null if they do. */
  readonly incomparable: string | null;
  /** The sum of the trials' ε, which they spend on the same data. Null unless all have differential privacy. */
  readonly epsilon: number | null;
}

/** Each pair of keys is compared. No more than six can have several values. */
const MAX_KEYS = 100;
const ALIASES = aliasesOf('run file');
const withSweep = z.looseObject({ sweep: sweepSchema.optional() });

/** The settings that decide what a validation loss means. A base model brings its own tokenizer. */
const LOSS_SETTINGS: Readonly<Record<string, (file: RunFile) => unknown>> = {
  data: ({ data }) => data,
  tokenizer: ({ tokenizer }) => tokenizer,
  'model.base': ({ model }) => model.base,
  context: ({ context }) => context,
  'dpo.beta': ({ dpo }) => dpo?.beta,
  'evaluation.tokens': ({ evaluation }) => evaluation.tokens,
};

/**
 * @param file the file name, for messages
 * @param expand rewrites shorthands that depend on local files
 * @returns undefined for a run file without a sweep, which is then not validated
 * @throws HelioError HELIO-1001 if the sweep or any of its trials is invalid
 */
export function readSweep(
  source: string,
  file: string,
  expand = (document: unknown): unknown => document,
): SweepFile | undefined {
  const kind = { file, code: 'HELIO-1001', published: 'schema/run.schema.json', aliases: ALIASES } as const;
  const { sweep, ...rest } = parseYaml(source, { ...kind, schema: withSweep });
  if (sweep === undefined) return undefined;
  const refuse = (what: string, remedy: string): never => {
    throw new HelioError('HELIO-1001', `${file}: ${what}.`, remedy);
  };
  checkParameters(sweep.parameters, refuse);
  const base = expand(rest);
  const trials = combinationsOf(sweep.parameters).map((values, index): TrialFile => {
    const document = Object.entries(values).reduce(
      (changed, [key, value]) =>
        withWrittenValue(changed, storedKeyPath(key), value, (section) =>
          refuse(
            `${keyLabel(storedKeyPath(key).join('.'))} cannot be swept, because ${keyLabel(section)} is not written as a section`,
            `Write ${keyLabel(section)} with its keys, or sweep its whole value.`,
          ),
        ),
      base,
    );
    const text =
      GENERATED_HEADER +
      stringify(withStandardKeys(document as object), { lineWidth: 0, aliasDuplicateObjects: false });
    try {
      return { values, text, parsed: parseRunFile(text, 'trial') };
    } catch (error) {
      throw error instanceof HelioError ? trialError(error, index, values, `${file}, trial`) : error;
    }
  });
  const files = trials.map(({ parsed }) => parsed);
  const incomparable = whyIncomparable(files);
  const hasNoLength = files.some(({ stop }) => isEndless(stop.steps) && stop.epochs === undefined);
  const obstacle = incomparable ?? (hasNoLength ? 'the run has neither stop.steps nor stop.epochs' : null);
  if (sweep.earlyStopping && obstacle !== null)
    refuse(
      `early stopping cannot rank the trials, because ${obstacle}`,
      'Set sweep.earlyStopping: false, so that every trial trains to its end.',
    );
  const budgets = files.map(({ inner, outer }) => (inner.differentialPrivacy ?? outer.differentialPrivacy)?.epsilon);
  const epsilon = budgets.includes(undefined) ? null : budgets.reduce((sum: number, each) => sum + each!, 0);
  return { trials, earlyStopping: sweep.earlyStopping, incomparable, epsilon };
}

/** Names the trial in an error. Line numbers are dropped, because its author has never seen the trial's own file. */
export function trialError(error: HelioError, index: number, values: TrialFile['values'], label = 'Trial'): HelioError {
  const settings = Object.entries(values).map(([key, value]) => `${key}: ${JSON.stringify(value)}`);
  const what = problemOf(error);
  return new HelioError(error.code, `${label} ${index + 1} (${settings.join(', ')}): ${what}`, error.remedy);
}

type Refuse = (what: string, remedy: string) => never;
type Parameters = z.output<typeof sweepSchema>['parameters'];

function checkParameters(parameters: Parameters, refuse: Refuse): void {
  const keys = Object.keys(parameters);
  const example = 'Write dotted keys with lists of values, such as `inner.learningRate: [1e-4, 3e-4]`.';
  const count = Object.values(parameters).reduce((product, values) => product * values.length, 1);
  if (count < 2) refuse('sweep.parameters has no key with several values', example);
  if (count > MAX_TRIALS)
    refuse(`sweep.parameters has ${count} combinations, and at most ${MAX_TRIALS} are allowed`, 'List fewer values.');
  if (keys.length > MAX_KEYS)
    refuse(
      `sweep.parameters has ${keys.length} keys, and at most ${MAX_KEYS} are allowed`,
      'Set keys with one value outside `sweep`.',
    );
  for (const [key, values] of Object.entries(parameters)) {
    if (!/^\w[\w-]*(?:\.[^.\p{C}]+){0,7}$/u.test(key) || /^(?:name|sweep)(?:\.|$)/.test(key))
      refuse(`sweep.parameters has ${JSON.stringify(key)}, which is not a key that can be swept`, example);
    const within = (other: string): boolean => storedKeyPath(other).every((part, i) => storedKeyPath(key)[i] === part);
    const outer = keys.find((other) => other !== key && within(other));
    if (outer !== undefined) refuse(`sweep.parameters has both ${outer} and ${key}, which overlap`, 'Remove one.');
    const texts = values.map((value) => JSON.stringify(value));
    const twice = texts.find((text, i) => texts.indexOf(text) !== i);
    if (twice !== undefined)
      refuse(`sweep.parameters lists ${twice} twice for ${key}`, 'List each value once, with a point as decimal mark.');
  }
}

const combinationsOf = (parameters: Parameters): readonly TrialFile['values'][] =>
  Object.entries(parameters).reduce<readonly TrialFile['values'][]>(
    (all, [key, values]) => all.flatMap((others) => values.map((value) => ({ ...others, [key]: value }))),
    [{}],
  );

function whyIncomparable(files: readonly RunFile[]): string | null {
  if (files.some(({ rl }) => rl !== undefined)) return 'reinforcement learning has no validation loss';
  if (files.some(({ data }) => data !== undefined && !hasValidationData({ data }))) return 'validation is off';
  const [key] =
    Object.entries(LOSS_SETTINGS).find(([, of]) => new Set(files.map((file) => JSON.stringify(of(file)))).size > 1) ??
    [];
  return key === undefined ? null : `they differ in ${keyLabel(key)}, on which the validation loss depends`;
}
