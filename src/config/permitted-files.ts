import { realpathSync } from 'node:fs';
import path from 'node:path';
import { filesOf, GLOB } from '../data/text/corpus-files.ts';
import { HelioError } from '../util/errors.ts';

/**
 * A run file that somebody sends names what it likes: before anything of it is looked up on the host's disk, it has to lie inside a folder that the host's
 * operator opened.
 */

/** Bounds on patterns of others: larger ones could keep a host busy for ever. */
const MAX_PATTERN_CHARS = 1_024;
const MAX_STARS = 8;
/** Paths that a message shows, and how much of each. */
const SHOWN = 5;
const SHOWN_CHARS = 200;
const OPEN = 'Its operator can open the folder that holds it: `heliotrope serve --data-root FOLDER`.';

/** What one path or glob names, and the folder in which it was found: relative paths start there. */
export interface Permitted {
  readonly folder: string;
  readonly files: readonly string[];
}

/**
 * Files that a run names, where they lie inside folders that the host's operator opened.
 *
 * @param opened folders; with none, nothing is looked up
 * @param expands whether a name may be a folder or a glob
 * @throws HelioError HELIO-1007 when they do not
 */
export function permittedFiles(
  named: readonly string[],
  opened: readonly string[],
  expands: boolean,
): readonly Permitted[] {
  const folders = opened.map(realFolder);
  if (folders.length === 0) {
    throw new HelioError(
      'HELIO-1007',
      `The run asks for ${shown(named)}, and this host reads no data that others name.`,
      OPEN,
    );
  }
  return named.map((asked) => permitted(asked, folders, expands));
}

/** From the first folder that has some. */
function permitted(named: string, folders: readonly string[], expands: boolean): Permitted {
  const isGlob = expands && GLOB.test(named);
  if (named.length > MAX_PATTERN_CHARS || named.includes('\0') || (isGlob && !isBounded(named)))
    throw refused(named, folders);
  for (const folder of folders) {
    const place = path.resolve(folder, named);
    // As text first: to look a foreign path up may already tell somebody, as on a network share.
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

/** A glob that neither climbs (`{..,x}`) nor takes for ever to match: one group of alternatives, a few stars. */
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
  throw new HelioError('HELIO-1006', `--data-root ${folder} is not there.`, 'Name a folder that holds the data.');
}

/** Where a path leads, all symbolic links followed; undefined where there is nothing. */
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
  const way = path.relative(folder, place);
  return way !== '..' && !way.startsWith(`..${path.sep}`) && !path.isAbsolute(way);
}

/** The same message whether a file is missing or unreadable: whoever sends a run must not learn what is on the disk. */
const refused = (named: string, folders: readonly string[]): HelioError =>
  new HelioError(
    'HELIO-1007',
    `The run asks for ${shown([named])}, which is nothing inside ${folders.join(', ')}.`,
    OPEN,
  );

/** Paths of others for a terminal: few, short, and without what would move its cursor. */
function shown(named: readonly string[]): string {
  const some = named.slice(0, SHOWN).map((each) => JSON.stringify(each.slice(0, SHOWN_CHARS).replace(/\p{C}/gu, '?')));
  return `${some.join(', ')}${named.length > SHOWN ? ` and ${named.length - SHOWN} more` : ''}`;
}
