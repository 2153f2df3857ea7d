/** Uploads files to a model repository on the Hugging Face Hub, through the Hub's own client. */

import { pathToFileURL } from 'node:url';
import type { CommitOperation } from '@huggingface/hub';
import { HelioError } from '../../util/errors.ts';
import { foreignCode } from '../../util/foreign-errors.ts';
import { fetchWithProxy } from '../../util/http/fetch.ts';
import { withoutSecrets } from '../../util/secret-text.ts';
import { isOffline, tokenOf } from './local-cache.ts';
import { HUB } from './names.ts';

export interface UploadTarget {
  /** `OWNER/NAME`. */
  readonly repo: string;
  readonly hubUrl: string;
  readonly accessToken: string;
}

/** A file of the repository, from disk or generated. */
export type UploadFile = { readonly name: string } & ({ readonly file: string } | { readonly text: string });

export interface Upload {
  readonly files: readonly UploadFile[];
  readonly title: string;
  /** Visibility of a new repository. An existing one keeps its own. */
  readonly isPublic: boolean;
  /** Whether this upload supersedes a file in the repository, which the same commit then deletes. */
  readonly supersedes: (name: string) => boolean;
  readonly say: (sentence: string) => void;
}

/** The Hub's naming rule (`validate_repo_id` in huggingface_hub). */
const REPO = /^\w(?:[\w.-]*\w)?\/\w(?:[\w.-]{0,94}\w)?$/;
/** The token is missing, refused or cannot be sent safely, so no retry helps until the user acts. */
export class HubTokenError extends HelioError {}

const LOG_IN = 'Log in with `hf auth login`, or set HF_TOKEN, with a token that has write access.';

/** `OWNER/NAME` of a repository's name or URL; undefined if it is invalid. */
export function repoNameOf(name: string): string | undefined {
  const repo = name.replace(/^(hf:\/\/|https:\/\/(huggingface|hf)\.co\/)|\/$/g, '');
  return REPO.test(repo) && !/--|\.\.|\.git$/.test(repo) ? repo : undefined;
}

const FULL_WEIGHTS = /^model(-\d+-of-\d+)?\.safetensors(\.index\.json)?$/;

/**
 * The files of an earlier upload that libraries would prefer to the new ones: weights that are sharded differently, and
 * a chat_template.jinja, which takes precedence over a template in tokenizer_config.json.
 */
export function supersededBy(files: readonly UploadFile[], hasFullWeights = true): Upload['supersedes'] {
  const hasTokenizer = files.some(({ name }) => name === 'tokenizer.json');
  return (name) => (hasFullWeights && FULL_WEIGHTS.test(name)) || (hasTokenizer && name === 'chat_template.jinja');
}

/**
 * Checks the repository name and the login without a request, so that a mistake is reported before a long export.
 *
 * @throws HelioError HELIO-1006
 */
export function uploadTarget(name: string, environment: NodeJS.ProcessEnv): UploadTarget {
  const refusal = (what: string, remedy: string): HelioError => new HelioError('HELIO-1006', what, remedy);
  const hubUrl = (environment.HF_ENDPOINT || HUB).replace(/\/+$/, '');
  const repo = repoNameOf(name);
  if (repo === undefined)
    throw refusal(
      `${JSON.stringify(withoutSecrets(name))} is not the name of a Hub repository.`,
      'Give OWNER/NAME, in letters, digits and single "-", "_" or ".".',
    );
  if (isOffline(environment)) throw refusal('Nothing can be uploaded in offline mode.', 'Unset HF_HUB_OFFLINE.');
  const url = URL.parse(hubUrl);
  const isLoopback = url?.protocol === 'http:' && ['localhost', '127.0.0.1', '[::1]'].includes(url.hostname);
  if (url?.protocol !== 'https:' && !isLoopback)
    throw new HubTokenError(
      'HELIO-1006',
      `HF_ENDPOINT ${hubUrl} is not an https:// URL.`,
      'Correct it: the upload sends your token there.',
    );
  const accessToken = tokenOf(environment)?.value;
  if (accessToken?.startsWith('hf_') !== true)
    throw new HubTokenError(
      'HELIO-1006',
      accessToken === undefined ? 'No Hub token was found.' : 'The Hub token is invalid: it does not start with "hf_".',
      LOG_IN,
    );
  return { repo, hubUrl, accessToken };
}

/**
 * Creates the repository if necessary, and uploads the files as one commit. A failed upload changes no file, and
 * repeating it skips the large files that have arrived.
 *
 * @returns the repository's URL
 * @throws HelioError HELIO-3008
 */
export async function uploadToHub(target: UploadTarget, upload: Upload): Promise<string> {
  const hub = await import('@huggingface/hub');
  const { files, title, isPublic, supersedes, say } = upload;
  // With an explicit type, an owner called "datasets" or "spaces" is not read as a kind of repository.
  const at = { ...target, repo: { type: 'model', name: target.repo }, fetch: fetchUnbuffered } as const;
  try {
    const operations: CommitOperation[] = [];
    for (const each of files) {
      // The client reads a `file:` URL itself. The size of Node's `openAsBlob` wraps at 4 GiB (nodejs/node#52585).
      const content = 'text' in each ? new Blob([each.text]) : pathToFileURL(each.file);
      operations.push({ operation: 'addOrUpdate', path: each.name, content });
    }
    if (await hub.repoExists(at)) {
      say(`adding a commit to the existing repository ${target.repo}; its visibility stays as it is`);
      for await (const { path } of hub.listFiles(at))
        if (supersedes(path) && !files.some(({ name }) => name === path))
          operations.push({ operation: 'delete', path });
    } else {
      await hub.createRepo({ ...at, visibility: isPublic ? 'public' : 'private' });
      say(`created the ${isPublic ? 'public' : 'private'} repository ${target.repo}`);
    }
    const announced = new Set<string>();
    for await (const event of hub.commitIter({ ...at, title, operations })) {
      if (event.event !== 'fileProgress' || event.state !== 'uploading' || announced.has(event.path)) continue;
      announced.add(event.path);
      say(`uploading ${event.path}`);
    }
    return `${target.hubUrl}/${target.repo}`;
  } catch (error) {
    throw uploadFailure(target, error, error instanceof hub.HubApiError ? error.statusCode : undefined);
  }
}

/** `fetch` keeps a copy of a body in memory unless it need not repeat the request for a redirect. */
const fetchUnbuffered: typeof fetch = (url, init) =>
  fetchWithProxy(url, init?.method === 'PUT' ? { ...init, redirect: 'error', window: null } : init);

function uploadFailure({ repo }: UploadTarget, error: unknown, status: number | undefined): HelioError {
  const { message, cause } = error as Error;
  // The client appends the request's URL, which for large files carries a signature.
  const why = (cause instanceof Error ? cause.message : message).replace(/\.* URL: .*/s, '');
  const what = `The upload to ${repo} failed: ${why}.`;
  // The Hub answers 403 for this too (huggingface/huggingface_hub#3048).
  if (foreignCode('hub', why) === 'storage-full')
    return new HelioError(
      'HELIO-3008',
      what,
      "The account's storage is full, and every earlier upload counts. Delete old LFS files in the repository's settings, squash its history, or get more storage.",
    );
  if (status === 401 || status === 403)
    return new HubTokenError('HELIO-3008', what, `${LOG_IN} Check that you may write to ${repo.split('/')[0]}.`);
  const remedy =
    status === undefined
      ? 'Check the connection, HTTPS_PROXY and HF_ENDPOINT, and run the command again.'
      : status < 500 && status !== 408 && status !== 429
        ? 'The Hub refused the request: correct what it names, and run the command again.'
        : 'Run the command again later; large files that have arrived are not sent again.';
  return new HelioError('HELIO-3008', what, remedy);
}
