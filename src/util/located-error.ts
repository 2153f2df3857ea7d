import { type ErrorCode, HelioError } from './errors.ts';

/** An error whose text begins with where it was found. A caller that names the place itself uses `problem`. */
export class LocatedError extends HelioError {
  /** The start of `what`, with its punctuation: `run.yaml:3:1: `. */
  readonly place: string;
  /** The rest of `what`. */
  readonly problem: string;

  constructor(code: ErrorCode, place: string, problem: string, remedy: string, options?: ErrorOptions) {
    super(code, place + problem, remedy, options);
    this.place = place;
    this.problem = problem;
  }
}

/** An error's `what`, without its place if it has one. */
export const problemOf = (error: HelioError): string => (error instanceof LocatedError ? error.problem : error.what);

/** The error with one more sentence of advice. */
export function withHint(error: HelioError, hint: string): HelioError {
  const remedy = `${error.remedy} ${hint}`;
  return error instanceof LocatedError
    ? new LocatedError(error.code, error.place, error.problem, remedy)
    : new HelioError(error.code, error.what, remedy);
}
