import { explainAllocationFailure } from '../ml/engine/machine-memory.ts';
import { explainSystemError, HelioError } from '../util/errors.ts';

/** File system errors, which every command explains in the same way. */
const FILE_ERROR = /^(ENOENT|EISDIR|ENOTDIR|EACCES|EPERM|EROFS|ENOSPC|EDQUOT|ELOOP|ENAMETOOLONG)$/;

/** The error as a HelioError, or undefined if it is unexpected. */
export function asHelioError(error: unknown): HelioError | undefined {
  if (error instanceof HelioError) return error;
  const { code = '', path } = (error ?? {}) as NodeJS.ErrnoException;
  return FILE_ERROR.test(code)
    ? explainSystemError(error, `use ${path ?? 'the given file'}`)
    : explainAllocationFailure(error);
}
