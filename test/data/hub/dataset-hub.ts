import { createHash } from 'node:crypto';
import type { IncomingMessage, ServerResponse } from 'node:http';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { parquetWriteBuffer } from 'hyparquet-writer';
import { generate } from 'selfsigned';
import { stringify } from 'yaml';

/**
 * A mock of the Hugging Face Hub's data set API on loopback. Parquet files are redirected to a second origin, as the
 * Hub redirects to its CDN. test/real/hub-datasets.test.ts checks this mock with `huggingface_hub` and `datasets`.
 */

export interface Commit {
  readonly files: Readonly<Record<string, Uint8Array>>;
  /** `configs` of the card. */
  readonly configs?: unknown;
}

export interface HubRequest {
  readonly origin: 'hub' | 'cdn';
  readonly url: string;
  readonly authorization: string | undefined;
}

/** Small, so that every listing has several pages. */
const PAGE_ENTRIES = 3;

const sha = (algorithm: string, content: string | Uint8Array): string =>
  createHash(algorithm).update(content).digest('hex');

export const parquetOf = (columns: Readonly<Record<string, readonly unknown[]>>, rowGroupSize = 10): Uint8Array =>
  new Uint8Array(
    parquetWriteBuffer({
      columnData: Object.entries(columns).map(([name, data]) => ({ name, data: [...data] })),
      rowGroupSize,
    }),
  );

/** Rows whose text is `LABEL row N …`. */
export const textsOf = (label: string, rows: number): readonly string[] =>
  Array.from({ length: rows }, (_, row) => `${label} row ${row} tells of the sun, über ${row * 7} fields.`);

export async function startDatasetHub() {
  const { private: key, cert: ca } = await generate([{ name: 'commonName', value: 'localhost' }], {
    algorithm: 'sha256',
    extensions: [
      { name: 'basicConstraints', cA: true },
      { name: 'subjectAltName', altNames: [{ type: 2, value: 'localhost' }] },
    ],
  });
  const commits = new Map<string, Commit & { readonly id: string }>();
  const blobs = new Map<string, Uint8Array>();
  const state = {
    requests: [] as HubRequest[],
    cdnBytes: 0,
    /** Answers a request in place of the mock when it returns true. */
    intercept: undefined as ((request: HubRequest, response: ServerResponse) => boolean) | undefined,
  };

  function sendFile(content: Uint8Array, { headers }: IncomingMessage, response: ServerResponse): number {
    const [, from, to] = /^bytes=(\d+)-(\d*)$/.exec(headers.range ?? '') ?? [];
    const [start, end] = [Number(from ?? 0), Math.min(content.length, to ? Number(to) + 1 : content.length)];
    const range = from === undefined ? {} : { 'content-range': `bytes ${start}-${end - 1}/${content.length}` };
    response.writeHead(from === undefined ? 200 : 206, { ...range, 'content-length': end - start });
    response.end(content.subarray(start, end));
    return end - start;
  }

  function entriesOf({ files }: Commit) {
    const names = Object.keys(files).sort();
    const folders = new Set(
      names.flatMap((name) => [...name.matchAll(/\//g)].map(({ index }) => name.slice(0, index))),
    );
    return [
      ...[...folders].map((path) => ({ type: 'directory', path, size: 0, oid: sha('sha1', path) })),
      ...names.map((path) => ({ type: 'file', path, size: files[path]!.length, oid: sha('sha1', files[path]!) })),
    ];
  }

  function answerHub(request: IncomingMessage, response: ServerResponse): unknown {
    const url = new URL(request.url!, endpoint);
    const route = /^\/(?:api\/)?datasets\/([^/]+\/[^/]+)(?:\/(revision|tree|resolve)\/([^/]+)(?:\/(.+))?)?$/;
    const [, repo = '', view = 'revision', revision = 'main', encoded = ''] = route.exec(url.pathname) ?? [];
    const fail = (status: number, code: string) => response.writeHead(status, { 'x-error-code': code }).end('{}');
    if (!commits.has(`${repo}@main`)) return fail(request.headers.authorization ? 404 : 401, 'RepoNotFound');
    const commit = commits.get(`${repo}@${decodeURIComponent(revision)}`);
    if (commit === undefined) return fail(404, 'RevisionNotFound');
    const path = decodeURIComponent(encoded);
    if (view === 'revision') {
      const siblings = Object.keys(commit.files).map((rfilename) => ({ rfilename }));
      const card = commit.configs === undefined ? {} : { cardData: { configs: commit.configs } };
      return response.end(JSON.stringify({ id: repo, sha: commit.id, siblings, ...card }));
    }
    if (view === 'tree') {
      const prefix = path === '' ? '' : `${path}/`;
      const isRecursive = /^true$/i.test(url.searchParams.get('recursive') ?? '');
      const entries = entriesOf(commit).filter(
        (entry) => entry.path.startsWith(prefix) && (isRecursive || !entry.path.slice(prefix.length).includes('/')),
      );
      if (entries.length === 0) return fail(404, 'EntryNotFound');
      const cursor = Number(url.searchParams.get('cursor') ?? 0);
      url.searchParams.set('cursor', String(cursor + PAGE_ENTRIES));
      if (cursor + PAGE_ENTRIES < entries.length) response.setHeader('link', `<${url.href}>; rel="next"`);
      return response.end(JSON.stringify(entries.slice(cursor, cursor + PAGE_ENTRIES)));
    }
    const content = commit.files[path];
    response.setHeader('x-repo-commit', commit.id);
    if (content === undefined) return fail(404, 'EntryNotFound');
    const hash = sha('sha256', content);
    if (!path.endsWith('.parquet')) return sendFile(content, request, response.setHeader('etag', `"${hash}"`));
    blobs.set(`/${hash}`, content);
    const linked = { 'x-linked-etag': `"${hash}"`, 'x-linked-size': content.length };
    return response.writeHead(302, { ...linked, location: `${cdnOrigin}/${hash}` }).end();
  }

  const servers = (['hub', 'cdn'] as const).map((origin) =>
    createServer({ key, cert: ca }, (request, response) => {
      const seen = { origin, url: request.url!, authorization: request.headers.authorization };
      state.requests.push(seen);
      if (state.intercept?.(seen, response) === true) return;
      if (origin === 'hub') answerHub(request, response);
      else state.cdnBytes += sendFile(blobs.get(seen.url)!, request, response);
    }),
  );
  for (const server of servers) await new Promise<void>((resolve) => server.listen(0, 'localhost', resolve));
  const [endpoint, cdnOrigin] = servers.map((server) => `https://localhost:${(server.address() as AddressInfo).port}`);

  return Object.assign(state, {
    endpoint: endpoint!,
    ca,
    /** Moves a branch to a new commit. @returns the commit's hash */
    push(repo: string, { files, configs }: Commit, branch = 'main'): string {
      const id = sha('sha1', `${repo} ${commits.size}`);
      const card = configs === undefined ? {} : { 'README.md': Buffer.from(`---\n${stringify({ configs })}---\n`) };
      for (const revision of [branch, id])
        commits.set(`${repo}@${revision}`, { id, configs, files: { ...files, ...card } });
      return id;
    },
    close(): void {
      for (const server of servers) server.close().closeAllConnections();
    },
  });
}

export type DatasetHub = Awaited<ReturnType<typeof startDatasetHub>>;

/** Repository layouts, and the files of each `config/split` as the real `datasets` library resolves them. */
export const LAYOUTS: Readonly<
  Record<string, { readonly configs?: unknown; readonly others?: string[]; readonly splits: Record<string, string[]> }>
> = {
  sharded: {
    others: ['extra/train.parquet'],
    splits: {
      'default/train': ['data/train-00000-of-00002.parquet', 'data/train-00001-of-00002-ab12.parquet'],
      'default/test_sft': ['data/test_sft-00000-of-00001.parquet'],
    },
  },
  folders: {
    others: ['constraints/a.parquet', '.hidden/train/a.parquet'],
    splits: { 'default/train': ['training_1/test.parquet'], 'default/validation': ['v1/dev/a.parquet'] },
  },
  names: {
    others: ['contest.parquet'],
    splits: { 'default/train': ['train2.parquet', 'my_train.parquet'], 'default/test': ['eval.parquet'] },
  },
  unsplit: { splits: { 'default/train': ['a.parquet', 'b/c d.parquet'] } },
  card: {
    configs: [
      {
        config_name: 'en',
        default: true,
        data_files: [
          { split: 'train', path: ['en/z*', 'en/train-[0-1].parquet'] },
          { split: 'test', path: 'en/**/t?st.parquet' },
        ],
      },
      { config_name: 'de', data_files: 'de/*.parquet' },
      { config_name: 'fr', data_dir: 'fr' },
    ],
    others: ['en/train-2.parquet', 'de/old/a.parquet'],
    splits: {
      'en/train': ['en/z.parquet', 'en/train-0.parquet', 'en/train-1.parquet'],
      'en/test': ['en/a/b/test.parquet', 'en/test.parquet'],
      'de/train': ['de/a.parquet'],
      'fr/train': ['fr/train.parquet'],
      'fr/test': ['fr/test.parquet'],
    },
  },
};

/** Pushes each layout as `layout/NAME`. A file has the rows `textsOf(PATH, 3)`. */
export function pushLayouts(hub: DatasetHub): void {
  for (const [name, { configs, others = [], splits }] of Object.entries(LAYOUTS)) {
    const paths = [...others, ...Object.values(splits).flat()];
    const files = Object.fromEntries(paths.map((path) => [path, parquetOf({ text: textsOf(path, 3) }, 2)]));
    hub.push(`layout/${name}`, { configs, files });
  }
}
