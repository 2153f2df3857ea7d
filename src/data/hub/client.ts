import { readFileSync, rmSync } from 'node:fs';
import type { IncomingHttpHeaders } from 'node:http';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import { foreignCode } from '../../util/foreign-errors.ts';
import {
  type DownloadOptions,
  type FetchedBytes,
  fetchBytes,
  fetchFile,
  type ReadLimits,
} from '../loading/web-files.ts';
import { NAMED_TEMPLATES_FOLDER } from '../tokenizer/special-tokens.ts';
import { type HubToken, type RepoFile, tokenOf } from './local-cache.ts';
import { HUB, type HubModel } from './names.ts';

/**
 * Lists and downloads a model's files, and sends the requests of `DatasetClient`. Status codes and headers are
 * interpreted as in `huggingface_hub` (utils/_http.py). `@huggingface/hub` is not used: it does not resume downloads,
 * check hashes or retry after a rate limit.
 */

const listSchema = z
  .array(
    z.object({
      type: z.string(),
      path: z.string(),
      size: z.int().min(0),
      oid: z.string(),
      lfs: z.object({ oid: z.string() }).optional(),
    }),
  )
  .max(10_000);

const MAX_LIST_BYTES = 10e6;
const MIN_PROGRESS_BYTES = 10e6;
/** The Hub counts requests in windows of five minutes. */
const MAX_WAIT_S = 300;
const DEFAULT_WAIT_S = 10;
const MAX_WAITS = 3;
const LOG_IN = 'log in with `hf auth login`, or set HF_TOKEN';

export type RepoKind = 'model' | 'data set';

export const unusableModel = (name: string, why: string, remedy: string): HelioError =>
  new HelioError('HELIO-3001', `The model ${name} ${why}.`, remedy);

/** The Hub refused a request or did not respond. A cached copy may still be usable. */
export class HubUnavailable extends HelioError {
  /** The Retry-After delay in seconds; set when the Hub rate-limited the request. */
  retryAfterS: number | undefined;
  isTokenInvalid = false;
  isRevisionMissing = false;

  constructor(name: string, why: string, remedy: string, kind: RepoKind = 'model') {
    super('HELIO-3001', `The ${kind} ${name} ${why}.`, remedy);
  }
}

export class HubClient {
  readonly #model: HubModel;
  readonly #kind: RepoKind;
  readonly #endpoint: string;
  readonly #options: Pick<DownloadOptions, 'say' | 'ca'>;
  #token: HubToken | undefined;

  /** @throws HelioError HELIO-3001 when HF_ENDPOINT is not an https:// URL */
  constructor(
    model: HubModel,
    environment: NodeJS.ProcessEnv,
    options: Pick<DownloadOptions, 'say' | 'ca'>,
    kind: RepoKind = 'model',
  ) {
    this.#model = model;
    this.#kind = kind;
    this.#endpoint = (environment.HF_ENDPOINT || HUB).replace(/\/+$/, '');
    this.#options = options;
    this.#token = tokenOf(environment);
    if (!URL.canParse(this.#endpoint) || !this.#endpoint.startsWith('https://')) {
      const why = `cannot be fetched from HF_ENDPOINT ${this.#endpoint}`;
      throw new HelioError(
        'HELIO-3001',
        `The ${kind} ${model.name} ${why}.`,
        'Set it to a URL that starts with https://.',
      );
    }
  }

  /** @param scratch folder for the response @throws HubUnavailable */
  async list(scratch: string): Promise<readonly RepoFile[]> {
    const top = await this.#entries(scratch, '');
    const hasTemplates = top.some(({ type, path: at }) => type === 'directory' && at === NAMED_TEMPLATES_FOLDER);
    return [...top, ...(hasTemplates ? await this.#entries(scratch, `/${NAMED_TEMPLATES_FOLDER}`) : [])]
      .filter(({ type }) => type === 'file')
      .map(({ path: at, size, oid, lfs }) => ({ path: at, size, hash: lfs?.oid ?? oid }));
  }

  async #entries(scratch: string, folder: string): Promise<z.output<typeof listSchema>> {
    const { name, repo, revision } = this.#model;
    const url = `${this.#endpoint}/api/models/${repo}/tree/${encodeURIComponent(revision)}${folder}`;
    const file = path.join(scratch, '.files');
    for (const stale of [file, `${file}.part`]) rmSync(stale, { force: true });
    await this.#fetch(url, file, async () => true, { mostBytes: MAX_LIST_BYTES, tries: 1, say: () => {} }).catch(
      (error: unknown) => {
        if (!(error instanceof HelioError) || error.code !== 'HELIO-4009') throw error;
        const why = `is not a local folder, and the Hub does not respond: ${error.what.replace(/\.$/, '')}`;
        throw new HubUnavailable(name, why, 'Check the connection, HTTPS_PROXY and HF_ENDPOINT, or try again later.');
      },
    );
    const text = readFileSync(file, 'utf8');
    rmSync(file);
    try {
      return listSchema.parse(JSON.parse(text));
    } catch {
      const why = `cannot be fetched: ${url} did not return a file list`;
      throw new HubUnavailable(name, why, 'Check HF_ENDPOINT, or try again later.');
    }
  }

  /** @throws HubUnavailable; HelioError HELIO-4009 when the download fails or `isRight` rejects it */
  download(file: RepoFile, to: string, isRight: (part: string) => Promise<boolean>): Promise<void> {
    const { repo, revision } = this.#model;
    const url = `${this.#endpoint}/${repo}/resolve/${encodeURIComponent(revision)}/${file.path}`;
    const say = file.size < MIN_PROGRESS_BYTES ? () => {} : this.#options.say;
    return this.#fetch(url, to, isRight, { mostBytes: file.size, say });
  }

  /** @param route below the endpoint @throws HubUnavailable; HelioError HELIO-4009 when the request fails */
  read(route: string, limits: ReadLimits): Promise<FetchedBytes> {
    return this.#request((access) => fetchBytes(`${this.#endpoint}/${route}`, { ...access, ...limits }));
  }

  #fetch(
    url: string,
    to: string,
    isRight: (part: string) => Promise<boolean>,
    limits: Pick<DownloadOptions, 'mostBytes' | 'tries' | 'say'>,
  ): Promise<void> {
    return this.#request((access) => fetchFile(url, to, isRight, { ...access, ...limits }));
  }

  /** Sends a request with the token. Retries after a rate limit, and anonymously if a stored login has expired. */
  async #request<T>(send: (access: Omit<DownloadOptions, 'folder' | 'mostBytes'>) => Promise<T>): Promise<T> {
    for (let waits = 0; ;) {
      try {
        return await send({
          ...this.#options,
          headers: this.#token === undefined ? {} : { authorization: `Bearer ${this.#token.value}` },
          // HF_ENDPOINT may name a mirror in the user's own network.
          mayReach: () => true,
          remedy: 'Try again: the download resumes where it stopped.',
          explain: (status, headers) => this.#explain(status, headers),
        });
      } catch (error) {
        if (!(error instanceof HubUnavailable)) throw error;
        const { isTokenInvalid, retryAfterS = Number.POSITIVE_INFINITY } = error;
        if (isTokenInvalid && this.#token?.isStored === true) {
          // An expired login must not block access to public models.
          this.#options.say('the Hub rejects the token of `hf auth login`; continuing without it');
          this.#token = undefined;
        } else if (retryAfterS <= MAX_WAIT_S && waits++ < MAX_WAITS) {
          this.#options.say(`the Hub's rate limit is reached; waiting ${retryAfterS} s`);
          await sleep(1000 * retryAfterS);
        } else throw error;
      }
    }
  }

  #explain(status: number, headers: IncomingHttpHeaders): HubUnavailable | undefined {
    const { name, repo, revision } = this.#model;
    const kind = this.#kind;
    const refusal = (why: string, remedy: string) => new HubUnavailable(name, why, remedy, kind);
    const page = `${this.#endpoint}/${kind === 'model' ? '' : 'datasets/'}${repo}`;
    const [code, message] = [headers['x-error-code'], String(headers['x-error-message'] ?? '')];
    const hasToken = this.#token !== undefined;
    if (status === 429) {
      const retryAfterS = retryAfterOf(headers);
      const remedy = `Try again in ${retryAfterS} s${hasToken ? '' : `. For a higher limit, ${LOG_IN}`}.`;
      return Object.assign(refusal("cannot be fetched now: the Hub's rate limit is reached (HTTP 429)", remedy), {
        retryAfterS,
      });
    }
    if (code === 'GatedRepo')
      return refusal(
        `is gated, and ${hasToken ? 'your token has no access to it' : 'you are not logged in'} (HTTP ${status})`,
        hasToken
          ? `Request access at ${page} and wait for approval. A fine-grained token must be allowed to read gated repositories.`
          : `Accept its terms at ${page}, then ${LOG_IN}.`,
      );
    if (code === 'RevisionNotFound') {
      const remedy = 'Give a branch, a tag, a commit or refs/pr/NUMBER after the @.';
      return Object.assign(refusal(`has no revision ${revision}`, remedy), { isRevisionMissing: true });
    }
    if (status === 401 && foreignCode('hub', message) === 'invalid-token') {
      const error = refusal(
        'cannot be fetched: the Hub rejects your token (HTTP 401)',
        `With a valid token, ${LOG_IN}.`,
      );
      return Object.assign(error, { isTokenInvalid: true });
    }
    if (status === 403) {
      const reason = message === '' ? '' : `: ${message.replace(/\p{C}/gu, '?').slice(0, 200).replace(/\.$/, '')}`;
      return refusal(`is refused by the Hub (HTTP 403)${reason}`, `See ${page}, and check your token's permissions.`);
    }
    // Without a token, the Hub answers 401 for missing and for private models alike.
    if (status === 401 || (status === 404 && code !== 'EntryNotFound'))
      return refusal(
        kind === 'model'
          ? `is not a local folder, and is not found on the Hub (HTTP ${status})`
          : `is not found on the Hub (HTTP ${status})`,
        `Check the name. If the ${kind} is private, ${hasToken ? 'use a token that may read it' : LOG_IN}.`,
      );
    return undefined;
  }
}

/** From `Retry-After` (seconds or a date), or from `RateLimit: "api";r=0;t=SECONDS`. */
function retryAfterOf({ 'retry-after': after = '', ratelimit }: IncomingHttpHeaders): number {
  const seconds = /^\d+$/.exec(after)?.[0] ?? /;\s*r=0\s*;\s*t=(\d+)/.exec(String(ratelimit))?.[1];
  if (seconds !== undefined) return Number(seconds);
  const untilS = Math.ceil((Date.parse(after) - Date.now()) / 1000);
  return Number.isNaN(untilS) ? DEFAULT_WAIT_S : Math.max(0, untilS);
}
