import { randomBytes } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../src/coordinator/config/submitted-run.ts';
import { type OpenedRun, openRun } from '../../../src/coordinator/run/lifecycle/open-run.ts';
import { type BuiltinRun, prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../src/coordinator/run/prepare/shared-job.ts';
import { type DatasetOptions, fetchHubDatasets } from '../../../src/data/hub/dataset.ts';
import { namedData } from '../../../src/data/loading/data-access.ts';
import { trustedFiles } from '../../../src/data/loading/data-files.ts';
import { datasetCacheFolder } from '../../../src/data/loading/hub-dataset-files.ts';
import { openRunData } from '../../../src/island/node/data/island-data.ts';
import { writeTinyBase } from '../../host/new-run/fixtures.ts';
import { type DatasetHub, LAYOUTS, parquetOf, pushLayouts, startDatasetHub, textsOf } from './dataset-hub.ts';

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-datasets-'));
const authorities = getCACertificates();
const PARTS = ['a', 'b', 'c'];
const filesOf = (label: string) =>
  Object.fromEntries(PARTS.map((part) => [`${part}.parquet`, parquetOf({ text: textsOf(label + part, 40) })]));
let hub: DatasetHub;
let commit: string;
let homes = 0;

beforeAll(async () => {
  hub = await startDatasetHub();
  setDefaultCACertificates([hub.ca]);
  pushLayouts(hub);
  commit = hub.push('sun/text', { files: filesOf('') });
});
afterAll(() => {
  hub.close();
  setDefaultCACertificates(authorities);
  vi.unstubAllEnvs();
  rmSync(home, { recursive: true, force: true });
});
beforeEach(() => {
  Object.assign(hub, { requests: [], cdnBytes: 0, intercept: undefined });
  const environment = { HF_ENDPOINT: hub.endpoint, HF_HOME: home, HF_TOKEN: '', HF_HUB_OFFLINE: '' };
  for (const [name, value] of Object.entries(environment)) vi.stubEnv(name, value);
  vi.stubEnv('HELIOTROPE_HOME', path.join(home, String(homes++)));
});

async function read(name: string, options: DatasetOptions = {}, settings = '') {
  const given = resolveRunFile(`data: { paths: "hf://datasets/${name}", ${settings} }`, 'run.yaml', home);
  const { job, notices } = await fetchHubDatasets(given, { say: () => {}, ...options });
  const files = trustedFiles(job, home);
  const rows = files.flatMap((file) =>
    readFileSync(file, 'utf8')
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line)),
  );
  const pinned = namedData(job)[0]!.replace('hf://datasets/', '');
  return { pinned, notices, files, rows, texts: rows.map(({ text }) => text) };
}

const cdnRequests = (): number => hub.requests.filter(({ origin }) => origin === 'cdn').length;

describe('configurations and splits', () => {
  const cases = Object.entries(LAYOUTS).flatMap(([name, { splits }]) =>
    Object.entries(splits).map(([id, files]) => [`${name}?config=${id.replace('/', '&split=')}`, files] as const),
  );
  it.each(cases)('reads layout/%s', async (name, files) => {
    expect((await read(`layout/${name}`)).texts).toEqual(files.flatMap((file) => textsOf(file, 3)));
  });

  it('stores the commit, the default configuration and the split', async () => {
    expect((await read('layout/card')).pinned).toMatch(
      /^layout\/card@[0-9a-f]{40}\?config=en&split=train&rowGroups=6$/,
    );
  });

  it('reads the files that a glob or a folder names', async () => {
    for (const name of ['de/*/a.parquet', 'de/old/'])
      expect((await read(`layout/card/${name}`)).texts).toEqual(textsOf('de/old/a.parquet', 3));
  });

  it('lists what exists when a name is wrong or missing', async () => {
    hub.push('sun/two', { configs: [{ config_name: 'x' }, { config_name: 'y' }], files: filesOf('') });
    await expect(read('layout/card?config=es')).rejects.toThrow('no configuration "es"; it has "en", "de", "fr"');
    await expect(read('layout/card?split=dev')).rejects.toThrow('"dev" in configuration "en"; it has "train", "test"');
    await expect(read('sun/two')).rejects.toThrow('no default configuration; it has "x", "y"');
    await expect(read('sun/text', {}, 'field: body')).rejects.toThrow('no column "body"; it has "text"');
    await expect(read('sun/text@v9')).rejects.toThrow('The data set sun/text@v9 has no revision v9');
    await expect(read('sun/none')).rejects.toThrow('The data set sun/none is not found on the Hub');
  });

  it.each(['sun', '../a', 'a/b/../c', 'a/b?spilt=x', 'a/b?maxGB=0', 'a/b/c?split=x', 'a/b?split=x&split=y'])(
    'refuses the name %s without a request',
    async (name) => {
      await expect(read(name)).rejects.toMatchObject({ code: 'HELIO-1001' });
      expect(hub.requests).toEqual([]);
    },
  );

  it("falls back to the Hub's conversion, unless a revision is named", async () => {
    hub.push('sun/json', { files: { 'train.jsonl': Buffer.from('{"text":"a"}') } });
    await expect(read('sun/json')).rejects.toThrow('not Parquet, such as train.jsonl');
    const files = { 'default/train/0000.parquet': parquetOf({ text: ['a'] }) };
    const converted = hub.push('sun/json', { files }, 'refs/convert/parquet');
    const { pinned, texts, notices } = await read('sun/json');
    expect([texts, notices[0], pinned]).toEqual([
      ['a'],
      expect.stringContaining('conversion'),
      expect.stringContaining(converted),
    ]);
    rmSync(datasetCacheFolder(), { recursive: true });
    expect((await read(pinned)).texts).toEqual(['a']);
    await expect(read('sun/json@main')).rejects.toThrow('not Parquet');
  });
});

describe('row groups', () => {
  it('reads named prompt and answer columns, and refuses a label only where a fine-tune would drop it', async () => {
    const columns = {
      text: textsOf('t', 40),
      label: Array.from({ length: 40 }, (_, i) => i % 2),
      reply: textsOf('r', 40),
    };
    hub.push('sun/labeled', { files: { 'train.parquet': parquetOf(columns) } });
    const { rows } = await read('sun/labeled', {}, 'promptField: text, completionField: reply');
    expect(rows.map(({ reply }) => reply)).toEqual(columns.reply);
    expect((await read('sun/labeled', {}, 'field: text')).notices.join()).toMatch(
      /"reply" beside it looks like its answer/,
    );
    await expect(read('sun/labeled', {}, 'promptField: text, completionField: x')).rejects.toThrow(/no column "x"/);
    writeTinyBase(path.join(home, 'base'));
    const prepare = (more: string) =>
      prepareRun(
        resolveRunFile(`{ data: "hf://datasets/sun/labeled", sequenceLength: 8, ${more} }`, 'run.yaml', home),
        home,
      );
    await expect(prepare('model: ./base')).rejects.toThrow(/would not learn "label".*hf download/s);
    expect((await prepare('')).notices.join()).toMatch(/not the label beside it/);
  });

  it('fetches only the text columns', async () => {
    const image = Array.from({ length: 20 }, () => randomBytes(30_000).toString('hex'));
    hub.push('sun/wide', { files: { 'a.parquet': parquetOf({ image, text: textsOf('a', 20) }) } });
    expect((await read('sun/wide')).rows).toEqual(textsOf('a', 20).map((text) => ({ text })));
    expect(hub.cdnBytes).toBeLessThan(70_000);
  });

  it('samples across files, in an order that stored runs depend on', async () => {
    const { files, notices } = await read('sun/text?rowGroups=4');
    expect(files.map((file) => path.basename(file).slice(21))).toMatchInlineSnapshot(`
      [
        "a.parquet-group-2.jsonl",
        "b.parquet-group-1.jsonl",
        "c.parquet-group-1.jsonl",
        "c.parquet-group-3.jsonl",
      ]
    `);
    expect(notices).toEqual([expect.stringMatching(/a sample of 40 rows .* from 3 of 3 files/)]);
    expect(cdnRequests()).toBe(3 + 4);
  });

  it('stops at maxGB', async () => {
    expect((await read('sun/text?maxGB=0.000001')).pinned).toBe(
      `sun/text@${commit}?config=default&split=train&rowGroups=2`,
    );
  });

  it('reads what the steps need of a corpus that is far larger, if the run cannot stream', async () => {
    const file = parquetOf({ text: Array.from({ length: 2 }, (_, row) => `${row}`.repeat(2 ** 23)) }, 2);
    hub.push('sun/huge', { files: Object.fromEntries(Array.from({ length: 30 }, (_, n) => [`${n}.parquet`, file])) });
    const options = { say: () => {}, cannotStream: 'this is a test' };
    // 1,000 × 8 × 512 × 3 tokens, 10 % more held out, 8 bytes each: 109 MB, or 7 row groups of 16.8 MB.
    const source = 'data: hf://datasets/sun/huge\nislands: 3\nbatch: 8\ncontext: 512\nstop: { steps: 1000 }';
    const { job } = await fetchHubDatasets(resolveRunFile(source, 'run.yaml', home), options);
    expect(namedData(job)[0]).toMatch(/rowGroups=7$/);
  });

  it('keeps to a quarter of a small disk and says so, but never shortens a stated amount', async () => {
    const freeBytes = (folder: string) =>
      readdirSync(folder).reduce((free, file) => free - readFileSync(path.join(folder, file)).length, 5_000);
    const { texts, notices } = await read('sun/text', { freeBytes });
    expect([texts.length, notices]).toEqual([20, [expect.stringContaining('all that fits on the disk')]]);
    for (const amount of ['rowGroups=12', 'maxGB=1'])
      await expect(read(`sun/text?${amount}`, { freeBytes })).rejects.toMatchObject({ code: 'HELIO-3002' });
    await expect(read('sun/text?rowGroups=13')).rejects.toThrow('has 12 row groups, not 13');
  });

  it('resumes an interrupted download, and replaces a truncated cache file', async () => {
    hub.intercept = ({ origin }, response) => origin === 'cdn' && cdnRequests() > 8 && !!response.writeHead(403).end();
    await expect(read('sun/text')).rejects.toMatchObject({ code: 'HELIO-4009' });
    Object.assign(hub, { requests: [], intercept: undefined });
    const { pinned, texts, files } = await read('sun/text');
    expect(texts).toEqual(PARTS.flatMap((part) => textsOf(part, 40)));
    expect(cdnRequests()).toBe(3 + 12 - 5);
    truncateSync(files[0]!, readFileSync(files[0]!).length - 5);
    expect((await read(pinned)).texts).toEqual(texts);
  });

  it('refuses a file that is not Parquet, and a server that ignores ranges', async () => {
    hub.push('sun/broken', { files: { 'a.parquet': Buffer.from('not a Parquet file') } });
    await expect(read('sun/broken')).rejects.toThrow('a.parquet cannot be read as Parquet');
    const whole = parquetOf({ text: textsOf('a', 40) });
    hub.intercept = ({ origin }, response) => origin === 'cdn' && !!response.end(whole);
    await expect(read('sun/text/a.parquet')).rejects.toThrow('does not return the requested bytes');
  });
});

describe('access', () => {
  it('sends the token to the Hub alone, and retries after a rate limit and a broken connection', async () => {
    vi.stubEnv('HF_TOKEN', 'hf_throwaway');
    hub.intercept = ({ origin }, response) => {
      if (hub.requests.length === 1) return !!response.writeHead(429, { 'retry-after': 0 }).end();
      return origin === 'cdn' && cdnRequests() === 2 && !!response.destroy();
    };
    expect((await read('sun/text/a.parquet')).texts).toEqual(textsOf('a', 40));
    expect(new Set(hub.requests.map(({ origin, authorization }) => `${origin} ${authorization}`))).toEqual(
      new Set(['hub Bearer hf_throwaway', 'cdn undefined']),
    );
  });

  it("names a gated data set's page", async () => {
    hub.intercept = ({ url }, response) =>
      url.includes('/resolve/') && !!response.writeHead(401, { 'x-error-code': 'GatedRepo' }).end();
    await expect(read('sun/text')).rejects.toThrow(`Accept its terms at ${hub.endpoint}/datasets/sun/text`);
  });

  it('reads only a cached, pinned name in offline mode', async () => {
    const { pinned, texts } = await read('sun/text?rowGroups=1');
    vi.stubEnv('HF_HUB_OFFLINE', '1');
    hub.requests = [];
    expect((await read(pinned)).texts).toEqual(texts);
    await expect(read('sun/text')).rejects.toThrow('offline mode');
    expect(hub.requests).toEqual([]);
  });

  it('lets a submitted run name a data set, but no path disguised as one', async () => {
    const submit = (data: string) => submittedJob({ file: `data: ${data}`, name: 'run' }, []);
    expect(namedData(await submit('hf://datasets/sun/text'))).toEqual(['hf://datasets/sun/text']);
    await expect(submit('hf://datasets/../../a.txt').then(fetchHubDatasets)).rejects.toMatchObject({
      code: 'HELIO-1001',
    });
    await expect(submit('{ table: "hf://datasets/../../a.csv", target: y }')).rejects.toMatchObject({
      code: 'HELIO-1007',
    });
  });
});

describe('a run', () => {
  async function batchesOf(opening: ReturnType<typeof openRun>) {
    const { prepared, folder, unlock } = (await opening) as OpenedRun;
    unlock();
    const { job, preparation, dataFolder } = prepared as BuiltinRun;
    const options = { cache: path.join(folder, 'tokens'), onProgress: () => {} };
    const data = await openRunData(job, preparation, trustedFiles(job, dataFolder), { index: 1, count: 2 }, 7, options);
    return { folder, job, batches: [[0, 1, 50].map(data.batches), [...data.heldOut]] };
  }
  function begin(name: string, data: string) {
    const file = path.join(home, `${name}.yaml`);
    writeFileSync(file, `data: ${data}\ncontext: 16\nbatch: 4\ntokenizer: { vocabularySize: 270 }`);
    return batchesOf(openRun({ kind: 'file', file, runs: path.join(home, 'runs') }));
  }

  it('trains on the same batches as on the downloaded files', async () => {
    for (const [name, content] of Object.entries(filesOf(''))) writeFileSync(path.join(home, name), content);
    expect((await begin('hub', 'hf://datasets/sun/text')).batches).toEqual(
      (await begin('local', '"*.parquet"')).batches,
    );
  });

  it('resumes with the same batches after the branch moved and the cache was deleted', async () => {
    const first = hub.push('sun/moving', { files: filesOf('old ') });
    const begun = await begin('moving', 'hf://datasets/sun/moving?maxGB=0.000003');
    expect(readFileSync(path.join(begun.folder, 'run.yaml'), 'utf8')).toContain(`hf://datasets/sun/moving@${first}?`);
    expect(JSON.stringify(sharedJob(begun.job))).not.toContain('sun/moving');
    hub.push('sun/moving', { files: filesOf('new ') });
    const resume = async () => (await batchesOf(openRun({ kind: 'resume', folder: begun.folder }))).batches;
    hub.requests = [];
    expect(await resume()).toEqual(begun.batches);
    expect(hub.requests).toEqual([]);
    rmSync(datasetCacheFolder(), { recursive: true });
    expect(await resume()).toEqual(begun.batches);
  });
});
