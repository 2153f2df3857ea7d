import path from 'node:path';
import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import { shownName } from '../reading-report.ts';
import type { DatasetName } from './dataset-name.ts';

/**
 * Finds the files of a data set's configuration and split. No I/O. The rules are those of the `datasets` library
 * (data_files.py, utils/metadata.py): `configs` in the data set card first, then the names of folders and files.
 */

const globs = z.union([z.string().transform((glob) => [glob]), z.array(z.string())]);
const configsSchema = z.array(
  z.object({
    config_name: z.coerce.string(),
    data_dir: z.string().nullish(),
    data_files: z.union([globs, z.array(z.object({ split: z.coerce.string(), path: globs }))]).nullish(),
    default: z.boolean().nullish(),
    filters: z.unknown().optional(),
  }),
);
type CardConfig = z.infer<typeof configsSchema>[number];

/** Paths of files by split. */
type Splits = ReadonlyMap<string, readonly string[]>;

export interface SplitFiles extends Pick<DatasetName, 'config' | 'split'> {
  readonly paths: readonly string[];
}

const DATA_FILE = /\.(parquet|arrow|jsonl?|ndjson|csv|tsv|txt|xml|tar|zip|gz|zst|bz2|xz)$/i;
const METADATA = /(^|\/)(config|dataset_infos?|dataset_dict)\.json$|(^|\/)dummy_data\.zip$/;
const HIDDEN = /(^|\/)(\.|__[^/]*\/)/;
const MAX_LISTED = 50;

/**
 * @param cardConfigs `configs` of the data set card, unchecked
 * @param allPaths of all files in the repository
 * @throws HelioError HELIO-1003 when there is no such configuration or split; the message lists those that exist
 */
export function filesOfSplit(name: DatasetName, cardConfigs: unknown, allPaths: readonly string[]): SplitFiles {
  const paths = allPaths.filter((at) => DATA_FILE.test(at) && !METADATA.test(at) && !HIDDEN.test(at)).sort();
  if (name.glob !== undefined) return { paths: matching([name.glob, `${name.glob}/**`], paths) };
  const config = chooseConfig(name, configsOf(name, cardConfigs));
  if (config.filters != null)
    throw datasetError(
      name,
      'filters its rows in its card, which is not supported',
      'Export the filtered rows to a file.',
    );
  const splits = splitsOf(config, paths);
  const { split = 'train' } = name;
  const files = splits.get(split);
  if (files !== undefined) return { config: config.config_name, split, paths: files };
  throw datasetError(
    name,
    `has no split ${shownName(split)} in configuration ${shownName(config.config_name)}; it has ${listed([...splits.keys()])}`,
    'Name one of them: split=SPLIT.',
  );
}

/** The `configs` that describe the Hub's conversion to Parquet, whose files are `CONFIG/SPLIT/NNNN.parquet`. */
export function convertedConfigs(paths: readonly string[]): unknown {
  const parts = paths.map((at) => at.split('/')).filter((at) => at.length === 3 && at[2]!.endsWith('.parquet'));
  return [...Map.groupBy(parts, ([config]) => config!)].map(([config, files]) => ({
    config_name: config,
    // A split of over 10,000 files continues in SPLIT-part1 and so on.
    data_files: [...Map.groupBy(files, ([, split]) => split!.replace(/-part\d+$/, ''))].map(([split, own]) => ({
      split,
      path: [...new Set(own.map(([, folder]) => `${config}/${folder}/*.parquet`))],
    })),
  }));
}

function configsOf(name: DatasetName, cardConfigs: unknown): readonly CardConfig[] {
  const { data } = configsSchema.safeParse(cardConfigs ?? []);
  if (data === undefined)
    throw datasetError(
      name,
      'has a card whose "configs" cannot be read',
      'Name its files: OWNER/NAME/FOLDER/*.parquet.',
    );
  return data.length === 0 ? [{ config_name: 'default' }] : data;
}

function chooseConfig(name: DatasetName, configs: readonly CardConfig[]): CardConfig {
  const fitting = configs.filter((config) =>
    name.config === undefined
      ? configs.length === 1 || config.default === true || config.config_name === 'default'
      : config.config_name === name.config,
  );
  if (fitting.length === 1) return fitting[0]!;
  const missing = name.config === undefined ? 'default configuration' : `configuration ${shownName(name.config)}`;
  const names = listed(configs.map((config) => config.config_name));
  throw datasetError(name, `has no ${missing}; it has ${names}`, 'Name one of them: OWNER/NAME?config=CONFIG.');
}

function splitsOf({ data_dir: folder, data_files: files }: CardConfig, paths: readonly string[]): Splits {
  const base = path.posix.join('.', folder ?? '', '/').replace(/^\.\//, '');
  if (files == null)
    return inferSplits(
      paths.filter((at) => at.startsWith(base)),
      base,
    );
  const inBase = (own: readonly string[]) =>
    matching(
      own.map((glob) => path.posix.join(base, glob)),
      paths,
    );
  if (files.every((file) => typeof file === 'string')) return new Map([['train', inBase(files)]]);
  return new Map(files.map((entry) => [entry.split, inBase(entry.path)]));
}

const SHARDED = /^data\/([^/]+)-\d{5}-of-\d{5}[^/]*\.[^/]*$/;
const BOUNDARIES = ['(^|/)', '[-._ 0-9]'].flatMap((before) =>
  ['($|/)', '[-._ 0-9]'].map((after) => [before, after] as const),
);
const KEYWORDS = {
  train: 'train|training',
  validation: 'validation|valid|dev|val',
  test: 'test|testing|eval|evaluation',
};

function inferSplits(paths: readonly string[], base: string): Splits {
  const relative = (at: string): string => at.slice(base.length);
  const sharded = paths.filter((at) => SHARDED.test(relative(at)));
  if (sharded.length > 0) return Map.groupBy(sharded, (at) => SHARDED.exec(relative(at))![1]!);
  for (const partOf of [path.posix.dirname, path.posix.basename]) {
    const splits = Object.entries(KEYWORDS).flatMap(([split, words]) => {
      // Same order as in `datasets`: by keyword, then by the keyword's position in the name.
      const patterns = words
        .split('|')
        .flatMap((word) => BOUNDARIES.map(([before, after]) => new RegExp(before + word + after)));
      const files = [
        ...new Set(patterns.flatMap((pattern) => paths.filter((at) => pattern.test(partOf(relative(at)))))),
      ];
      return files.length === 0 ? [] : [[split, files] as const];
    });
    if (splits.length > 0) return new Map(splits);
  }
  return new Map([['train', paths]]);
}

function matching(patterns: readonly string[], paths: readonly string[]): readonly string[] {
  return [...new Set(patterns.flatMap((glob) => paths.filter(globMatcher(glob))))];
}

/** Globs as in `fsspec`. They come from an untrusted card, so the matcher does not backtrack. */
function globMatcher(glob: string): (file: string) => boolean {
  const tokens = glob.match(/\*\*\/|\*+|\[[^\]]+\]|./gs) ?? [];
  const prefix = /^[^*?[]*/.exec(glob)![0];
  return (file) => {
    if (!file.startsWith(prefix)) return false;
    // reached[n]: the tokens so far can match the first n characters.
    let reached = Array.from({ length: file.length + 1 }, (_, n) => n === 0);
    for (const token of tokens) {
      const first = reached.indexOf(true);
      if (first === -1) return false;
      const next: boolean[] = [];
      for (let n = 0; n <= file.length; n++) {
        const last = file[n - 1];
        if (token === '**/') next.push(reached[n]! || (n > first && last === '/'));
        else if (token === '**') next.push(n >= first);
        else if (token[0] === '*') next.push(reached[n]! || (next[n - 1] === true && last !== '/'));
        else next.push(reached[n - 1] === true && matchesCharacter(token, last!));
      }
      reached = next;
    }
    return reached[file.length]!;
  };
}

function matchesCharacter(token: string, character: string): boolean {
  if (token === '?') return character !== '/';
  if (token.length === 1) return token === character;
  const isNegated = token[1] === '!';
  const ranges = token.slice(isNegated ? 2 : 1, -1).match(/.-.|./gs) ?? [];
  return ranges.some((range) => range[0]! <= character && character <= range.at(-1)!) !== isNegated;
}

function listed(names: readonly string[]): string {
  const more = names.length > MAX_LISTED ? ` and ${names.length - MAX_LISTED} more` : '';
  return names.slice(0, MAX_LISTED).map(shownName).join(', ') + more || 'none';
}

export const datasetError = ({ repo }: DatasetName, why: string, remedy: string): HelioError =>
  new HelioError('HELIO-1003', `The data set ${repo} ${why}.`, remedy);
