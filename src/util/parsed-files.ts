/**
 * Hands the results of parsing files from one process to another. A host's reader process parses a user's files and
 * records the results. The host adopts them, so that its synchronous code does not parse the same files again.
 */
import { statSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from './attempt.ts';

export interface ParsedFile {
  /** Identifies the file, and which of its results this is. */
  readonly key: string;
  /** Changes whenever the file does. */
  readonly version: string;
  /** Must survive structured cloning. */
  readonly value: unknown;
}

/** The least recently used results are dropped first, and their files are then parsed in place. */
const MAX_ADOPTED = 1_024;

const adopted = new Map<string, ParsedFile>();
/** Results that stay until their last holder releases them. Several runs may share a base model. */
const held = new Map<string, { readonly result: ParsedFile; readonly holders: number }>();
let recorded: Map<string, ParsedFile> | undefined;

const keyOf = (file: string, aspect: string): string => `${path.resolve(file)}\0${aspect}`;

function versionOf(file: string): string | undefined {
  const status = orUndefined(() => statSync(file, { bigint: true }));
  return status && `${status.ino} ${status.size} ${status.ctimeNs}`;
}

/**
 * The adopted result for the file as it is now, or else that of `parse`.
 * @param aspect tells the results of one file apart, such as its header and its checksum
 */
export function parsedFile<T>(file: string, parse: () => T, aspect = ''): T {
  const key = keyOf(file, aspect);
  const known = [recorded?.get(key), adopted.get(key), held.get(key)?.result].filter((each) => each !== undefined);
  const version = known.length === 0 && recorded === undefined ? undefined : versionOf(file);
  const current = known.find((each) => each.version === version);
  if (adopted.delete(key) && current !== undefined) adopted.set(key, current);
  if (current !== undefined) return current.value as T;
  const value = parse();
  if (version !== undefined) recorded?.set(key, { key, version, value });
  return value;
}

/** Whether {@link adoptParsedFiles} has received the result for the file as it is now. */
export function isAdopted(file: string): boolean {
  const known = adopted.get(keyOf(file, ''));
  return known !== undefined && known.version === versionOf(file);
}

/** The results of the calls of {@link parsedFile} that `read` makes synchronously. */
export function recordParsedFiles(read: () => unknown): readonly ParsedFile[] {
  recorded = new Map();
  try {
    read();
    return [...recorded.values()];
  } finally {
    recorded = undefined;
  }
}

/** Adopts small results, until newer ones displace them. */
export function adoptParsedFiles(results: readonly ParsedFile[]): void {
  for (const result of results) {
    adopted.delete(result.key);
    adopted.set(result.key, result);
  }
  for (const key of [...adopted.keys()].slice(0, -MAX_ADOPTED)) adopted.delete(key);
}

/** Adopts results of any size. @returns a function that releases them */
export function holdParsedFiles(results: readonly ParsedFile[]): () => void {
  for (const result of results) held.set(result.key, { result, holders: (held.get(result.key)?.holders ?? 0) + 1 });
  const keys = results.map(({ key }) => key);
  return () => {
    for (const key of keys.splice(0)) {
      const { result, holders } = held.get(key)!;
      if (holders === 1) held.delete(key);
      else held.set(key, { result, holders: holders - 1 });
    }
  };
}
