/** Searches a folder for training data, and groups the files into data sets that one run can read. */
import { type Dirent, existsSync, readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { isSplitName } from '../../../data/images/listing.ts';
import { type FolderSplit, splitsOfFolder } from '../../../data/text/folder-splits.ts';
import { HelioError } from '../../../util/errors.ts';
import { editDistance } from '../../../util/formats/yaml-document.ts';
import { type FileContent, inspectFile } from './inspect-file.ts';

export interface FoundImages {
  readonly folder: string;
  readonly files: readonly string[];
  readonly bytes: number;
}

/** A subfolder with this share of the images is the data set, and the others are logos or screenshots. */
const MAIN_SHARE = 0.8;
const MIN_IMAGES_PER_CLASS = 2;

/**
 * @param images absolute paths of the image files under `place`
 * @returns the folder with at least two class folders, or with splits; undefined where there is none
 */
export function findImageFolder(place: string, images: readonly string[]): FoundImages | undefined {
  const groups = Map.groupBy(
    images.filter((file) => file !== place && path.dirname(file) !== place),
    (file) => path.relative(place, file).split(path.sep)[0]!,
  );
  const hasSplits = [...groups.keys()].filter(isSplitName).length > 1;
  const [name, largest] = [...groups].sort(([, a], [, b]) => b.length - a.length)[0] ?? [];
  if (name === undefined || largest === undefined) return undefined;
  const filled = [...groups.values()].filter(({ length }) => length >= MIN_IMAGES_PER_CLASS);
  if (!hasSplits && (filled.length < 2 || largest.length >= MAIN_SHARE * images.length)) {
    const inner = findImageFolder(path.join(place, name), largest);
    if (inner !== undefined) return inner;
  }
  if (filled.length < 2 && !hasSplits) return undefined;
  return { folder: place, files: images, bytes: images.reduce((sum, file) => sum + statSync(file).size, 0) };
}

export interface DataSet {
  readonly kind: 'text' | 'conversations' | 'table' | 'images';
  /** Absolute paths. For images: a folder, or the IDX files of the images and of their labels. */
  readonly files: readonly string[];
  readonly bytes: number;
  /** For text: the files of its validation split. */
  readonly validation?: readonly string[];
  /** The field of JSON Lines or Parquet that is read, where it is not the default. */
  readonly field?: string | undefined;
  /** For text: whether the records are prompts with answers, such as instructions or preference pairs. */
  readonly hasPrompts?: boolean;
  /** For images: their count, followed for IDX files by channels (optional), height and width. */
  readonly shape?: readonly number[];
}

export interface SkippedFile {
  readonly file: string;
  /** Why the file cannot be used, worded to follow the file's name in a sentence. */
  readonly reason: string;
}

export interface FoundData {
  /** The data sets found, largest first. */
  readonly sets: readonly DataSet[];
  readonly skipped: readonly SkippedFile[];
}

interface DataFile {
  readonly file: string;
  readonly bytes: number;
  readonly content: FileContent;
}

const MAX_FILES = 100_000;
/** Files that describe a project or its data. */
const PROJECT_FILE = /^(readme|licen[sc]e|copying|changelog|contributing|requirements|package(-lock)?)\.\w+$/i;
/** A folder with one of these is a run, a model or a Python environment. */
const FOLDER_MARKERS = ['run.id', 'run.sqlite', 'model.safetensors', 'pyvenv.cfg'];

/**
 * Searches a folder, except for `runs`, or takes a single file.
 * @param permit called for every file before any is read; throws to refuse one
 * @param wantsTable true reads a spreadsheet as a table even if its columns are those of text records, and false reads
 * every `.txt` file as text
 * @throws HelioError HELIO-1003 if there are too many files
 */
export async function findData(
  place: string,
  runs: string,
  permit?: (file: string) => unknown,
  wantsTable?: boolean,
): Promise<FoundData> {
  const skipped: SkippedFile[] = [];
  const names: string[] = [];
  // Reading a named pipe would wait forever.
  if (!statSync(place).isDirectory() && !statSync(place).isFile())
    throw new HelioError('HELIO-1003', `${place} is not a regular file or a folder.`, 'Save the data in a file first.');
  for (const file of statSync(place).isDirectory() ? listFiles(place, runs, skipped) : [place])
    if (names.push(file) > MAX_FILES)
      throw new HelioError(
        'HELIO-1003',
        `${place} has more than ${MAX_FILES.toLocaleString('en-US')} files.`,
        'Name the folder that holds the data: `heliotrope init FOLDER`.',
      );
  for (const file of names) permit?.(file);
  const images = findImageFolder(
    place,
    names.filter((file) => /\.(png|jpe?g)$/i.test(file)),
  );
  const inImageFolder = new Set(images?.files);
  const files: DataFile[] = [];
  for (const file of names) {
    if (inImageFolder.has(file)) continue;
    const content = await inspectFile(file, wantsTable);
    if (content === undefined) continue;
    if (file !== place && PROJECT_FILE.test(path.basename(file))) skipped.push({ file, reason: 'is a project file' });
    else if (content.kind === 'unusable') skipped.push({ file, reason: content.reason });
    else files.push({ file, bytes: statSync(file).size, content });
  }
  const sets = [...setsOf(files, place, skipped), ...pairImages(files, skipped)];
  if (images !== undefined)
    sets.push({ kind: 'images', files: [images.folder], bytes: images.bytes, shape: [images.files.length] });
  return { sets: sets.sort((a, b) => b.bytes - a.bytes), skipped };
}

/** Regular files and links to them, sorted by name. Links to folders are not followed, since they may form a cycle. */
function* listFiles(folder: string, runs: string, skipped: SkippedFile[]): Generator<string> {
  for (const entry of readdirSync(folder, { withFileTypes: true }).sort((a, b) => (a.name < b.name ? -1 : 1))) {
    const file = path.join(folder, entry.name);
    if (entry.name.startsWith('.') || entry.name === 'node_modules' || file === runs) continue;
    try {
      const stat = statSync(file);
      if (stat.isFile()) yield file;
      else if (stat.isDirectory() && entry.isSymbolicLink()) skipped.push({ file, reason: 'is a link to a folder' });
      else if (isDataFolder(entry, file)) yield* listFiles(file, runs, skipped);
    } catch (error) {
      skipped.push({ file, reason: `cannot be read (${(error as NodeJS.ErrnoException).code})` });
    }
  }
}

const isDataFolder = (entry: Dirent, folder: string): boolean =>
  entry.isDirectory() && !FOLDER_MARKERS.some((name) => existsSync(path.join(folder, name)));

/** The split of each file among the other data of its kind. */
function splitsOf(files: readonly DataFile[], place: string): ReadonlyMap<DataFile, FolderSplit> {
  const grouped = files.filter(({ content }) => content.kind !== 'images' && content.kind !== 'labels');
  return new Map(
    [...Map.groupBy(grouped, ({ content }) => content.kind).values()].flatMap((group) =>
      splitsOfFolder(group.map(({ file }) => path.relative(place, file))).map(
        (split, i) => [group[i]!, split] as const,
      ),
    ),
  );
}

/** Groups the training files. Text gets its validation split, and other splits are left for `eval`. */
function setsOf(files: readonly DataFile[], place: string, skipped: SkippedFile[]): readonly DataSet[] {
  const splits = splitsOf(files, place);
  const others = new Set(files.filter((each) => (splits.get(each) ?? 'training') !== 'training'));
  const sets = groupFiles(files.filter((each) => !others.has(each))).map((set): DataSet => {
    const { content } = files.find(({ file }) => file === set.files[0])!;
    const own = [...others].filter(
      (each) => splits.get(each) === 'validation' && isDeepStrictEqual(each.content, content),
    );
    if (set.kind === 'table' || own.length === 0) return set;
    for (const each of own) others.delete(each);
    return { ...set, validation: own.map(({ file }) => file) };
  });
  for (const { file } of others)
    skipped.push({ file, reason: 'is a test or validation split: use it with `heliotrope eval RUN --data`' });
  return sets;
}

const bytesOf = (files: readonly DataFile[]): number => files.reduce((sum, { bytes }) => sum + bytes, 0);

/** Text and conversations belong together when the same field is read, tables when they have the same header. */
function groupFiles(files: readonly DataFile[]): readonly DataSet[] {
  return [...Map.groupBy(files, ({ content }) => JSON.stringify(content)).values()].flatMap((group) => {
    const { content } = group[0]!;
    if (content.kind !== 'text' && content.kind !== 'conversations' && content.kind !== 'table') return [];
    const field = content.kind === 'table' ? undefined : content.field;
    const prompts = content.kind === 'text' && content.hasPrompts === true && { hasPrompts: true };
    return [{ kind: content.kind, files: group.map(({ file }) => file), bytes: bytesOf(group), field, ...prompts }];
  });
}

/** Pairs each IDX image file with the label file that has the same example count and the most similar path. */
function pairImages(files: readonly DataFile[], skipped: SkippedFile[]): readonly DataSet[] {
  return files.flatMap((images) => {
    if (images.content.kind !== 'images') return [];
    const { shape } = images.content;
    const [labels] = files
      .filter(({ content }) => content.kind === 'labels' && content.count === shape[0])
      .sort((a, b) => editDistance(a.file, images.file) - editDistance(b.file, images.file));
    if (labels !== undefined)
      return [{ kind: 'images' as const, files: [images.file, labels.file], bytes: bytesOf([images, labels]), shape }];
    skipped.push({ file: images.file, reason: `has ${shape[0]} images, and no IDX file has as many labels` });
    return [];
  });
}
