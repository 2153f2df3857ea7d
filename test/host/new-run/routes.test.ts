import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { Grants } from '../../../src/host/auth/grants.ts';
import { RunHost } from '../../../src/host/host.ts';
import { uploadFolderOf } from '../../../src/host/new-run/data-folders.ts';
import { writePlacement } from '../../../src/host/new-run/placement-file.ts';
import { dataListSchema, draftSchema, previewSchema } from '../../../src/host/new-run/schema.ts';
import { grayPng } from '../../fixtures/images/files.ts';
import { hostOptions } from '../host-options.ts';
import { CONVERSATIONS, writeTinyBase } from './fixtures.ts';

const parent = mkdtempSync(path.join(tmpdir(), 'new-run-'));
const runs = path.join(parent, 'runs');
let host: RunHost;
let folder: string;
const tokenFor = (role: 'viewer' | 'operator', run: string | null = null): string =>
  new Grants(runs).make({ kind: 'token', name: 'test', role, run, island: null, forS: 3_600 }).secret;
let operator: string;

function ask(route: string, body?: object | string | Buffer, headers: Record<string, string> = {}) {
  const [method, at] = route.split(' ');
  const isUpload = method === 'PUT';
  const type = isUpload ? 'application/octet-stream' : 'application/json';
  return new Promise<{ status: number; answer: Record<string, unknown> }>((resolve, reject) => {
    const all = { authorization: `Bearer ${operator}`, 'content-type': type, ...headers };
    request(
      { host: '127.0.0.1', port: host.address.listens.port, method, path: at, headers: all },
      async (response) => {
        const text = Buffer.concat(await response.toArray()).toString();
        resolve({ status: response.statusCode!, answer: JSON.parse(text || '{}') });
      },
    )
      .on('error', reject)
      .end(isUpload || body === undefined ? body : JSON.stringify(body));
  });
}
async function upload(name: string, content: string | Buffer): Promise<void> {
  expect(await ask(`PUT /v1/files?path=${encodeURIComponent(name)}`, content)).toEqual({ status: 204, answer: {} });
}
const draft = (name: string, more: object = {}) =>
  ask('POST /v1/drafts', { name: 'sun', data: { folder, name }, ...more });
async function submissionOf(name: string, more: object = {}) {
  const { answer } = await draft(name, more);
  expect(answer.detail).toBeUndefined();
  const { file, from } = draftSchema.parse(answer);
  return { file, from, name: 'sun' };
}
async function preview(name: string, more: object = {}) {
  const { answer } = await ask('POST /v1/previews', await submissionOf(name, more));
  expect(answer.detail).toBeUndefined();
  return previewSchema.parse(answer);
}
const tiny = () => ({ base: path.join(folder, 'tiny') });

beforeAll(async () => {
  vi.stubEnv('HELIOTROPE_HOME', path.join(parent, 'home'));
  vi.stubEnv('HF_HUB_OFFLINE', '1');
  host = await RunHost.open(hostOptions(runs, { uploads: uploadFolderOf(runs), hasMarket: true }));
  operator = tokenFor('operator');
  folder = dataListSchema.parse((await ask('GET /v1/files')).answer).uploads!.folder;
  writeTinyBase(path.join(folder, 'tiny'));
  await upload('chats [1] (ü).jsonl', `\ufeff${CONVERSATIONS.replaceAll('\n', '\r\n')}`);
});
afterAll(async () => {
  await host.close();
  vi.unstubAllEnvs();
  rmSync(parent, { recursive: true, force: true });
});

it('serves only operators of the whole host, under its own name and origin', async () => {
  const [viewer, ofOneRun] = [tokenFor('viewer'), tokenFor('operator', 'sun')];
  for (const route of [
    ...['GET /v1/files', 'PUT /v1/files?path=a.txt', 'DELETE /v1/files?path=tiny', 'GET /v1/account'],
    ...['PUT /v1/files/parts', 'GET /v1/files/content?path=a.txt'],
    ...['drafts', 'previews', 'estimates', 'account/quote'].map((name) => `POST /v1/${name}`),
  ]) {
    const changes = [
      { authorization: '' },
      { authorization: `Bearer ${viewer}` },
      { authorization: `Bearer ${ofOneRun}` },
      { origin: 'https://example.org' },
      { host: 'example.org' },
    ];
    const answers = await Promise.all(changes.map((headers) => ask(route, undefined, headers)));
    expect([route, ...answers.map(({ status }) => status)]).toEqual([route, 401, 403, 403, 403, 421]);
  }
  expect((await ask('PUT /v1/files?path=a.txt', 'a', { 'content-type': 'text/plain' })).status).toBe(415);
  expect((await ask('PUT /v1/files?path=a.txt', 'a', { 'transfer-encoding': 'chunked' })).status).toBe(400);
});

it("marks the assistant's tokens as trained, and those beyond the context as truncated", async () => {
  const textOf = async (context: number | undefined, wanted: string): Promise<string> => {
    const { sample } = await preview('chats [1] (ü).jsonl', { ...tiny(), context });
    const tokens = 'documents' in sample ? sample.documents[0]!.tokens : [];
    return tokens.flatMap(({ text, role }) => (role === wanted ? [text] : [])).join('');
  };
  const asked = Number(/<b>(\d+)/.exec(await textOf(undefined, 'masked'))![1]);
  expect(await textOf(undefined, 'trained')).toBe(`${asked % 2 === 0 ? 'Yes' : 'No'} ☀<|im_end|>`);
  expect(await textOf(undefined, 'masked')).toMatch(
    /user\nIs <b>\d+<\/b> even\?<\|im_end\|>\n<\|im_start\|>assistant\n/,
  );
  const { sample } = await preview('chats [1] (ü).jsonl', tiny());
  const first = 'documents' in sample ? sample.documents[0]!.tokens.findIndex(({ role }) => role === 'trained') : 0;
  expect(await textOf(first, 'truncated')).toContain('☀<|im_end|>');
});

it('reads a CSV file of questions and answers as conversations', async () => {
  const rows = Array.from({ length: 20 }, (_, i) => `Is ${i} even?,${i % 2 === 0 ? 'Yes' : 'No'}`);
  await upload('faq.csv', ['Question,Answer', ...rows].join('\n'));
  const { sample } = await preview('faq.csv', tiny());
  const tokens = 'documents' in sample ? sample.documents[0]!.tokens : [];
  expect(tokens.map(({ text }) => text).join('')).toMatch(
    /user\nIs \d*[02468] even\?<\|im_end\|>\n<\|im_start\|>assistant\nYes/,
  );
});

it('previews the columns of a table, the classes of images, and plain text for a new model', async () => {
  await upload('iris.csv', readFileSync(path.join(import.meta.dirname, '../../../data/iris/iris.csv')));
  const table = await preview('iris.csv');
  expect(table.training + table.validation).toBe(150);
  const columns = table.sample.kind === 'table' ? table.sample.columns : [];
  expect(columns.map(({ role }) => role)).toEqual(['feature', 'feature', 'feature', 'feature', 'target']);
  expect(columns[0]!.examples).toEqual(['5.9', '5.4', '5']);
  const other = await preview('iris.csv', { target: columns[0]!.name });
  expect(other.sample).toMatchObject({ columns: [{ role: 'target' }, {}, {}, {}, { role: 'feature' }] });

  for (const [name, level] of [
    ['dark', 10],
    ['light', 200],
  ] as const)
    for (let i = 0; i < 5; i++)
      await upload(`shades/${name}/${i}.png`, grayPng(Array.from({ length: 8 }, () => Array(8).fill(level + i))));
  const { sample } = await preview('shades');
  const classes = sample.kind === 'images' ? sample.classes : [];
  expect(classes.map(({ name, count }) => [name, count])).toEqual([
    ['dark', 5],
    ['light', 5],
  ]);
  expect(Buffer.from(classes[1]!.images[0]!.rgba, 'base64')[0]).toBeGreaterThanOrEqual(200);

  await upload('sun.txt', 'The sun rises in the east, and sets in the west.\n\n'.repeat(200));
  const text = await preview('sun.txt', { steps: 7 });
  expect(text.settings.steps).toBe(7);
  expect(await preview('sun.txt', { totalSteps: 30, islands: 4 })).toMatchObject({ totalSteps: 30 });
  const tokens = text.sample.kind === 'text' ? text.sample.documents[0]!.tokens : [];
  expect(tokens.map((token) => token.text).join('')).toContain('The sun rises in the east');
});

it('drafts a fine-tune of three epochs, or of as many as the form asks for', async () => {
  const settingsWith = async (more: object) => (await preview('chats [1] (ü).jsonl', { ...tiny(), ...more })).settings;
  // 18 of the 20 conversations are trained on.
  expect(await settingsWith({ batch: 2 })).toMatchObject({ islands: 1, steps: 27 });
  expect(await settingsWith({ batch: 3, islands: 2, epochs: 5 })).toMatchObject({ steps: 15 });
});

it("answers bad data with the reader's message", async () => {
  await upload('late.jsonl', `${CONVERSATIONS}\n{"messages": [oops\n`);
  const late = await ask('POST /v1/previews', await submissionOf('late.jsonl', tiny()));
  expect(late).toMatchObject({
    status: 400,
    answer: { code: 'HELIO-1003', detail: expect.stringMatching(/^late\.jsonl:21 /) },
  });
  await upload('early.jsonl', '{"messages": [{"role" "user"}]}\n');
  expect((await draft('early.jsonl')).answer.detail).toMatch(/^early\.jsonl:1 /);
  await upload('notes.pdf', '%PDF');
  expect((await draft('notes.pdf')).answer.detail).toBe('notes.pdf is a document; save it as plain text.');
});

it('reads nothing outside the data folder', async () => {
  const secret = path.join(parent, 'secret.csv');
  writeFileSync(secret, 'password,user\nhunter2,a\n');
  mkdirSync(path.join(folder, 'linked'));
  symlinkSync(secret, path.join(folder, 'linked/table.csv'));
  const outside = { file: `data: { table: ${secret}, target: user }`, name: 'sun' };
  const chats = await submissionOf('chats [1] (ü).jsonl', { base: writeTinyBase(path.join(parent, 'base')) });
  for (const { answer } of [
    await draft('../../secret.csv'),
    await draft('linked'),
    await ask('POST /v1/drafts', { name: 'sun', data: { folder: parent, name: 'secret.csv' } }),
    await ask('POST /v1/previews', outside),
    await ask('POST /v1/previews', chats),
    await ask('POST /v1/estimates', outside),
    await ask('POST /v1/runs', { ...outside, on: { kind: 'local' } }),
  ])
    expect(answer.code).toBe('HELIO-1007');
});

it('refuses a budget that the account cannot cover, and keeps the data of an unfinished run', async () => {
  const submission = await submissionOf('chats [1] (ü).jsonl', tiny());
  const rented = await ask('POST /v1/runs', { ...submission, on: { kind: 'market', budget: '5' } });
  expect(rented.answer.detail).toBe('This host has 0 credits on the market, less than the budget of 5.');
  expect(await host.list()).toEqual([]);
  expect((await ask('POST /v1/runs', submission)).status).toBe(201);
  expect((await ask('DELETE /v1/files?path=tiny')).answer.detail).toBe('The unfinished run sun reads tiny.');
});

it('promises no bids for a rented run whose order ended with its host', async () => {
  await host.close();
  writePlacement(path.join(runs, 'sun'), { kind: 'market', budget: '5' });
  host = await RunHost.open(hostOptions(runs, { uploads: uploadFolderOf(runs), hasMarket: true }));
  await host.resumeAll();
  await expect
    .poll(async () => (await ask('GET /v1/runs/sun')).answer.standing, { timeout: 60_000 })
    .toMatchObject({ fix: 'heliotrope market order sun --budget CREDITS' });
});
