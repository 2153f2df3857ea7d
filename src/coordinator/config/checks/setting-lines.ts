/** Adds the line of the run file to an error about conflicting settings, which is found after the file is parsed. */

import { aliasesOf } from '../../../util/aliases.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { positionOfKey } from '../../../util/formats/yaml-document.ts';
import { LocatedError } from '../../../util/located-error.ts';
import { SettingError } from '../../../util/setting-error.ts';
import { GENERATED_HEADER, readSource } from '../source-file.ts';

/**
 * @param parent the path of the run's settings, if `source` is not a run file
 * @returns `error` itself, unless it is about a setting that `source` has
 */
export function atSettingLine(
  error: unknown,
  file: string,
  source: string | undefined,
  parent?: readonly string[],
): unknown {
  if (!(error instanceof SettingError) || source === undefined || source.startsWith(GENERATED_HEADER)) return error;
  const { code, keys, what, remedy } = error;
  // A strategy sets the other keys of `outer`.
  const candidates = keys.some((key) => key.startsWith('outer.')) ? [...keys, 'outer.strategy'] : keys;
  const position = positionOfKey(source, candidates, aliasesOf('run file'), parent);
  return position === undefined ? error : new LocatedError(code, `${file}:${position}: `, what, remedy);
}

/** @param work checks or prepares the run of `file` */
export const withSettingLine = <T>(file: string, work: Promise<T>, parent?: readonly string[]): Promise<T> =>
  work.catch((error: unknown) => {
    const source = orUndefined(() => readSource(file, { code: 'HELIO-1001', what: 'run file', where: '' }));
    throw atSettingLine(error, file, source, parent);
  });
