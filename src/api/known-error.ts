import { explainAllocationFailure } from '../ml/engine/machine-memory.ts';
import { explainSystemError, HelioError } from '../util/errors.ts';

/** What is wrong with a file is the same whichever command meets it. */
const OF_A_FILE = /^(ENOENT|EISDIR|ENOTDIR|EACCES|EPERM|EROFS|ENOSPC|EDQUOT|ELOOP|ENAMETOOLONG)$/;

/** The error as a HelioError, or undefined if it is unexpected. */
export function foreseen(error: unknown): HelioError | undefined {
  if (error instanceof HelioError) return error;
  const { code = '', path } = (error ?? {}) as NodeJS.ErrnoException;
  return OF_A_FILE.test(code)
    ? explainSystemError(error, `use ${path ?? 'a file that was named'}`)
    : explainAllocationFailure(error);
}
