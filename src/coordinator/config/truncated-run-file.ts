/**
 * YAML that is cut off at the end of a line is still valid, and its missing keys would get their defaults. Two comments
 * therefore enclose the run file of a run folder. A file without the first one, from a release or a user, is not checked.
 */

import { existsSync } from 'node:fs';
import path from 'node:path';
import { damagedFile } from '../../util/json-file.ts';

const FIRST_LINE = '# The settings of this run. When you edit them, keep the comment that ends the file.';
const LAST_LINE = '# End of the settings.';

export const withEndMarker = (yaml: string): string => `${FIRST_LINE}\n${yaml}${LAST_LINE}\n`;

/** Copies outside a run folder are the user's own. @throws DamagedFileError HELIO-3001 */
export function refuseTruncated(source: string, file: string): void {
  // After a power failure, a file can be empty or filled with zeros.
  const hasNoSettings = FIRST_LINE.startsWith(source.replaceAll('\0', '').trim());
  if (!(hasNoSettings || source.startsWith(FIRST_LINE)) || source.includes(LAST_LINE)) return;
  if (path.basename(file) !== 'run.yaml' || !existsSync(path.join(path.dirname(file), 'run.id'))) return;
  if (hasNoSettings) throw damagedFile(file, 'it has no settings');
  throw damagedFile(
    file,
    'its end is missing',
    `Restore it from a backup. If you removed its last settings on purpose, add \`${LAST_LINE}\` as its last line.`,
  );
}
