/**
 * Errors are written for the program's operator. On a community server, their reader is a tenant, who must not see
 * the server's paths and cannot follow advice about its disk, options or environment.
 */

import { realpathSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from '../../util/attempt.ts';
import type { ErrorCode, HelioError } from '../../util/errors.ts';
import type { Notice, NoticeCode } from '../../util/notices.ts';

type Explanation = Pick<HelioError, 'what' | 'remedy'>;

const ASK = "Ask the server's operator.";
const REPORT = "Report this to the server's operator.";
const RETRY = "Try again in a minute. If it fails again, tell the server's operator.";

/** Faults of the server, whatever was requested. */
export const SERVER_FAULTS: Readonly<Partial<Record<string, Partial<Explanation>>>> = {
  'HELIO-2005': { what: "The server's PyTorch process failed.", remedy: REPORT },
  'HELIO-2006': { what: 'PyTorch is not installed on the server.', remedy: REPORT },
  'HELIO-3002': {
    what: "The server's disk is full.",
    remedy: "You can still read, download, cancel and delete. Try again later, or tell the server's operator.",
  },
  'HELIO-3003': { what: 'The server may not use one of its files.', remedy: REPORT },
  'HELIO-3004': { remedy: RETRY },
  'HELIO-3005': { what: "The server's database is busy.", remedy: RETRY },
  'HELIO-3006': { remedy: RETRY },
  'HELIO-3007': { what: "A newer version of Heliotrope wrote the server's data.", remedy: REPORT },
  'HELIO-7004': { what: "The server's ledger is damaged.", remedy: REPORT },
} satisfies Partial<Record<ErrorCode, Partial<Explanation>>>;

const NO_PYTORCH: Explanation = {
  what: 'This model needs PyTorch on the server, where it is missing or does not work.',
  remedy: "Ask the server's operator to install it.",
};

/** Stands in if a remedy has only advice for the operator. */
const TENANT_REMEDIES: Readonly<Partial<Record<string, string>>> = {
  'HELIO-1007': "Correct the path, which starts at the run file's folder. `heliotrope runs files` lists your uploads.",
} satisfies Partial<Record<ErrorCode, string>>;

/** Replaces any remedy: a tenant can neither change the server's memory and engines, nor restore its files. */
const FIXED_REMEDIES: Readonly<Partial<Record<string, string>>> = {
  'HELIO-2003': "Choose a smaller model or a shorter input, or ask the server's operator.",
  'HELIO-3001': REPORT,
} satisfies Partial<Record<ErrorCode, string>>;

/** Replaces a notice that may quote an error of the server with its remedy. The server's log has the original. */
const TENANT_NOTICES: Readonly<Partial<Record<NoticeCode, string>>> = {
  'output-failed': `The server could not write an optional output, such as the report. The model is not affected. ${REPORT}`,
  'scoring-failed': `The model is saved, but the server could not score its tasks. ${REPORT}`,
  'stream-storage-failed': `Streaming is paused, because the server cannot store the data. ${REPORT}`,
  'verification-failed': `The server skips a check of rented work that it cannot run. ${REPORT}`,
};

/** A run's notice as its job's log shows it; undefined if it concerns only the operator. */
export const noticeForTenant = ({ sentence, code }: Notice): string | undefined =>
  code === 'operator-only' ? undefined : ((code && TENANT_NOTICES[code]) ?? sentence);

/**
 * The commands and options that work on a tenant's own machine. A sentence that names any other is withheld, like a path
 * of the server, so a new one is closed by default. These are released names, which no rewording of a message changes.
 */
const TENANT_TOOLS: ReadonlySet<string> = new Set([
  ...['init', 'train', 'login', 'logout', 'chat', 'sample', 'eval', 'predict', 'export'],
  ...['quote', 'submit', 'status', 'logs', 'machines', 'files', 'extend', 'cancel', 'stop', 'download', 'remove'].map(
    (command) => `runs ${command}`,
  ),
  ...['--budget', '--deadline', '--name', '--show-token', '--dry-run', '--help', '--target', '--chat', '--format'],
  ...['--push', '--data', '--field', '--tokens', '--sequence-length', '--compare', '--jinja'],
]);

const COMMAND_OR_OPTION = /(?<=\bheliotrope )(?:runs )?[a-z]+|(?<![\w-])--[a-z][a-z-]*/g;
/** The server's environment, its login at the Hugging Face Hub, and its keys. */
const SERVER_SETUP = /\b(?:(?:HF|HELIOTROPE|TRANSFORMERS|NODE|AWS)_[A-Z_]+|HTTPS?_PROXY|PGPASSWORD)\b|`hf |\.secrets\//;

const sentencesOf = (text: string): readonly string[] => text.split(/(?<=[.?!]) (?=[A-Z`])/);

const isForTenant = (sentence: string): boolean =>
  !SERVER_SETUP.test(sentence) && (sentence.match(COMMAND_OR_OPTION) ?? []).every((name) => TENANT_TOOLS.has(name));

export const tenantAdviceIn = (advice: string): string => sentencesOf(advice).filter(isForTenant).join(' ');

/** A notice or log line without advice for the operator. Its first sentence says what happened, and always stays. */
export const tenantNoticeOf = (notice: string): string =>
  sentencesOf(notice)
    .filter((sentence, i) => i === 0 || isForTenant(sentence))
    .join(' ');

/**
 * The error with a remedy that a tenant can follow. {@link ServerPaths} removes its paths.
 * @param isOfRunFile whether a damaged file is one that the tenant has named, and not one of the server's
 */
export function forTenant(
  { code, what, remedy }: Explanation & { readonly code: string },
  { isOfRunFile = false } = {},
): Explanation {
  if (code === 'HELIO-2003' && /heliotrope pytorch install|HELIOTROPE_PYTHON/.test(remedy)) return NO_PYTORCH;
  const fixed = isOfRunFile && code === 'HELIO-3001' ? undefined : FIXED_REMEDIES[code];
  return {
    what: tenantNoticeOf(what),
    remedy: fixed ?? (tenantAdviceIn(remedy) || (TENANT_REMEDIES[code] ?? ASK)),
    ...SERVER_FAULTS[code],
  };
}

export interface ServerFolders {
  /** Holds one folder per tenant. */
  readonly uploads: string;
  readonly shared: readonly string[];
  /** Folders that no run file can name. */
  readonly internal: readonly string[];
}

const SEPARATOR = String.raw`[\\/]`;
/** The rest of a path, without the punctuation that follows it. */
const REST = String.raw`[^\s"'\x60,;()]*[^\s"'\x60,;().:]`;
const NOT_IN_A_NAME = String.raw`(?![\w-]|\.\w)`;
const STORE_URL = new RegExp(`(?:postgres(?:ql)?|s3)://${REST}`, 'g');

/** Matches the start of a path in one of the folders, also through symbolic links, or as JSON quotes it. */
function patternOf(folders: readonly string[]): string {
  const spellings = folders
    .flatMap((folder) => [path.resolve(folder), orUndefined(() => realpathSync(folder)) ?? path.resolve(folder)])
    .filter((folder) => folder !== path.dirname(folder))
    .flatMap((folder) => [folder, JSON.stringify(folder).slice(1, -1)])
    .sort((a, b) => b.length - a.length)
    .map((folder) => folder.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'));
  return spellings.length === 0 ? '(?!)' : String.raw`(?<![\w-])(?:${spellings.join('|')})${NOT_IN_A_NAME}`;
}

/** Removes the server's folders from messages. A tenant's file keeps the name that it has in a run file. */
export class ServerPaths {
  readonly #dataFile: RegExp;
  readonly #dataFolders: RegExp;
  readonly #internal: RegExp;

  constructor({ uploads, shared, internal }: ServerFolders) {
    // A shared folder may contain the runs folder, or be inside an internal one. The longer match decides.
    const isInShared = (folder: string): boolean => shared.some((root) => folder.startsWith(root + path.sep));
    const inShared = `(?!${patternOf(internal.filter(isInShared))})${patternOf(shared)}`;
    const data = `(?:${patternOf([uploads])}${SEPARATOR}+[0-9a-f]{10}|${inShared})`;
    this.#dataFile = new RegExp(`${data}${SEPARATOR}+`, 'g');
    this.#dataFolders = new RegExp(`(inside )?${data}(?:, ${data})*`, 'g');
    this.#internal = new RegExp(`${patternOf(internal)}(?:${REST})?`, 'g');
  }

  hide(text: string): string {
    return text
      .replace(this.#dataFile, '')
      .replace(
        this.#dataFolders,
        (_, inside?: string) => `${inside ? 'among ' : ''}your uploads or the server's shared files`,
      )
      .replace(this.#internal, "the server's storage")
      .replace(STORE_URL, "the server's storage");
  }
}
