/** Meter settings that name files: a custom template, or a secret given as `@FILE` to keep it out of site.yaml. */
import { existsSync, readFileSync, statSync } from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';

const MAX_SECRET_BYTES = 16_384;

/**
 * Makes the path in `@FILE` absolute. A password may itself begin with `@`, so the value counts as a file only if that
 * file exists or the value looks like a path (`@./token`, `@token.txt`). Any other value is returned unchanged.
 */
export function withAbsoluteSecretPath<T>(value: T, folder: string): T | string {
  if (typeof value !== 'string' || !/^@./.test(value)) return value;
  // A shell does not expand the ~ in `token=@~/token`.
  if (/^@~[/\\]/.test(value)) return `@${path.join(homedir(), value.slice(3))}`;
  const file = path.resolve(folder, value.slice(1));
  return existsSync(file) || /^@\.\.?[/\\]|\.txt$/.test(value) ? `@${file}` : value;
}

/** Whether a setting is `@` followed by an absolute path. */
export const isSecretFile = (value: unknown): value is string =>
  typeof value === 'string' && value.startsWith('@') && path.isAbsolute(value.slice(1));

/**
 * @param what names the secret in errors: `the token of Home Assistant`
 * @returns the file's only line, without surrounding white space or a byte order mark
 * @throws HelioError HELIO-6103 for a file that is missing, empty or not one line; the content is never shown
 */
export function readSecretFile(file: string, what: string): string {
  const invalid = (problem: string, cause?: unknown): HelioError =>
    new HelioError(
      'HELIO-6103',
      `${file}, the file with ${what}, ${problem}.`,
      'Save the secret as the only line of that file, or correct the path.',
      { cause },
    );
  let bytes: Buffer | undefined;
  try {
    if (statSync(file).size <= MAX_SECRET_BYTES) bytes = readFileSync(file);
  } catch (error) {
    throw invalid(`cannot be read (${(error as NodeJS.ErrnoException).code})`, error);
  }
  if (bytes === undefined) throw invalid(`is larger than ${MAX_SECRET_BYTES} bytes`);
  // `echo TOKEN > token.txt` writes UTF-16 in Windows PowerShell.
  const secret = bytes.toString(bytes[0] === 0xff && bytes[1] === 0xfe ? 'utf16le' : 'utf8').trim();
  if (secret === '') throw invalid('is empty');
  if (/[\r\n]/.test(secret)) throw invalid('has more than one line');
  return secret;
}

/** One entry of `meters` in site.yaml: a template and its settings. */
export interface MeterEntry {
  readonly template: string;
  readonly [setting: string]: unknown;
}

/** Resolves a meter's template file and its `@FILE` settings against `folder`: a service starts in another directory. */
export function withAbsolutePaths({ template, ...settings }: MeterEntry, folder: string): MeterEntry {
  const file = path.resolve(folder, template);
  return {
    template: /[/\\]|\.(ya?ml|json)$/.test(template) && existsSync(file) ? file : template,
    ...Object.fromEntries(Object.entries(settings).map(([key, value]) => [key, withAbsoluteSecretPath(value, folder)])),
  };
}
