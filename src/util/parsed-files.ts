/**
 * Hands the results of parsing files from one process to another. A host's reader process parses a user's files and
 * records the results. The host adopts them, so that its synchronous code does not parse the same files again.
 */
import { statSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from './attempt.ts';

export interface ParsedFile {
  readonly file: string;
  /** Changes whenever the file does. */
  readonly version: string;
  /** Must survive structured cloning. Each file has one parser. */
  readonly value: unknown;
}

/** The least recently used results are dropped first, and their files are then parsed in place. */
const MAX_ADOPTED = 1_024;

const adopted = new Map<string, ParsedFile>();
let recorded: ParsedFile[] | undefined;

function versionOf(file: string): string | undefined {
  const status = orUndefined(() => statSync(file, { bigint: true }));
  return status && `${status.ino} ${status.size} ${status.ctimeNs}`;
}

/** The adopted result for the file as it is now, or else that of `parse`. */
export function parsedFile<T>(named: string, parse: () => T): T {
  const file = path.resolve(named);
  const known = adopted.get(file);
  const version = known === undefined && recorded === undefined ? undefined : versionOf(file);
  adopted.delete(file);
  if (known !== undefined && known.version === version) {
    adopted.set(file, known);
    return known.value as T;
  }
  const value = parse();
  if (version !== undefined) recorded?.push({ file, version, value });
  return value;
}

/** The results of the calls of {@link parsedFile} that `read` makes synchronously. */
export function recordParsedFiles(read: () => unknown): readonly ParsedFile[] {
  recorded = [];
  try {
    read();
    return recorded;
  } finally {
    recorded = undefined;
  }
}

/** @returns a function that drops the results again */
export function adoptParsedFiles(results: readonly ParsedFile[]): () => void {
  for (const result of results) adopted.set(result.file, result);
  for (const file of [...adopted.keys()].slice(0, -Math.max(MAX_ADOPTED, results.length))) adopted.delete(file);
  return () => {
    for (const { file } of results) adopted.delete(file);
  };
}
