import { FORMATS, requireKnownFormat } from '../util/stored-formats.ts';

/**
 * Gives a resolved run file of a release up to 0.7.0 its format number. Such a file has settings of four optimizers
 * that exclude each other, which no author writes.
 *
 * @param document the parsed YAML, with the stored names of its keys
 * @throws HelioError HELIO-3007 if a later release wrote it
 */
export function upgradeRunFile<T>(document: T, file: string): T {
  const { format, inner, outer } = Object(document);
  requireKnownFormat('runFile', format, file);
  const marks = [inner?.muonMomentum, inner?.sgdMomentum, outer?.momentumPeriod, outer?.adaptivity];
  return format !== undefined || marks.includes(undefined) ? document : { format: FORMATS.runFile, ...document };
}
