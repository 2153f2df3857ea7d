/** The two names of run-file keys: the standard one, and the stored one that `RunFile` and `Job` have. */

import { aliasesOf } from '../../util/aliases.ts';
import { keyNamesOf, storedPath, withStandardNames, writtenPath } from '../../util/formats/key-names.ts';

const NAMES = keyNamesOf(aliasesOf('run file'));

/** A dotted key in stored names as `document` spells it, or else in standard names. */
export const keyLabel = (key: string, document?: unknown): string =>
  writtenPath(NAMES, key.split('.'), document).join('.');

/** The stored names of the parts of a dotted key. */
export const storedKeyPath = (key: string): readonly string[] => storedPath(NAMES, key.split('.')).map(String);

/** The stored name of a key in a section of a run file. */
export const storedKeyIn = (section: string, key: string): string => String(storedPath(NAMES, [section, key]).at(-1));

/** The contents of a run file, given in stored names, with standard names instead. */
export const withStandardKeys = (document: object): object => withStandardNames(NAMES, document) as object;
