import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import type { DownloadOptions } from '../loading/web-files.ts';
import { HubClient, HubUnavailable } from './client.ts';
import { COMMIT } from './dataset-name.ts';

/** The three requests that reading a data set needs: its commit and card, its file list, and a byte range of a file. */

export interface DatasetFile {
  readonly path: string;
  readonly size: number;
}

export interface DatasetRevision {
  readonly commit: string;
  /** The `configs` section of the data set card, not yet validated. */
  readonly configs: unknown;
  readonly files: readonly DatasetFile[];
}

const infoSchema = z.object({
  sha: z.string().regex(COMMIT),
  cardData: z.object({ configs: z.unknown().optional() }).nullish(),
});
const pageSchema = z.array(z.object({ type: z.string(), path: z.string(), size: z.int().min(0).default(0) }));

const MAX_JSON_BYTES = 64e6;
/** The Hub lists 1,000 entries a page. */
const MAX_PAGES = 500;

export class DatasetClient {
  readonly #repo: string;
  readonly #revision: string;
  readonly #name: string;
  readonly #hub: HubClient;

  constructor(
    repo: string,
    revision: string,
    environment: NodeJS.ProcessEnv,
    options: Pick<DownloadOptions, 'say' | 'ca'>,
  ) {
    this.#repo = repo;
    this.#revision = revision;
    this.#name = revision === 'main' ? repo : `${repo}@${revision}`;
    this.#hub = new HubClient({ name: this.#name, repo, revision }, environment, options, 'data set');
  }

  /** Resolves the revision, and lists the files of that commit. @throws HubUnavailable */
  async describe(): Promise<DatasetRevision> {
    const api = `api/datasets/${this.#repo}`;
    const { value: info } = await this.#json(`${api}/revision/${encodeURIComponent(this.#revision)}`, infoSchema);
    const files: DatasetFile[] = [];
    let query = '?recursive=true';
    for (let pages = 0; pages < MAX_PAGES; pages++) {
      const { value, link } = await this.#json(`${api}/tree/${info.sha}${query}`, pageSchema);
      for (const { type, path, size } of value) if (type === 'file') files.push({ path, size });
      // Only the link's query is used, so that the token never goes to another host.
      const next = /<[^>?]*(\?[^>]*)>\s*;\s*rel="?next/.exec(link)?.[1];
      if (next === undefined) return { commit: info.sha, configs: info.cardData?.configs, files };
      query = next;
    }
    throw this.#unavailable(`has more than ${MAX_PAGES} pages of files`, 'Download some of them, and name those.');
  }

  /** Bytes `start` to `end` (exclusive) of a file. @throws HubUnavailable; HelioError HELIO-4009 */
  async range(commit: string, file: DatasetFile, start: number, end: number, tries = 5): Promise<Uint8Array> {
    const at = file.path.split('/').map(encodeURIComponent).join('/');
    const route = `datasets/${this.#repo}/resolve/${commit}/${at}`;
    const range = { start, end, size: file.size };
    return (await this.#hub.read(route, { mostBytes: end - start, range, tries })).bytes;
  }

  async #json<T>(route: string, schema: z.ZodType<T>): Promise<{ readonly value: T; readonly link: string }> {
    const remedy = 'Check the connection, HTTPS_PROXY and HF_ENDPOINT, or try again later.';
    const { bytes, headers } = await this.#hub
      .read(route, { mostBytes: MAX_JSON_BYTES, tries: 3 })
      .catch((error: unknown) => {
        if (!(error instanceof HelioError) || error.code !== 'HELIO-4009') throw error;
        throw this.#unavailable(`cannot be listed: ${error.what.replace(/\.$/, '')}`, remedy);
      });
    try {
      return { value: schema.parse(JSON.parse(bytes.toString())), link: String(headers.link ?? '') };
    } catch {
      throw this.#unavailable(`cannot be listed: the response to ${route} is not that of the Hub's API`, remedy);
    }
  }

  #unavailable(why: string, remedy: string): HubUnavailable {
    return new HubUnavailable(this.#name, why, remedy, 'data set');
  }
}
