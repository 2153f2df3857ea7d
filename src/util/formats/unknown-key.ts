/** Guesses what the author of a file meant by a key that its schema lacks. */
import { type KeyNames, type KeyPath, standardName, storedPath, writtenPath } from './key-names.ts';

/** The keys that a file may contain. All paths are in stored names. */
export interface KnownKeys {
  readonly names: KeyNames;
  readonly keysAt: (path: KeyPath) => readonly string[];
  /** A further note if `given` is another spelling of the key `meant`, which is dotted and in standard names. */
  readonly noteOn?: ((given: string, meant: string) => string | undefined) | undefined;
}

/** Far more than any known key has. */
const MAX_COMPARED_CHARS = 100;

/** Ignores the differences between camelCase, snake_case and kebab-case. */
export const foldKey = (key: string): string => key.toLowerCase().replace(/[_-]/g, '');

/**
 * @param path the mapping that has the key
 * @param explain advice that takes precedence over guesses from similar spellings
 */
export function unknownKeyRemedy(given: string, path: KeyPath, known: KnownKeys, explain?: string): string {
  const standardOf = (key: string): string => standardName(known.names, path, key);
  const stored = known.keysAt(path);
  const standard = stored.map(standardOf);
  const spellings = [...standard, ...stored];
  const respelled = spellings.find((name) => foldKey(name) === foldKey(given));
  if (respelled !== undefined && respelled !== given) {
    const meant = standardOf(respelled);
    const note = known.noteOn?.(given, [...writtenPath(known.names, path), meant].join('.'));
    return `Did you mean ${meant}?${note === undefined ? '' : ` ${note}`}`;
  }
  if (explain !== undefined) return explain;
  // Inside braces, YAML reads `steps:5` as a key without a value.
  if (given.includes(':') && spellings.includes(given.split(':', 1)[0]!)) return 'Put a space after the colon.';
  // The manual names a nested key with dots.
  const parts = given.split('.');
  if (parts.length > 1 && spellings.includes(parts[0]!))
    return `Write it as nested keys: ${parts.join(': { ')}: VALUE${' }'.repeat(parts.length - 1)}.`;
  // A prefix, such as `hours` for `hoursPerDay`, is a better match than a small edit distance.
  const longer =
    given.length >= 3 ? spellings.find((name) => name.toLowerCase().startsWith(given.toLowerCase())) : undefined;
  const edits = spellings.map((name) => editDistance(name, given.slice(0, MAX_COMPARED_CHARS)));
  const nearest = spellings[edits.indexOf(Math.min(...edits))]!;
  const places = placesOf(given, path, known);
  // A key that is valid elsewhere is more likely misplaced than mistyped.
  const maxEdits = Math.min(places.length === 0 ? 3 : 1, given.length - 1);
  const meant = longer ?? (Math.min(...edits) <= maxEdits ? nearest : undefined);
  const elsewhere = places.length === 0 ? [] : [`There is a key ${given} ${places.join(' and ')}.`];
  const here = meant === undefined ? `Known here: ${standard.join(', ')}.` : `Did you mean ${standardOf(meant)}?`;
  return [...elsewhere, here].join(' ');
}

/** Other places where a key is valid: at the top level, or one level below the top or below its current position. */
function placesOf(given: string, path: KeyPath, { names, keysAt }: KnownKeys): readonly string[] {
  const below = (parent: KeyPath) => keysAt(parent).map((key) => [...parent, key]);
  const paths = [[], ...below([]), ...(path.length === 0 ? [] : below(path))];
  return paths
    .filter((other) => keysAt(other).includes(String(storedPath(names, [...other, given]).at(-1))))
    .map((other) => (other.length === 0 ? 'at the top of the file' : `under ${writtenPath(names, other).join('.')}`));
}

/** Levenshtein distance. */
export function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, j) => j);
  for (let i = 1; i <= a.length; i++) {
    const next = [i];
    for (let j = 1; j <= b.length; j++) {
      next.push(Math.min(next[j - 1]! + 1, row[j]! + 1, row[j - 1]! + (a[i - 1] === b[j - 1] ? 0 : 1)));
    }
    row = next;
  }
  return row[b.length]!;
}
