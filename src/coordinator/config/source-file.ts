import { readFileSync } from 'node:fs';
import { type ErrorCode, HelioError } from '../../util/errors.ts';
import { decodeYaml } from '../../util/formats/yaml-text.ts';

/** How error messages refer to a kind of user-written file. */
export interface SourceKind {
  readonly code: ErrorCode;
  /** The kind of file, for error messages: for example, "run file". */
  readonly what: string;
  /** The remedy if the file does not exist: one sentence that points to an example. */
  readonly where: string;
}

/** The text of a YAML file in any common encoding. @throws HelioError with the kind's code if it cannot be read */
export function readSource(file: string, { code, what, where }: SourceKind): string {
  try {
    return decodeYaml(readFileSync(file), { name: `The ${what} ${file}`, code });
  } catch (cause) {
    if (cause instanceof HelioError) throw cause;
    const why = (cause as NodeJS.ErrnoException).code;
    const remedy =
      why === 'ENOENT' ? where : why === 'EISDIR' ? 'Specify a file, not a folder.' : 'Check its permissions.';
    throw new HelioError(code, `The ${what} ${file} cannot be read (${why}).`, remedy, { cause });
  }
}

/** Begins a run file that was written for an object of the API, or for a trial. Its lines mean nothing to the caller. */
export const GENERATED_HEADER = '# Generated from an object.\n';
