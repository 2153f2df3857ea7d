/**
 * Finds the local files that a run file reads, and rewrites its paths for the server. The files of each path go into a
 * folder that is named after their hashes, so unchanged data are uploaded once, and changed data never replace the
 * input of an earlier job.
 */
import { createHash } from 'node:crypto';
import { existsSync, readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { parse, stringify } from 'yaml';
import { withImageShorthand } from '../../coordinator/config/defaults/image-shorthand.ts';
import { isUrl, type PathKind, pathKindOf } from '../../coordinator/config/path-keys.ts';
import { parseRunFile } from '../../coordinator/config/run-file.ts';
import { readSource } from '../../coordinator/config/source-file.ts';
import { readSweep } from '../../coordinator/config/sweep.ts';
import { hubTemplateOf } from '../../coordinator/config/template-source.ts';
import { isModelCompanionFile, isModelFile } from '../../coordinator/run-folder/model-files.ts';
import { isTemplateText } from '../../data/chat/template.ts';
import { isFolder, listImages } from '../../data/images/listing.ts';
import { Tally } from '../../data/images/tally.ts';
import { loadTask } from '../../data/tasks/read-task.ts';
import { filesOf, GLOB } from '../../data/text/corpus-files.ts';
import { BESIDE } from '../../data/tokenizer/special-tokens.ts';
import { namedTemplateFiles } from '../../ml/models/tokenizer-files.ts';
import { HelioError } from '../../util/errors.ts';
import { fileSha256Hex } from '../../util/file-hash.ts';
import { portablePath } from '../../util/platform/files.ts';
import type { LocalFile, RunBundle } from './transfers.ts';

/** Characters that the server refuses in a file name, or reads as a glob. */
const UNSAFE_IN_NAME = /^\.|[\p{Cc}\\:*?"<>|[\]{}]/gu;

/**
 * @param run the path of a run file, or its keys, whose paths start at the working directory
 * @param document replaces the keys of the run file
 * @throws HelioError HELIO-1001 if the run file is invalid, HELIO-1003 or HELIO-1007 if its data cannot be uploaded
 */
export async function bundleRun(run: string | object, document?: object): Promise<RunBundle> {
  const [file, source] =
    typeof run === 'string'
      ? [
          run,
          document
            ? stringify(document)
            : readSource(run, { code: 'HELIO-1001', what: 'run file', where: 'Check its path.' }),
        ]
      : ['run', stringify(run)];
  const folder = path.dirname(path.resolve(file));
  const expand = (document: unknown): unknown => withImageShorthand(document, folder);
  const runs = readSweep(source, file, expand)?.trials.map(({ parsed }) => parsed) ?? [
    parseRunFile(source, file, undefined, expand),
  ];
  const hasImages = runs.some(({ data }) => 'images' in Object(data));
  if (runs.some(({ data }) => Object(data).private === true))
    throw new HelioError(
      'HELIO-1007',
      `${file} sets data.private, so its data must not leave this machine.`,
      'Remove data.private to upload them, or host a federation: `heliotrope serve RUN.yaml`.',
    );
  const files = new Map<string, LocalFile>();
  const notices: string[] = [];
  const rewrite = async (value: unknown, key: string): Promise<unknown> => {
    if (Array.isArray(value)) return mapInTurn(value, (each) => rewrite(each, key));
    if (typeof value === 'object' && value !== null) {
      const entry = async ([name, each]: [string, unknown]) => [
        name,
        // The values of a swept key are paths if the key's own value is one.
        await rewrite(each, key === '' || key === 'sweep.parameters' ? name : `${key}.${name}`),
      ];
      return Object.fromEntries(await mapInTurn(Object.entries(value), entry));
    }
    const kind = pathKindOf(key === 'data.validation' && hasImages ? 'data.images' : key);
    if (typeof value !== 'string' || kind === undefined || isUrl(value)) return value;
    if (kind === 'template' && isTemplateText(value)) return value;
    const found = await localFilesOf(value, kind, folder);
    if (found.length === 0) {
      if (/^\.\.?[\\/]/.test(value) || existsSync(path.resolve(folder, value)))
        throw new HelioError(
          'HELIO-1003',
          `${key} is ${value}, where there is no file to upload.`,
          "Correct the path. Relative paths start at the run file's folder.",
        );
      if (kind !== 'model' && !(kind === 'template' && hubTemplateOf(value) !== undefined))
        notices.push(`${value} is not on this machine, so the server looks for it in its own files.`);
      return value;
    }
    const { uploads, named } = await placeOnServer(path.resolve(folder, value), found, kind);
    for (const upload of uploads) files.set(upload.name, upload);
    return named;
  };
  const text = stringify(await rewrite(expand(parse(source)), ''), { lineWidth: 0 });
  return {
    name: runs[0]!.name ?? path.basename(file).replace(/\.ya?ml$/, ''),
    text,
    files: [...files.values()],
    notices,
  };
}

/** Only the files that training would read: a folder may also hold a run's logs, or anything else. */
async function localFilesOf(named: string, kind: PathKind, folder: string): Promise<readonly string[]> {
  const place = path.resolve(folder, named);
  if (kind === 'data') return filesOf(named, folder, 'may be none');
  if (!existsSync(place)) return [];
  if (kind === 'task') {
    const read = new Set([place]);
    await loadTask(place, { limit: 1 }, (other, from) => {
      const file = path.resolve(path.dirname(from), other);
      read.add(file);
      return file;
    });
    return [...read];
  }
  if (kind === 'tokenizer' && !isFolder(place)) {
    const beside = [...BESIDE, 'chat_template.json'].map((name) => path.join(path.dirname(place), name));
    return [
      ...new Set([place, ...beside.filter((file) => existsSync(file)), ...namedTemplateFiles(path.dirname(place))]),
    ];
  }
  if (!isFolder(place)) return [place];
  if (kind === 'images') return listImages(place, new Tally());
  const names = readdirSync(place).filter(kind === 'model' ? isModelFile : isModelCompanionFile);
  return [...names.sort().map((name) => path.join(place, name)), ...namedTemplateFiles(place)];
}

/** @param place the absolute file, folder or glob that matched `found` */
async function placeOnServer(place: string, found: readonly string[], kind: PathKind) {
  let root = isFolder(place) ? place : path.dirname(place);
  const isOutside = (file: string): boolean => path.relative(root, file).split(path.sep)[0] === '..';
  while (found.some(isOutside)) root = path.dirname(root);
  // Other files may refer to a name, unless it is that of a single data file.
  const nameOf = (file: string): string => {
    const name = portablePath(path.relative(root, file));
    return kind === 'data' && file === found[0] && file === place ? name.replace(UNSAFE_IN_NAME, '_') : name;
  };
  const hashed = await mapInTurn(found, async (file) => ({
    file,
    name: nameOf(file),
    bytes: statSync(file).size,
    sha256: await fileSha256Hex(file),
  }));
  const hash = createHash('sha256');
  for (const { name, sha256 } of hashed) hash.update(`${name}\0${sha256}`);
  const label = GLOB.test(place) && !existsSync(place) ? path.basename(root) : path.parse(place).name;
  const folder = `${
    label
      .replace(/[^A-Za-z0-9]+/g, '-')
      .replace(/^-|-$/g, '')
      .slice(0, 40) || 'data'
  }-${hash.digest('hex').slice(0, 12)}`;
  return {
    uploads: hashed.map((each): LocalFile => ({ ...each, name: `${folder}/${each.name}` })),
    named: `./${path.posix.join(folder, nameOf(place))}`,
  };
}

/** One item at a time, because a folder may have more files than a process can open. */
async function mapInTurn<T, R>(items: readonly T[], map: (item: T) => Promise<R>): Promise<R[]> {
  const results: R[] = [];
  for (const item of items) results.push(await map(item));
  return results;
}
