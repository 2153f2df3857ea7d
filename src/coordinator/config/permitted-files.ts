import { realpathSync } from 'node:fs';
import path from 'node:path';
import { filesOf, GLOB } from '../../data/text/corpus-files.ts';
import { HelioError } from '../../util/errors.ts';

/** Confines the untrusted paths of a submitted run file to the host's data roots, before they are accessed. */

/** Limits on untrusted globs, because matching a complex one could block the host. */
const MAX_PATTERN_CHARS = 1_024;
const MAX_STARS = 8;
/** How many paths a message shows, and how much of each. */
const SHOWN = 5;
const SHOWN_CHARS = 200;
const REMEDY = "The host's operator can allow the folder that contains it: `heliotrope serve --data-root FOLDER`.";

/** The files that one path or glob matches, and the data root in which they were found. */
export interface Permitted {
  readonly folder: string;
  readonly files: readonly string[];
}

/**
 * Resolves the paths of a run inside the host's data roots.
 * @param roots the allowed folders; if there are none, nothing is accessed
 * @param expands whether a path may be a folder or a glob
 * @throws HelioError HELIO-1007 if a path is outside the roots
 */
export function permittedFiles(
  named: readonly string[],
  roots: readonly string[],
  expands: boolean,
): readonly Permitted[] {
  const folders = roots.map(realFolder);
  if (folders.length === 0) {
    throw new HelioError(
      'HELIO-1007',
      `The run asks for ${shown(named)}, but this host has no data folder for submitted runs.`,
      REMEDY,
    );
  }
  return named.map((asked) => permitted(asked, folders, expands));
}

/** Resolves one path or glob in the first allowed folder in which it matches a file. */
function permitted(named: string, folders: readonly string[], expands: boolean): Permitted {
  const isGlob = expands && GLOB.test(named);
  if (named.length > MAX_PATTERN_CHARS || named.includes('\0') || (isGlob && !isBounded(named)))
    throw refused(named, folders);
  for (const folder of folders) {
    const place = path.resolve(folder, named);
    // Compare as text first, because merely accessing a path can leak information, as on a network share.
    if (!isInside(place, folder)) continue;
    const begin = real(isGlob ? fixedPart(place, folder) : place);
    if (begin === undefined) continue;
    if (!isInsideOne(begin, folders)) throw refused(named, folders);
    const found = expands ? filesOf(path.relative(folder, place) || '.', folder, 'may be none') : [place];
    const files = found.map((file) => realpathSync(file));
    if (!files.every((file) => isInsideOne(file, folders))) throw refused(named, folders);
    if (files.length > 0) return { folder, files };
  }
  throw refused(named, folders);
}

/** Whether a glob stays inside its folder (no `{..,x}`) and is cheap to match: one brace group and few stars. */
const isBounded = (glob: string): boolean =>
  !/\{[^}]*\.\./.test(glob) &&
  !/[@!+]\(|\[[^\]]*[.\\/]/.test(glob) &&
  glob.split('{').length <= 2 &&
  glob.split('*').length <= MAX_STARS + 1;

/** The folder that a glob searches. */
function fixedPart(glob: string, folder: string): string {
  const segments = path.relative(folder, glob).split(path.sep);
  const magic = segments.findIndex((segment) => GLOB.test(segment));
  return path.join(folder, ...segments.slice(0, magic));
}

function realFolder(folder: string): string {
  const found = real(folder);
  if (found !== undefined) return found;
  throw new HelioError(
    'HELIO-1006',
    `--data-root ${folder} does not exist.`,
    'Specify the folder that contains the data.',
  );
}

/** Resolves all symbolic links. Undefined if the path does not exist. */
function real(place: string): string | undefined {
  try {
    return realpathSync(place);
  } catch {
    return undefined;
  }
}

const isInsideOne = (place: string, folders: readonly string[]): boolean =>
  folders.some((folder) => isInside(place, folder));

function isInside(place: string, folder: string): boolean {
  const relative = path.relative(folder, place);
  return relative !== '..' && !relative.startsWith(`..${path.sep}`) && !path.isAbsolute(relative);
}

/** The same message covers missing and forbidden files, so that a submitter cannot probe the disk. */
const refused = (named: string, folders: readonly string[]): HelioError =>
  new HelioError(
    'HELIO-1007',
    `The run asks for ${shown([named])}, which matches nothing inside ${folders.join(', ')}.`,
    REMEDY,
  );

/** Formats untrusted paths for a terminal: truncated, and without control characters. */
function shown(named: readonly string[]): string {
  const some = named.slice(0, SHOWN).map((each) => JSON.stringify(each.slice(0, SHOWN_CHARS).replace(/\p{C}/gu, '?')));
  return `${some.join(', ')}${named.length > SHOWN ? ` and ${named.length - SHOWN} more` : ''}`;
}
