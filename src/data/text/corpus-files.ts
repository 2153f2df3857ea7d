import { existsSync, globSync, statSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { portablePath } from '../../util/platform/files.ts';

/** Finds the files of a corpus by path, folder or glob, and determines their format from their extensions. */

export const GLOB = /[*?[{]/;

/** A file holds either one document, or one record per line. */
export type CorpusKind = 'text' | 'lines';

/** Whether a file is CSV, TSV or a workbook, by its extension. */
export const isTableFile = (file: string): boolean => /\.[ct]sv(\.(gz|zst))?$|\.xlsx$/i.test(file);

/** By extension. `.json` holds records, in an array or one per line; an unknown extension means plain text. */
export const kindOf = (file: string): CorpusKind =>
  /\.(jsonl|ndjson|json)(\.(gz|zst))?$|\.parquet$/i.test(file) || isTableFile(file) ? 'lines' : 'text';

export type CorpusCompression = 'gzip' | 'Zstandard' | 'Parquet';

/** The compressed format that must be decoded before a file can be read at arbitrary offsets. */
export function compressionOf(file: string): CorpusCompression | undefined {
  const ending = path.extname(file).toLowerCase();
  return ending === '.gz' ? 'gzip' : ending === '.zst' ? 'Zstandard' : ending === '.parquet' ? 'Parquet' : undefined;
}

/** The files that are read from a folder. */
const IN_FOLDERS = ['**/*.{txt,md,jsonl,ndjson,parquet}', '**/*.{txt,md,jsonl,ndjson,json}.{gz,zst}'];

/**
 * The files that a path, folder or glob matches, sorted by name.
 *
 * @param base the folder that relative patterns start from; glob characters in its own name are literal
 * @throws HelioError HELIO-1003 for a folder from `save_to_disk`, and if nothing matches, unless `none` allows that
 */
export function filesOf(
  pattern: string,
  base: string,
  none: 'is an error' | 'may be none' = 'is an error',
): readonly string[] {
  const absolute = path.resolve(base, pattern);
  // An existing file such as `notes [draft].txt` is not treated as a glob.
  const found =
    GLOB.test(pattern) && !existsSync(absolute) ? globSync(pattern, { cwd: base }).map(portablePath).sort() : [pattern];
  const files = found.flatMap((name) => {
    const file = path.resolve(base, name);
    const stat = statSync(file, { throwIfNoEntry: false });
    if (stat === undefined) return [];
    if (!stat.isDirectory()) return [file];
    const usual = globSync(IN_FOLDERS, { cwd: file });
    // Beside other text, plain .json files are more often metadata than data.
    const inside = (usual.length > 0 ? usual : globSync('**/*.json', { cwd: file })).map(portablePath).sort();
    refuseSavedDataset(name, file, inside);
    return inside.map((each) => path.join(file, each));
  });
  if (files.length > 0 || none === 'may be none') return files;
  const named = pattern === absolute ? pattern : `${pattern} (${absolute})`;
  if (found.some((name) => existsSync(path.resolve(base, name))))
    throw new HelioError(
      'HELIO-1003',
      `The corpus ${named} is a folder without text files.`,
      'In a folder, .txt, .md, .jsonl, .ndjson, .json and .parquet files are read, also compressed (.gz, .zst). List other files individually, or with a pattern such as texts/*.rst.',
    );
  throw new HelioError(
    'HELIO-1003',
    `The corpus ${named} matches no file.`,
    "Correct the path. Relative paths start at the run file's folder or, for --data, at the current directory.",
  );
}

/** `save_to_disk` writes the rows as Arrow files. The JSON files beside them are metadata. */
function refuseSavedDataset(name: string, folder: string, inside: readonly string[]): void {
  const splits = inside
    .filter((file) => path.posix.basename(file) === 'state.json')
    .map((file) => path.posix.dirname(file))
    .filter((split) => globSync('*.arrow', { cwd: path.join(folder, split) }).length > 0);
  if (splits.length === 0) return;
  const saved = path.join(name, splits.find((split) => path.posix.basename(split) === 'train') ?? splits[0]!);
  throw new HelioError(
    'HELIO-1003',
    `The folder ${name} was written by save_to_disk, and its Arrow files cannot be read.`,
    `Convert it in Python, and name the new file: datasets.load_from_disk(${JSON.stringify(saved)}).to_parquet("data.parquet")`,
  );
}
