import { HelioError } from '../../util/errors.ts';

export const HUB = 'https://huggingface.co';
const SCHEME = 'hf://';
/** No segment starts with a dot, which rules out path traversal. */
const SEGMENT = String.raw`\w[\w.-]*`;
const REVISION = `(?:@${SEGMENT}(?:/${SEGMENT})*)?`;
const WITH_OWNER = new RegExp(`^${SEGMENT}/${SEGMENT}${REVISION}$`);
const ANY_NAME = new RegExp(`^(?:${SEGMENT}/)?${SEGMENT}${REVISION}$`);
const PAGE = /^(?:https?:\/\/)?(?:www\.)?(?:huggingface|hf)\.co\/([^?#]*)/;
const PAGE_PATH = /^([^/]+(?:\/[^/]+)??)(?:\/(tree|commit|blob|resolve)\/(refs\/[^/]+\/[^/]+|[^/]+)(?:\/(.+))?)?$/;

/**
 * Models that predate Hub namespaces and are still known by their short names. Any other short name needs `hf://`: it
 * is more likely a mistyped run or folder, and should not be sent to the Hub.
 */
const OWNERS: ReadonlyMap<string, string> = new Map([
  ...['gpt2', 'gpt2-medium', 'gpt2-large', 'gpt2-xl'].map((name) => [name, 'openai-community'] as const),
  ['distilgpt2', 'distilbert'],
]);

/** `OWNER/NAME[@REVISION]` of a name that begins with `hf://`; undefined for a folder. */
export function hubNameOf(named: string): string | undefined {
  const name = named.startsWith(SCHEME) ? named.slice(SCHEME.length) : undefined;
  return name !== undefined && ANY_NAME.test(name) ? name : undefined;
}

/** The `hf://` name that a name or pasted URL means, if any. Throws HELIO-1006 for a Hub page that is not a model. */
export function hubModelOf(named: string): string | undefined {
  const page = PAGE.exec(named)?.[1];
  const name = page === undefined ? named : nameOfPage(named, page);
  const owner = OWNERS.get(name.split('@')[0]!);
  const full = owner === undefined ? name : `${owner}/${name}`;
  return (page === undefined ? WITH_OWNER : ANY_NAME).test(full) ? SCHEME + full : undefined;
}

function nameOfPage(url: string, page: string): string {
  const [, repo = '', view, revision = 'main', rest = ''] =
    PAGE_PATH.exec(page.replace(/%2F/gi, '/').replace(/\/+$/, '')) ?? [];
  const name = revision === 'main' ? repo : `${repo}@${revision}`;
  const isSubfolder = view === 'blob' || view === 'resolve' ? rest.includes('/') : rest !== '';
  const isOtherKind = /^(datasets|spaces|collections|docs|papers|blog|models)(\/|$)/.test(page);
  if (ANY_NAME.test(name) && !isSubfolder && !isOtherKind) return name;
  throw new HelioError(
    'HELIO-1006',
    `${url.split(/[?#]/)[0]} is ${isSubfolder ? 'in a subfolder of a repository' : 'not the page of a model'}.`,
    isSubfolder
      ? 'Only the top folder is fetched. Download the subfolder with `hf download`, and name that folder.'
      : `Give ${HUB}/OWNER/NAME. For a pull request, give OWNER/NAME@refs/pr/NUMBER.`,
  );
}

export interface HubModel {
  /** For messages: `OWNER/NAME[@REVISION]`. */
  readonly name: string;
  readonly repo: string;
  readonly revision: string;
}

/** @param name a result of {@link hubNameOf} */
export function parseHubName(name: string): HubModel {
  const [repo, revision = 'main'] = name.split('@') as [string, string?];
  return { name, repo, revision };
}

/** A repository's name and, where it has one, its short name. */
export function aliasesOf(repo: string): readonly string[] {
  const [owner, name = ''] = repo.split('/');
  return OWNERS.get(name) === owner ? [repo, name] : [repo];
}
