import { existsSync, globSync, statSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';

/** Finds the files of a corpus by path, folder or glob, and tells their format by their endings. */

/** Whether a path is a glob. */
export const GLOB = /[*?[{]/;

/** What a file holds: one text, or a document a line. */
export type CorpusKind = 'text' | 'lines';

/** By the ending. `.json` holds records, in an array or one per line; anything unknown is one text. */
export const kindOf = (file: string): CorpusKind =>
  /\.(jsonl|ndjson|json)(\.(gz|zst))?$|\.parquet$/i.test(file) ? 'lines' : 'text';

export type Packing = 'gzip' | 'Zstandard' | 'Parquet';

/** How a file has to be unpacked before it can be read at any offset. */
export function packingOf(file: string): Packing | undefined {
  const ending = path.extname(file).toLowerCase();
  return ending === '.gz' ? 'gzip' : ending === '.zst' ? 'Zstandard' : ending === '.parquet' ? 'Parquet' : undefined;
}

/** Files that are taken from a folder. */
const IN_FOLDERS = ['**/*.{txt,md,jsonl,ndjson,parquet}', '**/*.{txt,md,jsonl,ndjson,json}.{gz,zst}'];

/**
 * Files that a path, a folder or a glob names, in order of their names.
 *
 * @param base folder that a relative one starts from; what is in its own name is no pattern
 * @throws HelioError HELIO-1003 when there are none, unless there may be none
 */
export function filesOf(
  pattern: string,
  base: string,
  none: 'is an error' | 'may be none' = 'is an error',
): readonly string[] {
  const absolute = path.resolve(base, pattern);
  // A file such as `notes [draft].txt` is named by itself.
  const found = GLOB.test(pattern) && !existsSync(absolute) ? globSync(pattern, { cwd: base }).sort() : [pattern];
  const files = found.flatMap((name) => {
    const file = path.resolve(base, name);
    const stat = statSync(file, { throwIfNoEntry: false });
    if (stat === undefined) return [];
    if (!stat.isDirectory()) return [file];
    const usual = globSync(IN_FOLDERS, { cwd: file });
    // Beside other text, plain .json files are more often metadata than data.
    const inside = (usual.length > 0 ? usual : globSync('**/*.json', { cwd: file })).sort();
    return inside.map((each) => path.join(file, each));
  });
  if (files.length > 0 || none === 'may be none') return files;
  const named = pattern === absolute ? pattern : `${pattern} (${absolute})`;
  if (found.some((name) => existsSync(path.resolve(base, name))))
    throw new HelioError(
      'HELIO-1003',
      `The corpus ${named} is a folder without text.`,
      'Of a folder, files are read that end in .txt, .md, .jsonl, .ndjson, .json or .parquet, and packed ones (.gz, .zst). Name others one by one, or with a pattern such as texts/*.rst.',
    );
  throw new HelioError(
    'HELIO-1003',
    `The corpus ${named} matches no file.`,
    'Correct the path. Relative ones start at the folder of the run file; after --data, at the folder that you are in.',
  );
}
