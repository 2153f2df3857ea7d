import { type Document, isMap, isScalar, isSeq, LineCounter, type Node } from 'yaml';
import type { z } from 'zod';
import type { Alias } from '../aliases.ts';
import type { ErrorCode } from '../errors.ts';
import { LocatedError } from '../located-error.ts';
import { withoutSecrets } from '../secret-text.ts';
import {
  type KeyNames,
  type KeyPath,
  keyNamesOf,
  renamingsAt,
  storedPath,
  withStoredNames,
  writtenPath,
} from './key-names.ts';
import { knownKeys, type SchemaPart, within } from './schema-parts.ts';
import { type KnownKeys, unknownKeyRemedy } from './unknown-key.ts';
import { parseYamlSyntax } from './yaml-syntax.ts';
import { tidyYaml } from './yaml-text.ts';
import { withTypedValues } from './yaml-values.ts';
import { expectedIn, isMissing, reworded } from './zod-messages.ts';

export { editDistance } from './unknown-key.ts';

/** Describes a kind of hand-written YAML file. Errors in such a file are reported with line and column. */
export interface YamlKind<S extends z.ZodType> {
  /** The file name, for messages. */
  readonly file: string;
  readonly schema: S;
  readonly code: ErrorCode;
  /** The path of this file type's published JSON Schema, for error messages. */
  readonly published: string;
  /** The keys and values that have a standard name besides the one in `schema`. */
  readonly aliases?: readonly Alias[];
  /** The remedy for an unknown key that has a meaning elsewhere, such as in another tool. */
  readonly explainUnknown?: (path: KeyPath, value: unknown) => string | undefined;
  readonly noteOn?: KnownKeys['noteOn'];
  /** Valid YAML that sets a top-level key, which an error about that key shows. */
  readonly exampleOf?: (key: string) => string | undefined;
  /** Adds defaults that depend on other keys, before validation. It sees the key names of `schema`. */
  readonly withDefaults?: (value: unknown) => unknown;
}

/** A key that takes one number or boolean has a list. */
export class ListForScalarError extends LocatedError {}

export class UnknownKeyError extends LocatedError {}

/** Maximum nesting depth, because parsing and validation recurse once per level. */
const MAX_DEPTH = 100;

/** YAML text with its syntax tree, which several schemas can validate. */
export interface YamlText {
  readonly source: string;
  readonly lines: LineCounter;
  readonly document: Document.Parsed;
}

export function yamlTextOf(source: string | YamlText): YamlText {
  if (typeof source !== 'string') return source;
  const lines = new LineCounter();
  return { source, lines, document: parseYamlSyntax(source, lines) };
}

/**
 * Parses and validates. Values may be written as people type them; see formats/yaml-values.ts.
 *
 * @param source YAML (or JSON) text
 * @throws HelioError with the kind's code, and file, line and column
 */
export function parseYaml<S extends z.ZodType>(source: string | YamlText, kind: YamlKind<S>): z.output<S> {
  const text = yamlTextOf(source);
  try {
    return parseExactly(text, kind);
  } catch (error) {
    // Retry without pasted code fences and no-break spaces. A valid file is never tidied: there they are content.
    const tidy = tidyYaml(text.source);
    if (tidy === text.source) throw error;
    return parseExactly(yamlTextOf(tidy), kind);
  }
}

/** Also true for a value that contains itself through an alias. */
const isDeeperThan = (depth: number, value: unknown): boolean =>
  typeof value === 'object' &&
  value !== null &&
  (depth === 0 || Object.values(value).some((item) => isDeeperThan(depth - 1, item)));

function parseExactly<S extends z.ZodType>(
  { source, lines, document }: YamlText,
  { file, schema, code, published, aliases = [], explainUnknown, noteOn, exampleOf, withDefaults }: YamlKind<S>,
): z.output<S> {
  const where = (offset: number): string => {
    const { line, col } = lines.linePos(offset);
    return `${file}:${line}:${col}`;
  };
  const refuse = (offset: number, what: string, how: string, Kind = LocatedError): never => {
    throw new Kind(code, `${where(offset)}: `, `${withoutSecrets(what)}.`, withoutSecrets(how));
  };
  const tooDeep = (offset: number): never =>
    refuse(offset, `values are nested more than ${MAX_DEPTH} levels deep`, 'Check that it is the right file.');
  const exhausted = document.errors.find((error) => error.code === 'RESOURCE_EXHAUSTION');
  if (exhausted !== undefined) tooDeep(exhausted.pos[0]);
  const [syntax] = document.errors;
  if (syntax?.code === 'MULTIPLE_DOCS')
    refuse(syntax.pos[0], 'a second YAML document begins here', 'Remove this line, or move the rest to another file.');
  if (syntax !== undefined)
    refuse(
      syntax.pos[0],
      syntax.message.replace(/\.$/, ''),
      syntax.code === 'BAD_DQ_ESCAPE'
        ? 'Put a Windows path in single quotes, or write it with forward slashes.'
        : 'Correct the YAML there.',
    );
  let value: unknown;
  try {
    value = document.toJS({ maxAliasCount: 50 }) ?? {};
  } catch (cause) {
    throw new LocatedError(
      code,
      `${file}: `,
      `${withoutSecrets((cause as Error).message).replace(/\.$/, '')}.`,
      'In YAML, * and << refer to other values. Put text that contains them in quotes.',
      {
        cause,
      },
    );
  }
  if (isDeeperThan(MAX_DEPTH, value)) tooDeep(0);
  const parts = schema as unknown as SchemaPart;
  const names = keyNamesOf(aliases);
  const storedKey = (path: KeyPath): PropertyKey => storedPath(names, path).at(-1)!;
  const written = withTypedValues(parts, value, document.contents, { text: source, refuse, storedKey });
  const offsetOf = (path: KeyPath): number => locate(document.contents, path)?.offset ?? 0;
  value = withStoredNames(names, written, (old, standard) =>
    refuse(
      Math.max(offsetOf(old), offsetOf(standard)),
      `${standard.join('.')} and ${old.join('.')} are two names of one key, and both are set`,
      `Remove ${old.join('.')}, the older name.`,
    ),
  );
  value = withDefaults?.(value) ?? value;
  const result = schema.safeParse(value);
  if (result.success) return result.data;
  const [fault = asWritten(firstFault(result.error), names, written), ...otherUnknown] = unknownKeys(result.error)
    .map((each) => asWritten(each, names, written))
    .toSorted((a, b) => offsetOf(a.key) - offsetOf(b.key));
  const node = locate(document.contents, fault.key);
  const known = { names, noteOn, keysAt: (path: KeyPath) => knownKeys(parts, value, path) };
  const { key, issue } = fault;
  const example = exampleOf?.(String(key[0]));
  const remedy =
    issue.code === 'unrecognized_keys' && known.keysAt(issue.path).length > 0
      ? unknownKeyRemedy(String(key.at(-1)), issue.path, known, explainUnknown?.(key, key.reduce(within, written)))
      : `See ${key[0] === undefined ? 'the list of keys' : `"${String(key[0])}"`} in ${published}.${example === undefined ? '' : ` Example: ${example}`}`;
  const wantsScalar = issue.code === 'invalid_type' && ['number', 'int', 'boolean'].includes(issue.expected);
  const isList = Array.isArray(key.reduce(within, written));
  const isListForScalar = wantsScalar && isList;
  const listRemedy =
    isList && known.keysAt(key).includes('paths') ? `List several files under ${key.join('.')}.paths.` : undefined;
  const others = otherUnknown.map((each) => each.key.join('.')).join(', ');
  return refuse(
    node?.offset ?? 0,
    describeFault(fault, node?.value),
    `${spellingRemedy(fault, node?.value) ?? mappingRemedy(fault, node?.value) ?? listRemedy ?? remedy}${others && ` Other unknown keys include ${others}.`}`,
    issue.code === 'unrecognized_keys' ? UnknownKeyError : isListForScalar ? ListForScalarError : LocatedError,
  );
}

const MAX_UNKNOWN_KEYS = 10;

/** Unknown keys outside unions. Zod lists a mapping's own after those of the mappings in it. */
const unknownKeys = ({ issues }: z.ZodError): readonly Fault[] =>
  issues
    .toSorted((a, b) => a.path.length - b.path.length)
    .flatMap((issue) =>
      issue.code === 'unrecognized_keys'
        ? issue.keys.slice(0, MAX_UNKNOWN_KEYS).map((name) => ({ key: [...issue.path, name], issue }))
        : [],
    )
    .slice(0, MAX_UNKNOWN_KEYS);

/** The fault with its key as the author spelled it, and with the standard names of the accepted values. */
function asWritten({ key, issue }: Fault, names: KeyNames, document: unknown): Fault {
  const message = renamingsAt(names.values, key).reduce(
    (text, { stored, standard }) => text.replace(`"${stored}"`, `"${standard}"`),
    issue.message,
  );
  return { key: writtenPath(names, key, document), issue: { ...issue, message } };
}

type Issue = z.core.$ZodIssue;

/** The most informative issue of a failed validation. */
export interface Fault {
  readonly key: readonly PropertyKey[];
  readonly issue: Issue;
}

/** Picks the issue to report. For nested unions, it comes from the alternative that the user most likely meant. */
export function firstFault({ issues }: z.ZodError): Fault {
  const issue = bestIssue(issues)!;
  return { issue, key: keyOf(issue) };
}

/** Prefers an unknown key, as a misspelled key is also reported as missing. In a union, prefers the deepest match. */
function bestIssue(issues: readonly Issue[]): Issue | undefined {
  const issue = issues.find(({ code }) => code === 'unrecognized_keys') ?? issues[0];
  if (issue?.code !== 'invalid_union') return issue;
  const leaves = issue.errors.flatMap((alternative) => bestIssue(alternative) ?? []);
  const wanted = leaves.flatMap((leaf) => expectedBy(leaf) ?? []);
  // The value matches no keyword: list the keywords and the other accepted types.
  if (wanted.length === leaves.length && leaves.some(({ code }) => code === 'invalid_value'))
    return { ...leaves[0]!, path: issue.path, message: `expected ${[...new Set(wanted)].join(', or ')}` };
  const [best] = leaves.toSorted((a, b) => rank(b) - rank(a));
  return best === undefined ? issue : { ...best, path: [...issue.path, ...best.path] };
}

/** The type that a union alternative expected, if the value is of a different type altogether. */
const expectedBy = (issue: Issue): string | undefined =>
  issue.path.length === 0 && !isMissing(issue) && (issue.code === 'invalid_type' || issue.code === 'invalid_value')
    ? expectedIn(issue)
    : undefined;

/** Deeper issues rank higher. At equal depth, a wrong value outranks a missing key, which outranks unknown keys. */
function rank(issue: Issue): number {
  const weight = issue.code === 'unrecognized_keys' ? 1 / (1 + issue.keys.length) : isMissing(issue) ? 1 : 2;
  return keyOf(issue).length * 3 + weight;
}

const keyOf = (issue: Issue): readonly PropertyKey[] =>
  issue.code === 'unrecognized_keys' ? [...issue.path, ...issue.keys.slice(0, 1)] : issue.path;

/** Messages reach logs, so they quote no credential, and no URL with a user, a query or a fragment. */
const mayBeSecret = (key: Fault['key'], value: unknown): boolean =>
  key.some((part) => /^(token|password|clientSecret)$/.test(String(part))) ||
  withoutSecrets(String(value)) !== String(value) ||
  /\bhttps?:\/\/(?:[^\s/]*@|\S*[?#]\S*=)/i.test(String(value));

/**
 * One sentence without a final period.
 * @param value the offending value, if it is a scalar
 * @param whole what to call the document, if the fault is in no key
 */
export function describeFault({ key, issue }: Fault, value?: unknown, whole = 'the file'): string {
  const name = key.join('.') || whole;
  if (issue.code === 'unrecognized_keys') return `unknown key ${name}`;
  if (isMissing(issue)) return `${name} is missing`;
  const isHidden = value === undefined || mayBeSecret(key, value);
  const shown = isHidden ? '' : ` is ${typeof value === 'number' ? value : JSON.stringify(value)}`;
  return `${name}${shown}: ${reworded(issue, value)}`;
}

/**
 * @param keys dotted, under any of their names
 * @param parent the path of the mapping that holds the keys
 * @returns LINE:COLUMN of the first of `keys` that valid YAML text sets
 */
export function positionOfKey(
  source: string,
  keys: readonly string[],
  aliases: readonly Alias[],
  parent: readonly string[] = [],
): string | undefined {
  const { lines, document } = yamlTextOf(source);
  if (document.errors.length > 0) return undefined;
  const names = keyNamesOf(aliases);
  const written = parent.reduce<unknown>(within, document.toJS());
  const key = keys
    .map((each) => writtenPath(names, storedPath(names, each.split('.')), written))
    .find((path) => path.reduce(within, written) !== undefined);
  if (key === undefined) return undefined;
  const { line, col } = lines.linePos(locate(document.contents, [...parent, ...key])!.offset);
  return `${line}:${col}`;
}

/** The source offset and value of a key, or the offset of its nearest existing parent. */
function locate(
  root: unknown,
  key: readonly PropertyKey[],
): { readonly offset: number; readonly value: unknown } | undefined {
  let node = root as Node | null;
  let offset = node?.range?.[0];
  let value: unknown;
  for (const part of key) {
    value = undefined;
    if (isMap(node)) {
      const pair = node.items.find((item) => isScalar(item.key) && String(item.key.value) === String(part));
      if (pair === undefined) break;
      offset = (pair.key as Node).range?.[0] ?? offset;
      node = pair.value as Node | null;
    } else if (isSeq(node)) {
      node = (node.items[Number(part)] as Node | undefined) ?? null;
      offset = node?.range?.[0] ?? offset;
    } else break;
    value = isScalar(node) ? node.value : undefined;
  }
  return offset === undefined ? undefined : { offset, value };
}

/** For a switch or a `key:value` without its space, where a mapping is expected. */
function mappingRemedy({ key, issue }: Fault, value: unknown): string | undefined {
  if (issue.code !== 'invalid_type' || issue.expected !== 'object' || key.length === 0) return undefined;
  if (value === true) return `To use its default settings, write ${String(key.at(-1))}: {} instead.`;
  return typeof value === 'string' && /^\w+:[^\s/\\]/.test(value) ? 'Put a space after each colon.' : undefined;
}

/** For a rejected `name`, suggests a valid spelling: `my-house` for "My House", `muller` for "Müller". */
function spellingRemedy({ key, issue }: Fault, value: unknown): string | undefined {
  if (key.at(-1) !== 'name' || issue.code !== 'invalid_format' || typeof value !== 'string') return undefined;
  if (mayBeSecret(key, value)) return undefined;
  const unaccented = value
    .toLowerCase()
    .replaceAll('ß', 'ss')
    .normalize('NFKD')
    .replace(/[\p{M}'’]/gu, '');
  const slug = unaccented.match(/[\p{L}\p{N}]+/gu)?.join('-') ?? '';
  // zod gives the pattern as /source/flags.
  const [, source, flags] = /^\/(.*)\/(\w*)$/.exec(issue.pattern ?? '') ?? [];
  if (source === undefined) return undefined;
  return new RegExp(source, flags).test(slug) ? `Write name: ${slug} instead.` : undefined;
}
