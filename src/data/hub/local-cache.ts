import { readdirSync, readFileSync, readlinkSync, realpathSync, statSync } from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';
import { orUndefined } from '../../util/attempt.ts';
import { NAMED_TEMPLATES_FOLDER } from '../tokenizer/special-tokens.ts';
import { aliasesOf, type HubModel } from './names.ts';

/**
 * Reads the login token and the download cache of Hugging Face's own tools, and never writes to them. Variables and
 * layout follow `huggingface_hub` (constants.py). An unreadable file counts as absent, as another program owns it.
 */

/** A file at the top of a repository. */
export interface RepoFile {
  readonly path: string;
  readonly size: number;
  /** SHA-256 of a large file, or git's SHA-1 of a small one. Undefined in a cache without symbolic links. */
  readonly hash: string | undefined;
}

const HASH = /^(?:[0-9a-f]{40}|[0-9a-f]{64})$/;

const isTrue = (value: string | undefined): boolean => /^(1|on|yes|true)$/i.test(value ?? '');
const expanded = (file: string): string => file.replace(/^~(?=$|[/\\])/, () => orUndefined(homedir) ?? '/nonexistent');

const homeOf = ({ HF_HOME, XDG_CACHE_HOME }: NodeJS.ProcessEnv): string =>
  expanded(HF_HOME || path.join(XDG_CACHE_HOME || '~/.cache', 'huggingface'));

export const isOffline = (environment: NodeJS.ProcessEnv): boolean =>
  isTrue(environment.HF_HUB_OFFLINE || environment.TRANSFORMERS_OFFLINE);

export interface HubToken {
  readonly value: string;
  /** Whether `hf auth login` stored the token; otherwise it comes from an environment variable. */
  readonly isStored: boolean;
  /** Set for a browser login. */
  readonly expiresAtS?: number;
}

/** Follows `get_token` of huggingface_hub, which alone renews a login. */
export function tokenOf(environment: NodeJS.ProcessEnv): HubToken | undefined {
  const profile = environment.HF_PROFILE;
  const given = (environment.HF_TOKEN || environment.HUGGING_FACE_HUB_TOKEN)?.trim();
  if (given && !profile) return { value: given, isStored: false };
  if (isTrue(environment.HF_HUB_DISABLE_IMPLICIT_TOKEN)) return undefined;
  const file = expanded(environment.HF_TOKEN_PATH || path.join(homeOf(environment), 'token'));
  const read = (name: string): string => orUndefined(() => readFileSync(name, 'utf8').trim()) ?? '';
  // An INI file with one section per login.
  const logins = read(path.join(path.dirname(file), 'stored_tokens')).split(/^(?=\[)/m);
  const field = (login: string | undefined, name: string) => login?.match(`\n${name} *= *(\\S+)`)?.[1];
  const ofProfile = logins.find((each) => each.startsWith(`[oauth-${profile}]`));
  const value = profile ? field(ofProfile, 'hf_token') : read(file);
  if (!value) return undefined;
  const login = logins.find((each) => field(each, 'hf_token') === value);
  const expiresAtS = Number(field(login, 'expires_at'));
  return { value, isStored: true, ...(expiresAtS > 0 && { expiresAtS }) };
}

/** One model's part of the cache: `models--OWNER--NAME/{refs,snapshots}`. */
export class HubCache {
  readonly folder: string;
  readonly #repos: readonly string[];
  readonly #revision: string;

  constructor({ repo, revision }: HubModel, environment: NodeJS.ProcessEnv) {
    const { HF_HUB_CACHE, HUGGINGFACE_HUB_CACHE } = environment;
    this.folder = expanded(HF_HUB_CACHE || HUGGINGFACE_HUB_CACHE || path.join(homeOf(environment), 'hub'));
    this.#repos = aliasesOf(repo).map((name) => path.join(this.folder, `models--${name.replace('/', '--')}`));
    this.#revision = revision;
  }

  /** Cached files of any revision that have this name and size. The caller checks their content. */
  candidates(file: RepoFile): readonly string[] {
    const places = this.#repos.flatMap((repo) => {
      const snapshots = path.join(repo, 'snapshots');
      return (orUndefined(() => readdirSync(snapshots)) ?? []).map((commit) => path.join(snapshots, commit, file.path));
    });
    const fitting = places.filter((place) => orUndefined(() => statSync(place).size) === file.size);
    return [...new Set(fitting.map((place) => realpathSync(place)))];
  }

  /** The files of this revision as it was last downloaded, which may be only some of them. */
  snapshot(): readonly (RepoFile & { readonly source: string })[] {
    for (const repo of this.#repos) {
      const ref = orUndefined(() => readFileSync(path.join(repo, 'refs', this.#revision), 'utf8').trim());
      const commit = ref ?? this.#revision;
      const folder = path.join(repo, 'snapshots', commit);
      const names = HASH.test(commit) ? orUndefined(() => readdirSync(folder)) : undefined;
      if (names === undefined) continue;
      const templates = orUndefined(() => readdirSync(path.join(folder, NAMED_TEMPLATES_FOLDER))) ?? [];
      return [...names, ...templates.map((name) => `${NAMED_TEMPLATES_FOLDER}/${name}`)].flatMap(
        (name) => orUndefined(() => snapshotFile(folder, name)) ?? [],
      );
    }
    return [];
  }
}

/** A snapshot's file is a link to `blobs/HASH`. */
function snapshotFile(folder: string, name: string): (RepoFile & { readonly source: string }) | undefined {
  const link = path.join(folder, name);
  const stats = statSync(link);
  const blob = path.basename(orUndefined(() => readlinkSync(link)) ?? '');
  const hash = HASH.test(blob) ? blob : undefined;
  return stats.isFile() ? { path: name, size: stats.size, hash, source: realpathSync(link) } : undefined;
}
