import { readFileSync } from 'node:fs';
import path from 'node:path';

/** The package's own folder: where examples and data are, from source and from `dist` alike. */
export const PACKAGE_FOLDER = path.resolve(import.meta.dirname, '../..');

export const VERSION: string = (
  JSON.parse(readFileSync(path.join(PACKAGE_FOLDER, 'package.json'), 'utf8')) as { version: string }
).version;
