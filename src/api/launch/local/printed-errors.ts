/**
 * The errors in an island process's standard error, by code. The Node island prints `error CODE WHAT`, and the Python
 * island, which may be of another release, `error CODE: WHAT`.
 */
export const printedErrors = (stderr: string): readonly { readonly code: string; readonly what: string }[] =>
  [...stderr.matchAll(/error (HELIO-\d{4}):? ?(.*)/g)].map(([, code, what]) => ({ code: code!, what: what! }));
