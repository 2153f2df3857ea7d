import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { parseYaml } from '../formats/yaml-document.ts';
import { aliasesOf } from '../util/aliases.ts';
import { isMapping } from './defaults/table-defaults.ts';
import { keyLabel } from './key-names.ts';
import { runFileSchema } from './run-file.ts';

/** Mappings whose keys are the user's own names, not settings. */
const OPEN_MAPPINGS: ReadonlySet<string> = new Set([
  'model.config',
  'model.tensors',
  'model.published',
  'data.columns',
  'question.columns',
  'outer.siteWeights',
  'rl.reward.schema',
]);

function leavesOf(value: unknown, key = ''): readonly (readonly [string, unknown])[] {
  if (!isMapping(value) || OPEN_MAPPINGS.has(key) || Object.keys(value).length === 0) return [[key, value]];
  return Object.entries(value).flatMap(([name, inner]) => leavesOf(inner, key === '' ? name : `${key}.${name}`));
}

/** Reads a file that has passed validation, without adding defaults. */
const ANY_RUN_FILE = {
  file: 'run.yaml',
  schema: z.looseObject({}),
  code: 'HELIO-1001',
  published: 'schema/run.schema.json',
} as const;

/** Every file from `writeRunFile` has all these keys. */
const GENERATED_MARKS = ['name', 'seed', 'sample.temperature', 'energy.wattsPerCore', 'energy.intensityGPerKWh'];
/** Such a file lists the defaults of these sections only once they no longer depend on the data. */
const PROVISIONAL = /^(inner|outer|stop|evaluation|checkpoints)\./;
/** It then has these keys, which belong to optimizers that exclude each other. */
const RESOLVED_MARKS = ['inner.muonMomentum', 'inner.sgdMomentum', 'outer.momentumPeriod', 'outer.adaptivity'];
/** Keys that have no default, so they are the author's even in a resolved file. */
const WITHOUT_DEFAULT = /^(market\.|tasks$|stop\.(tokens|loss|patience)$|outer\.siteWeights$)/;

/**
 * The values that the author of a run file chose, by dotted key in stored names. A resolved file (a stored run.yaml, or the result of
 * `loadRunFile`) also lists every default, so only the values that cannot be defaults count there.
 */
export function writtenKeys(source: string): ReadonlyMap<string, unknown> {
  const written = new Map(leavesOf(parseYaml(source, { ...ANY_RUN_FILE, aliases: aliasesOf('run file') })));
  const isResolved = RESOLVED_MARKS.every((key) => written.has(key));
  if (!isResolved && !GENERATED_MARKS.every((key) => written.has(key))) return written;
  const defaults = new Map(leavesOf(runFileSchema.parse({ data: 'text' })));
  const isChosen = ([key, value]: readonly [string, unknown]): boolean =>
    WITHOUT_DEFAULT.test(key) ||
    (!isResolved && PROVISIONAL.test(key)) ||
    (defaults.has(key) && !isDeepStrictEqual(value, defaults.get(key)));
  return new Map([...written].filter(isChosen));
}

/** Returns a function that spells a key of {@link writtenKeys} as the run file does. */
export function keyLabelsOf(source: string): (key: string) => string {
  const document = parseYaml(source, ANY_RUN_FILE);
  return (key) => keyLabel(key, document);
}
