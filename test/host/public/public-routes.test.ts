import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { createServer, get, type IncomingMessage } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { getRequestListener } from '@hono/node-server';
import { expect, it, onTestFinished } from 'vitest';
import type { PublicRun } from '../../../src/api/schemas/public-run.ts';
import { EndedRuns } from '../../../src/coordinator/run/views/ended-runs.ts';
import type { ApiOptions } from '../../../src/host/api/context.ts';
import { TarArchive } from '../../../src/host/downloads/tar-archive.ts';
import { PublicRuns } from '../../../src/host/public/public-runs.ts';
import {
  MAX_PER_ADDRESS,
  MAX_VISITOR_DOWNLOADS,
  VisitorDownloads,
} from '../../../src/host/public/visitor-downloads.ts';
import { apiOver, newRuns, writeRun } from '../api/fixtures.ts';

const WAIT = { timeout: 120_000 };

async function publicRun(runs: string, name: string, page = '{}'): Promise<string> {
  const folder = await writeRun(runs, name, { stored: true, summary: true });
  appendFileSync(path.join(folder, 'run.yaml'), `publish: { page: ${page} }\n`);
  for (const file of ['config.json', 'tokenizer.json']) writeFileSync(path.join(folder, file), '{}');
  writeFileSync(path.join(folder, 'model.safetensors'), 'weights '.repeat(20_000));
  writeFileSync(path.join(folder, 'README.md'), 'Trained by attic and cellar.');
  return folder;
}

async function served(runs: string, change: Partial<ApiOptions> = {}) {
  const server = createServer(getRequestListener(apiOver(runs, change).app.fetch, { overrideGlobalObjects: false }));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => server.close().closeAllConnections());
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const { checkpoint } = (await (await fetch(`${origin}/v1/public/sun`)).json()) as PublicRun;
  return { origin, checkpoint: checkpoint!, url: origin + checkpoint!.path };
}

it('answers alike for a missing run, a private one, an alias, a job, and a federation that was edited', async () => {
  const runs = newRuns();
  await writeRun(runs, 'moon', { stored: true, summary: true });
  const job = `job-${'a'.repeat(10)}-${'b'.repeat(16)}`;
  await publicRun(runs, job);
  const file = path.join(await publicRun(runs, 'clinics'), 'run.yaml');
  writeFileSync(file, readFileSync(file, 'utf8').replace('private: false', 'private: true'));
  await publicRun(runs, 'sun', '{ checkpoints: false }');
  const { ask } = apiOver(runs);
  expect(await (await ask('/v1/public/sun')).json()).toMatchObject({ name: 'sun', checkpoint: null });
  expect((await ask('/v1/public/sun/checkpoints/final-600')).status).toBe(404);
  const missing = await (await ask('/v1/public/nothing')).text();
  for (const run of ['moon', 'latest', job, 'clinics', 'moon%2F..%2Fsun'])
    for (const at of ['', '/checkpoints/final-600']) {
      const answer = await ask(`/v1/public/${run}${at}`);
      expect([run, answer.status, await answer.text()]).toEqual([run, 404, missing]);
    }
});

it('builds one view for a thousand visitors, and hides the cause of a failure', async () => {
  const runs = newRuns();
  await publicRun(runs, 'sun');
  const ended = new EndedRuns(runs);
  onTestFinished(() => ended.close());
  const world = { nowMs: 0, finds: 0, isBroken: false, faults: 0 };
  const find = async (run: string) => {
    world.finds++;
    if (world.isBroken) throw new Error(`${runs} is damaged`);
    return ended.find(run);
  };
  const views = new PublicRuns(
    { find },
    runs,
    () => world.faults++,
    () => world.nowMs,
  );
  const distinct = async () => [...new Set(await Promise.all(Array.from({ length: 1_000 }, () => views.view('sun'))))];
  const first = await distinct();
  world.nowMs += 4_000;
  expect([first.length, await distinct(), world.finds]).toEqual([1, first, 1]);
  world.isBroken = true;
  for (const finds of [2, 3]) {
    world.nowMs += 6_000;
    expect([await distinct(), await distinct(), world.finds]).toEqual([['unavailable'], ['unavailable'], finds]);
  }
  expect(world.faults).toBe(1);
});

it('serves the view with a validator, and the model as an archive that resumes at any byte', async () => {
  const runs = newRuns();
  await publicRun(runs, 'sun');
  const { origin, checkpoint, url } = await served(runs);
  const view = await fetch(`${origin}/v1/public/sun`);
  expect([view.headers.get('content-encoding'), view.headers.get('connection')]).toEqual(['gzip', 'close']);
  expect((await fetch(view.url, { headers: { 'if-none-match': view.headers.get('etag')! } })).status).toBe(304);

  const answer = await fetch(url);
  const whole = Buffer.from(await answer.arrayBuffer());
  const [{ length }, etag] = [whole, answer.headers.get('etag')!];
  expect([checkpoint.bytes, checkpoint.isFinal]).toEqual([length, true]);
  expect(String(execFileSync('tar', ['-t'], { input: whole })).replaceAll('sun-step-600/', '')).toBe(
    'README.md\nconfig.json\nmodel.safetensors\ntokenizer.json\n',
  );
  expect(String(whole)).not.toMatch(/attic|cellar|texts\.txt/);
  // RFC 9110, section 14.
  for (const [headers, status, begin, end] of [
    [{ range: 'bytes=0-0' }, 206, 0, 1],
    [{ range: 'bytes=700-90000', 'if-range': etag }, 206, 700, 90_001],
    [{ range: 'bytes=70001-' }, 206, 70_001, length],
    [{ range: 'bytes=-2000' }, 206, length - 2_000, length],
    [{ range: 'bytes=5-99999999' }, 206, 5, length],
    [{ range: `bytes=${length}-` }, 416, 0, 0],
    [{ range: 'bytes=700-', 'if-range': '"older"' }, 200, 0, length],
    [{ range: 'bytes=0-1,5-6' }, 200, 0, length],
  ] as const) {
    const part = await fetch(url, { headers });
    const isEqual = Buffer.from(await part.arrayBuffer()).equals(whole.subarray(begin, end));
    expect([headers, part.status, isEqual]).toEqual([headers, status, true]);
    if (status === 206) expect(part.headers.get('content-range')).toBe(`bytes ${begin}-${end - 1}/${length}`);
  }
  expect((await fetch(url, { method: 'HEAD' })).headers.get('content-length')).toBe(String(length));
});

it('follows edits of run.yaml without changing the archive, and reports each invalid one', async () => {
  const runs = newRuns();
  const file = path.join(await publicRun(runs, 'sun', '{ goal: Old }, hub: { repo: a/b, public: true }'), 'run.yaml');
  const said: string[] = [];
  const { origin, url } = await served(runs, { say: (sentence) => void said.push(sentence) });
  const source = readFileSync(file, 'utf8');
  const viewWith = (publish: string): Promise<Response> => {
    writeFileSync(file, source.replace(/^publish: .*/m, `publish: ${publish}`));
    return fetch(`${origin}/v1/public/sun`);
  };
  expect(await (await fetch(url)).text()).not.toContain('Old');
  expect(await (await viewWith('{ page: { goal: New } }')).json()).toMatchObject({ goal: 'New', hubRepo: null });
  for (const key of ['gaol', 'anonymus']) {
    expect((await viewWith(`{ page: { ${key}: a } }`)).status).toBe(404);
    expect(said.at(-1)).toMatch(new RegExp(`page of sun is off .*run.yaml:\\d+:\\d+: unknown key publish.page.${key}`));
  }
});

it('lays out long names and files above 8 GiB as GNU tar reads them', async () => {
  const file = path.join(newRuns(), 'large');
  writeFileSync(file, '');
  truncateSync(file, 9e9);
  const folder = 'Übung-'.repeat(30);
  const head = Buffer.concat(await Array.fromAsync(new TarArchive(folder, [{ name: 'a', file }]).read(0, 10_240)));
  // The archive is cut off after its header, so tar lists the entry and then fails.
  const listed = execFileSync('sh', ['-c', 'tar -tv --quoting-style=literal 2>/dev/null; true'], { input: head });
  expect(String(listed)).toMatch(new RegExp(` 9000000000 .* ${folder}/a\n`));
});

it('limits the downloads of one address, and frees a slot when its visitor leaves or stalls', async () => {
  const runs = newRuns();
  // Larger than the buffers of a connection.
  truncateSync(path.join(await publicRun(runs, 'sun'), 'model.safetensors'), 2 ** 28);
  const visitors = { stalledMs: 600_000 };
  const { url } = await served(runs, { visitors });
  const begin = async () =>
    ((await once(get(url, { agent: false }), 'response')) as [IncomingMessage])[0].on('error', () => {});
  const probe = async () => (await fetch(url, { method: 'HEAD' })).status;
  const open = await Promise.all(Array.from({ length: MAX_PER_ADDRESS }, begin));
  expect([...open.map(({ statusCode }) => statusCode), await probe()]).toEqual([
    ...Array(MAX_PER_ADDRESS).fill(200),
    429,
  ]);
  open[0]!.destroy();
  await expect.poll(probe, WAIT).toBe(200);
  visitors.stalledMs = 50;
  expect((await begin()).statusCode).toBe(200);
  await expect.poll(probe, WAIT).toBe(200);
});

it('limits the downloads of all addresses together', async () => {
  const downloads = new VisitorDownloads();
  const done = Promise.withResolvers<boolean>();
  const all = Array.from({ length: 100 }, (_, i) => downloads.inSlot(`visitor ${i}`, () => done.promise));
  done.resolve(true);
  expect((await Promise.all(all)).filter(Boolean)).toHaveLength(MAX_VISITOR_DOWNLOADS);
  expect(await downloads.inSlot('later', () => done.promise)).toBe(true);
});
