import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { upgradeRunFile } from '../../migrations/run-file.ts';
import { aliasesOf } from '../../util/aliases.ts';
import { parseYaml, type YamlText } from '../../util/formats/yaml-document.ts';
import { isMapping, type Mapping } from './defaults/table-defaults.ts';
import { keyLabel } from './key-names.ts';
import { runFileSchema } from './run-file.ts';

/** Mappings whose keys are the user's own names, not settings. */
const OPEN_MAPPINGS: ReadonlySet<string> = new Set([
  'model.config',
  'model.tensors',
  'model.classifier',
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

/** Accepts any mapping, and adds no defaults. */
const ANY_RUN_FILE = {
  file: 'run.yaml',
  schema: z.looseObject({}),
  code: 'HELIO-1001',
  published: 'schema/run.schema.json',
} as const;

/** A run file's keys, in stored names and without defaults. @throws HelioError HELIO-1001 if it is not a YAML mapping */
export const documentIn = (source: string | YamlText, file: string = ANY_RUN_FILE.file): Mapping =>
  parseYaml(source, { ...ANY_RUN_FILE, file, aliases: aliasesOf('run file') });

/** Every file from `writeRunFile` has all these keys. */
const GENERATED_MARKS = ['name', 'seed', 'sample.temperature', 'energy.wattsPerCore', 'energy.intensityGPerKWh'];
/** Such a file lists the defaults of these sections only once they no longer depend on the data. */
const DATA_DEPENDENT = /^(inner|outer|stop|evaluation|checkpoints)\./;
/** Keys that have no default, so they are the author's even in a resolved file. */
const WITHOUT_DEFAULT = /^(market\.|tasks$|stop\.(tokens|loss|patience)$|outer\.siteWeights$)/;

/**
 * The values that the author of a run file chose, by dotted key in stored names. A resolved file (a stored run.yaml, or the result of
 * `loadRunFile`) also lists every default, so only the values that cannot be defaults count there.
 */
export function writtenKeys(source: string | YamlText): ReadonlyMap<string, unknown> {
  const document = upgradeRunFile(documentIn(source), ANY_RUN_FILE.file);
  const written = new Map(leavesOf(document));
  const isResolved = document.format !== undefined;
  if (!isResolved && !GENERATED_MARKS.every((key) => written.has(key))) return written;
  const defaults = new Map(leavesOf(runFileSchema.parse({ data: 'text' })));
  const isChosen = ([key, value]: readonly [string, unknown]): boolean =>
    WITHOUT_DEFAULT.test(key) ||
    (!isResolved && DATA_DEPENDENT.test(key)) ||
    (defaults.has(key) && !isDeepStrictEqual(value, defaults.get(key)));
  return new Map([...written].filter(isChosen));
}

/** Returns a function that spells a key of {@link writtenKeys} as the run file does. */
export function keyLabelsOf(source: string | YamlText): (key: string) => string {
  const document = parseYaml(source, ANY_RUN_FILE);
  return (key) => keyLabel(key, document);
}
