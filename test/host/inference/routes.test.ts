import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { serve } from '@hono/node-server';
import { extractSync } from 'tar';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import {
  inferenceSchema,
  type Prediction,
  predictionSchema,
  tablePredictionSchema,
} from '../../../src/api/schemas/inference.ts';
import { loadLanguageModel } from '../../../src/coordinator/run/checkpoints/trained-model.ts';
import { writeModel } from '../../../src/ml/artifacts/model/export-model.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { generate } from '../../../src/ml/inference/generate.ts';
import { predictFiles } from '../../../src/ml/predict/predict-files.ts';
import { csvLines, jsonRows } from '../../../src/ml/predict/predictions.ts';
import { rowOf, workbookOf } from '../../util/formats/workbook-writer.ts';
import { apiOver, writeRun } from '../api/fixtures.ts';
import { eventsIn, imageFile, textOf, writeImageRun, writeLanguageRuns, writeTableRun } from './models.ts';

/** Expected values come from the functions behind `heliotrope sample`, `predict` and `export`, run in this process. */

const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-try-'));
beforeAll(async () => {
  await writeLanguageRuns(runs);
  await writeTableRun(runs);
  await writeImageRun(runs);
  await writeRun(runs, 'unsaved', { stored: true, summary: false });
});
afterAll(() => rmSync(runs, { recursive: true }));

async function continuation(run: string, prompt: string, chat = false, history: object[] = []): Promise<string> {
  const { model, parameters, tokenizer } = loadLanguageModel(runs, run);
  const options = { prompt, chat, history: history as [], tokens: 12, temperature: 0.8, seed: 1, threads: 1 };
  return (await generate(nodeRuntime(), model, parameters, tokenizer, options)).slice(prompt.length + Number(chat));
}

it('describes the input and the export formats of each kind of model', async () => {
  const ask = apiOver(runs).as('viewer');
  const of = async (run: string) => inferenceSchema.parse(await (await ask(`/v1/runs/${run}/inference`)).json());
  const language = ['hf', 'gguf', 'gguf-q8_0', 'onnx'];
  expect(await of('text')).toMatchObject({ input: { kind: 'text', isPretrained: false }, formats: language });
  expect(await of('chat')).toMatchObject({
    input: { kind: 'chat', isPretrained: true },
    formats: [...language, 'peft'],
  });
  expect(await of('images')).toMatchObject({ input: { kind: 'images' }, formats: ['hf', 'onnx'] });
  expect((await of('table')).input).toMatchObject({
    columns: [
      { name: 'age', kind: 'number' },
      { name: 'city', values: ['Lima', 'Oslo'] },
    ],
  });
  expect(await of('unsaved')).toEqual({ input: null, trained: null, formats: [] });
});

describe('text generation', () => {
  it('streams what `sample` generates, from the trained model and from its base', async () => {
    const { as, post, faults } = apiOver(runs);
    const generated = async (run: string, body: object) =>
      eventsIn(await as('viewer')(`/v1/runs/${run}/generate`, post({ maxTokens: 12, ...body })));
    const history = [
      { role: 'user', content: 'Hello' },
      { role: 'assistant', content: 'The sun' },
    ];
    const messages = [...history, { role: 'user', content: 'When?' }];
    const [trained, base] = await Promise.all([
      generated('chat', { messages }),
      generated('chat', { messages, model: 'base' }),
    ]);
    expect(textOf(trained)).toBe(await continuation('chat', 'When?', true, history));
    expect(textOf(base)).toBe(await continuation('text', 'When?', true, history));
    expect(textOf(trained)).not.toBe(textOf(base));
    expect(trained.filter(({ kind }) => kind === 'text').length).toBeGreaterThan(3);
    expect(trained.at(-1)).toEqual({ kind: 'done', runStep: 0 });

    const plain = await generated('text', { prompt: 'The sun' });
    expect(textOf(plain)).toBe(await continuation('text', 'The sun'));
    const untrained = await generated('text', { prompt: 'The sun', model: 'base' });
    expect([untrained.at(-1)?.kind, textOf(untrained) === textOf(plain)]).toEqual(['done', false]);
    // Earlier messages count: each é is two tokens.
    const long = [{ role: 'system', content: 'é'.repeat(100) }, ...messages];
    expect(await generated('chat', { messages: long })).toContainEqual({
      kind: 'notice',
      notice: expect.stringMatching(/has 2\d\d tokens, and the model's context is 64 tokens/),
    });
    expect(faults).toEqual([]);
  });

  it('rejects unauthenticated, cross-origin, oversized and unsuitable requests', async () => {
    const { ask, as, post } = apiOver(runs);
    const status = async (at: string, body: object, headers = {}) =>
      (await as('viewer')(`/v1/runs/${at}`, post(body, headers))).status;
    for (const [at, body] of [
      ['/v1/runs/text/generate', { prompt: 'a' }],
      ['/v1/runs/table/predict', { row: { age: '1' } }],
    ] as const) {
      expect((await ask(at, post(body))).status).toBe(401);
      expect((await as('viewer', { run: 'chat' })(at, post(body))).status).toBe(404);
      expect((await as('viewer')(at, post(body, { origin: 'http://other.example' }))).status).toBe(403);
      expect((await as('viewer')(at, post(body, { host: 'other.example' }))).status).toBe(421);
      expect((await as('viewer')(at, post(body, { 'content-length': '999999' }))).status).toBe(413);
    }
    expect((await ask('/v1/runs/text/inference')).status).toBe(401);
    const user = { role: 'user', content: 'a' };
    for (const body of [
      {},
      { prompt: 'a', messages: [user] },
      { prompt: 'a'.repeat(16_001) },
      { prompt: 'a', maxTokens: 1_025 },
      { messages: Array(101).fill(user) },
      { messages: [{ role: 'assistant', content: 'a' }] },
    ])
      expect(await status('text/generate', body), JSON.stringify(body).slice(0, 80)).toBe(400);
    expect(await status('table/generate', { prompt: 'a' })).toBe(409);
    expect(await status('unsaved/generate', { prompt: 'a' })).toBe(409);
    expect(await status('text/predict', { row: {} })).toBe(409);
    expect(await status('images/predict', { image: 'not base64' })).toBe(400);
  });
});

it('predicts a row or an image like `predict`, and explains unusable input', async () => {
  const { as, post, faults } = apiOver(runs);
  const ask = (run: string, body: object) => as('viewer')(`/v1/runs/${run}/predict`, post(body));
  const byClass = ({ probabilities }: Prediction) =>
    Object.fromEntries(probabilities.map((each) => [each.class, each.probability]));
  for (const [run, name, content, body] of [
    ['table', 'new.csv', 'age,city\n41,Oslo\n', { row: { city: 'Oslo', age: '41' } }],
    ['images', 'new.png', imageFile(77), { image: Buffer.from(imageFile(77)).toString('base64') }],
  ] as const) {
    writeFileSync(path.join(runs, name), content);
    const [expected] = jsonRows(await predictFiles(path.join(runs, run), [path.join(runs, name)]));
    const prediction = predictionSchema.parse(await (await ask(run, body)).json());
    expect(expected).toMatchObject({ prediction: prediction.values[0]!.value, probabilities: byClass(prediction) });
    expect(prediction.probabilities[0]!.class).toBe(prediction.values[0]!.value);
  }
  expect(await (await ask('table', { row: { age: '41', city: 'Paris, "TX"' } })).json()).toMatchObject({
    warning: expect.stringContaining('city'),
  });
  for (const [run, body, detail] of [
    ['table', { row: { age: 'old' } }, /^(?!.*row\.csv).*age.*old|^(?!.*row\.csv).*old.*age/],
    ['table', { row: { height: '2' } }, /no input "height"/],
    ['table', { row: { age: ' ' } }, /row is empty/],
    ['table', { image: 'AAAA' }, /does not take an image/],
    ['images', { image: 'AAAA' }, /not a readable image/],
  ] as const)
    expect(await (await ask(run, body)).json()).toMatchObject({ status: 400, detail: expect.stringMatching(detail) });
  expect(faults).toEqual([]);
});

describe('spreadsheet prediction', () => {
  const AT = '/v1/runs/table/predict-table';
  const TYPE = { 'content-type': 'application/octet-stream' };
  const PLAIN = 'age,city\n41.5,Oslo\n23,Lima\n';
  const upload = (content: string | Uint8Array, headers = {}) => {
    const body = Buffer.from(content);
    return { method: 'POST', body, headers: { ...TYPE, 'content-length': String(body.length), ...headers } };
  };

  it('gives the file that `predict` writes, for any format, and explains unusable files', async () => {
    const { as, faults } = apiOver(runs);
    const ask = async (name: string, content: string | Uint8Array) =>
      (await as('viewer')(`${AT}?${new URLSearchParams({ name })}`, upload(content))).json();
    const predicted = async (name: string, content: string | Uint8Array) =>
      tablePredictionSchema.parse(await ask(name, content));
    writeFileSync(path.join(runs, 'plain.csv'), PLAIN);
    const expected = await predictFiles(path.join(runs, 'table'), [path.join(runs, 'plain.csv')]);
    const plain = await predicted('plain.csv', PLAIN);
    expect(plain).toMatchObject({ rows: 2, predicted: 2, warned: 0, csv: [...csvLines(expected)].join('') });

    const outputs = ({ preview }: typeof plain) => preview.rows.map((row) => row.slice(0, 3));
    const sheet = rowOf(1, ['age', 'city']) + rowOf(2, [41.5, 'Oslo']) + rowOf(3, [23, 'Lima']);
    for (const [name, content] of [
      ['excel.csv', '\ufeffCity;id;Age\r\nOslo;a;41,5\r\nLima;b;23\r\n'],
      ['book.xlsx', workbookOf({ Patients: sheet })],
      ['../no extension', PLAIN],
    ] as const)
      expect(outputs(await predicted(name, content)), name).toEqual(outputs(plain));

    const notes = ['=1+1', '+cmd', '-2+3', '@SUM(A1)', '-5'];
    const { csv } = await predicted(
      'notes.csv',
      `=note,age,city\n${notes.map((note) => `${note},30,Oslo\n`).join('')}`,
    );
    expect(csv.match(/^[^,\n]+/gm)).toEqual(["'=note", "'=1+1", "'+cmd", "'-2+3", "'@SUM(A1)", '-5']);

    const many = await predicted('many.csv', `age,city\n${'30,Oslo\n'.repeat(999)}30,Rome\n`);
    expect([many.predicted, many.warned, many.preview.rows.length]).toEqual([1_000, 1, 10]);
    expect(many.csv.trimEnd().split('\n')[1_000]).toMatch(/^30,Rome,.*is unknown/);

    for (const [content, detail] of [
      ['', /^The table \$&\.csv cannot be read: it is empty/],
      ['age,city\n', /^The table \$&\.csv cannot be used: it has no rows/],
      ['age,town\n41,Oslo\n', /^The table \$&\.csv has no column city/],
      [`${PLAIN}old,Oslo\n`, /^\$&\.csv, line 4: age is "old"/],
    ] as const)
      expect(await ask('$&.csv', content)).toMatchObject({ status: 400, detail: expect.stringMatching(detail) });
    expect(faults).toEqual([]);
  });

  it('rejects unauthenticated, cross-origin, oversized and unsuitable requests', async () => {
    const { ask, as } = apiOver(runs);
    expect((await ask(AT, upload(PLAIN))).status).toBe(401);
    expect((await as('viewer', { run: 'chat' })(AT, upload(PLAIN))).status).toBe(404);
    expect((await as('viewer')('/v1/runs/images/predict-table', upload(PLAIN))).status).toBe(409);
    for (const [headers, status] of [
      [{ origin: 'http://other.example' }, 403],
      [{ 'sec-fetch-site': 'cross-site' }, 403],
      [{ 'content-type': 'text/plain' }, 415],
      [{ 'content-length': String(16 * 2 ** 20 + 1) }, 413],
    ] as const)
      expect((await as('viewer')(AT, upload(PLAIN, headers))).status).toBe(status);
    expect((await as('viewer')(AT, { method: 'POST', body: PLAIN, headers: TYPE })).status).toBe(413);
    expect(await (await ask('/v1/openapi.json')).text()).toContain('/v1/runs/{run}/predict-table');
  });

  it("lifts the listener's request timeout, but only for a client that has signed in", async () => {
    const expectBody = vi.fn();
    const { app, tokenOf } = apiOver(runs, { expectBody });
    const server = serve({ fetch: app.fetch, hostname: '127.0.0.1', port: 0, overrideGlobalObjects: false });
    onTestFinished(() => void server.close());
    await once(server, 'listening');
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}${AT}`;
    expect([(await fetch(url, upload(PLAIN))).status, expectBody.mock.calls.length]).toEqual([401, 0]);
    const signedIn = await fetch(url, upload(PLAIN, { authorization: `Bearer ${tokenOf({})}` }));
    expect([signedIn.status, expectBody.mock.calls.length]).toEqual([200, 1]);
  });
});

it('downloads the final model in each format, as `export` writes it', async () => {
  const ask = apiOver(runs).as('viewer');
  const bytesOf = async (format: string) =>
    Buffer.from(await (await ask(`/v1/runs/chat/checkpoints/final/${format}`)).arrayBuffer());
  const out = mkdtempSync(path.join(runs, '.out-'));
  for (const [format, exported] of [
    ['onnx', 'onnx'],
    ['gguf-q8_0', 'gguf'],
  ] as const) {
    const file = writeModel('chat', { format: exported, type: 'q8_0', out: path.join(out, format) }, runs, () => {});
    expect((await bytesOf(format)).equals(readFileSync(file)), format).toBe(true);
  }
  expect((await bytesOf('gguf')).toString('latin1', 0, 4)).toBe('GGUF');
  writeFileSync(path.join(out, 'adapter.tar'), await bytesOf('peft'));
  extractSync({ file: path.join(out, 'adapter.tar'), cwd: out });
  expect(readdirSync(path.join(out, 'chat-final-adapter'))).toEqual([
    'adapter_config.json',
    'adapter_model.safetensors',
    'chat_template.jinja',
    'generation_config.json',
    'special_tokens_map.json',
    'tokenizer.json',
    'tokenizer_config.json',
  ]);
  expect(String(await bytesOf('modelfile'))).toMatch(/^FROM \.\/chat-final-f16\.gguf$.*^TEMPLATE .*^PARAMETER stop /ms);
  for (const at of ['text/checkpoints/final/peft', 'table/checkpoints/final/gguf-q8_0', 'chat/checkpoints/000001/onnx'])
    expect((await ask(`/v1/runs/${at}`)).status, at).toBe(404);
});
