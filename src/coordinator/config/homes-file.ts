import { type HomesFile, parseHomes } from '../../api/simulate/homes/homes-file.ts';
import { readSource } from './source-file.ts';

/** @throws HelioError HELIO-1011 if the file is unreadable or invalid, with line and column */
export function readHomes(file: string): HomesFile {
  const where = 'See examples/homes.yaml for an example.';
  return parseHomes(readSource(file, { code: 'HELIO-1011', what: 'homes file', where }), file);
}
