/** Applies settings from a command line to a run file, as if its author had written them there. */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { parseDocument, stringify } from 'yaml';
import { isTemplateText } from '../../data/chat/template.ts';
import { HelioError } from '../../util/errors.ts';
import { UnknownKeyError } from '../../util/formats/yaml-document.ts';
import { problemOf } from '../../util/located-error.ts';
import { portablePath } from '../../util/platform/files.ts';
import { withoutSecrets } from '../../util/secret-text.ts';
import { withImageShorthand } from './defaults/image-shorthand.ts';
import { isMapping, type Mapping } from './defaults/table-defaults.ts';
import { keyLabel, storedKeyPath, withStandardKeys } from './key-names.ts';
import { isUrl, pathKindOf } from './path-keys.ts';
import { parseRunFile, type RunFileSource } from './run-file.ts';
import { readSource } from './source-file.ts';
import { documentIn } from './written-keys.ts';

export interface Override {
  /** How the user gave it, for messages: `--lr 2e-4`. */
  readonly flag: string;
  /** Dotted, under any of its names. */
  readonly key: string;
  /** Null removes the key. Relative paths start at the working directory. */
  readonly value: unknown;
}

export const readDocument = (file: RunFileSource): Mapping =>
  typeof file === 'string' ? documentIn(sourceOf(file), file) : documentIn(file.text, file.file);

const sourceOf = (file: string): string =>
  readSource(file, { code: 'HELIO-1001', what: 'run file', where: 'Check its path.' });

/** Without a leading zero, and without a point that may separate thousands. The schema reads those. */
const PLAIN_NUMBER = /^(?![1-9]\d{0,2}\.\d{3}$)-?(?:0|[1-9]\d*|(?=\.))(?:\.\d+)?(?:e[+-]?\d+)?$/i;

/**
 * Reads the value of `key=value`. Text needs no quotes, so only lists, mappings and quoted text are parsed as YAML.
 * @throws HelioError HELIO-1006
 */
export function parseValue(text: string, flag: string): unknown {
  if (PLAIN_NUMBER.test(text) && Number.isFinite(Number(text))) return Number(text);
  if (!/^(?:[[{"']|(?:true|false|null)$)/.test(text)) return text;
  const document = parseDocument(text);
  if (document.errors.length === 0 && !/[[{,\s][*&]/.test(text.replace(/"[^"]*"|'[^']*'/g, ''))) return document.toJS();
  throw new HelioError(
    'HELIO-1006',
    `${withoutSecrets(flag)}: the value is not valid YAML.`,
    'Write a list as [a, b], and a section as {key: value}. Put other text that has [, { or * in double quotes.',
  );
}

/**
 * @param file undefined if the overrides are the whole run
 * @param written the document of `file`
 * @returns the run file's keys in standard names. Its relative paths start at the folder of `file`.
 * @throws HelioError HELIO-1001 that names the flag, or the line of the file, that makes the run invalid
 */
export function withOverrides(file: string | undefined, written: Mapping, overrides: readonly Override[]): object {
  const folder = file === undefined ? process.cwd() : path.dirname(path.resolve(file));
  const documents = [written];
  for (const override of overrides) documents.push(withOverride(documents.at(-1)!, override, folder));
  const result = withStandardKeys(documents.at(-1)!);
  // A sweep is valid if its trials are, which `readSweep` checks.
  if ('sweep' in result) return result;
  const errorIn = (source: string): HelioError | undefined => {
    try {
      parseRunFile(source, file ?? 'run', undefined, (document) => withImageShorthand(document, folder));
      return undefined;
    } catch (error) {
      if (error instanceof HelioError) return error;
      throw error;
    }
  };
  const errorAfter = (count: number): HelioError | undefined =>
    errorIn(count === 0 && file !== undefined ? sourceOf(file) : stringify(withStandardKeys(documents[count]!)));
  const error = errorAfter(overrides.length);
  if (error === undefined) {
    // Removing a misspelled key would leave the intended one in place. Setting it shows whether there is such a key.
    for (const [i, override] of overrides.entries()) {
      if (override.value !== null || hasKey(documents[i], override.key)) continue;
      const probed = withOverride(documents.at(-1)!, { ...override, value: 1 }, folder);
      const unknown = errorIn(stringify(withStandardKeys(probed)));
      if (unknown instanceof UnknownKeyError)
        throw new HelioError(unknown.code, `${withoutSecrets(override.flag)}: ${problemOf(unknown)}`, unknown.remedy);
    }
    return result;
  }
  // The cause is the last override without which the error would be another.
  for (let count = overrides.length - 1; count >= 0; count--) {
    const earlier = errorAfter(count);
    if (earlier === undefined || problemOf(earlier) !== problemOf(error))
      throw new HelioError(error.code, `${withoutSecrets(overrides[count]!.flag)}: ${problemOf(error)}`, error.remedy);
    if (count === 0 && file !== undefined) throw earlier;
  }
  throw new HelioError(error.code, problemOf(error), error.remedy);
}

const hasKey = (document: unknown, key: string): boolean =>
  storedKeyPath(key).reduce((section, name) => Object(section)[name], document) !== undefined;

function withOverride(document: Mapping, { flag, key, value }: Override, folder: string): Mapping {
  const refuse = (what: string, remedy: string): never => {
    throw new HelioError('HELIO-1001', `${withoutSecrets(flag)}: ${what}.`, remedy);
  };
  const keyPath = storedKeyPath(key);
  const swept = Object.keys(Object(Object(document.sweep).parameters)).find((other) =>
    storedKeyPath(other).every((part, i) => (keyPath[i] ?? part) === part),
  );
  if (swept !== undefined && value !== null) refuse(`sweep.parameters also sets ${swept}`, 'Remove one of them.');
  const expanded = keyPath[0] === 'data' && keyPath.length > 1 ? withDataSection(document, folder) : document;
  return withWrittenValue(expanded, keyPath, rebased(value, keyPath.join('.'), folder) ?? undefined, (section) =>
    refuse(`${keyLabel(section)} has no key or item ${keyPath[section.split('.').length]}`, 'Set its whole value.'),
  ) as Mapping;
}

/** Writes `data: PATH` as a section, which can take further keys. */
function withDataSection(document: Mapping, folder: string): Mapping {
  const expanded = withImageShorthand(document, folder) as Mapping;
  return typeof expanded.data === 'string' ? { ...expanded, data: { paths: expanded.data } } : expanded;
}

/** Makes the paths in the value of `key` start at `folder`, instead of at the working directory. */
function rebased(value: unknown, key: string, folder: string): unknown {
  if (Array.isArray(value)) return value.map((item) => rebased(item, key, folder));
  if (isMapping(value))
    return Object.fromEntries(
      Object.entries(value).map(([name, each]) => [name, rebased(each, `${key}.${name}`, folder)]),
    );
  const kind = /^rl\.reward\.(file|folder)$/.test(key) ? 'code' : pathKindOf(key.replace(/\.\d+\b/g, ''));
  if (typeof value !== 'string' || kind === undefined || isUrl(value) || path.isAbsolute(value)) return value;
  const isHubName = (kind === 'model' || kind === 'template') && !existsSync(value);
  if (folder === process.cwd() || isHubName || (kind === 'template' && isTemplateText(value))) return value;
  const relative = path.relative(folder, value);
  return path.isAbsolute(relative) ? relative : `./${portablePath(relative)}`;
}

/**
 * A copy of a run file's document in which a key has the value. Undefined removes the key.
 * @param keyPath in stored names, of which `depth` parts lead to `section`
 * @param refuse throws for a dotted key on the way that is neither a section nor a list with that item
 */
export function withWrittenValue(
  section: unknown,
  keyPath: readonly string[],
  value: unknown,
  refuse: (section: string) => never,
  depth = 0,
): unknown {
  if (depth === keyPath.length) return value;
  if (section === undefined && value === undefined) return undefined;
  const [at, name] = [keyPath.slice(0, depth).join('.'), keyPath[depth]!];
  const written = at === 'model' && typeof section === 'string' ? { base: section, lora: {} } : (section ?? {});
  const isItem = Array.isArray(written) && /^\d+$/.test(name) && Object.hasOwn(written, name);
  if (!isMapping(written) && !isItem) return refuse(at);
  const before = Object.hasOwn(written, name) ? (written as Mapping)[name] : undefined;
  const after = withWrittenValue(before, keyPath, value, refuse, depth + 1);
  const entries = Object.entries({ ...written, [name]: after }).filter(([, each]) => each !== undefined);
  return isItem ? entries.map(([, item]) => item) : Object.fromEntries(entries);
}
