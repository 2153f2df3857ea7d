/** A community server reads what users send in other processes, and shows them none of its paths. */
import { mkdtempSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { Reader } from '../../../src/host/new-run/reader.ts';
import type { DataList, Draft, Preview } from '../../../src/host/new-run/schema.ts';
import { rowOf, workbookOf } from '../../formats/workbook-writer.ts';
import { CONVERSATIONS, writeTinyBase } from '../new-run/fixtures.ts';
import { type Caller, type CommunityServer, runFile, startCommunity } from './server.ts';

const shared = mkdtempSync(path.join(tmpdir(), 'large-inputs-'));
const KEYS = `{${Array.from({ length: 3_000 }, (_, i) => `"w${i}":${i}`).join(',')}}`;
let server: CommunityServer;
let alice: Caller;

beforeAll(async () => {
  writeTinyBase(path.join(shared, 'tiny'));
  writeFileSync(path.join(shared, 'chats.jsonl'), CONVERSATIONS);
  server = await startCommunity({}, { dataRoots: [shared] });
  alice = await server.invite('alice');
  await alice.upload('own.jsonl', CONVERSATIONS);
});

afterAll(async () => {
  await server.close();
  rmSync(shared, { recursive: true });
});

/** The functions, as `FILE#NAME`, in which V8's profiler finds this thread during `work`. */
async function filesRunDuring(work: () => Promise<void>): Promise<readonly string[]> {
  const session = new Session();
  session.connect();
  try {
    await session.post('Profiler.enable');
    await session.post('Profiler.start');
    await work();
    const { profile } = await session.post('Profiler.stop');
    return [...new Set(profile.nodes.map(({ callFrame }) => `${callFrame.url}#${callFrame.functionName}`))];
  } finally {
    session.disconnect();
  }
}

it('parses no run file, class list or workbook on its main thread', async () => {
  const names = Array.from({ length: 500 }, (_, i) => rowOf(i + 2, [`Pupil ${i}`]));
  const base64 = Buffer.from(workbookOf({ list: rowOf(1, ['Name']) + names.join('') })).toString('base64');
  const files = await filesRunDuring(async () => {
    const job = { name: 'keys', budget: '1', file: KEYS };
    for (const [caller, at, body] of [
      [alice, '/v1/quotes', { file: KEYS }],
      [alice, '/v1/previews', { name: 'keys', file: KEYS }],
      [alice, '/v1/jobs', job],
      [alice, '/v1/sweeps', job],
      [server.operator, '/v1/runs', { name: 'keys', file: KEYS }],
    ] as const)
      await expect(caller.ask('POST', at, body), at).rejects.toThrow(/^400 .*(unknown key w0|no `sweep`)/);
    const list = await server.operator.ask('POST', '/v1/operator/people/import', { base64, isPreview: true });
    expect(list).toHaveProperty('rows.length', 500);
  });
  expect(files.some((file) => file.includes('/src/host/api/'))).toBe(true);
  expect(files.filter((file) => /\/yaml\/dist\/|read-excel-file|class-list|import-plan/.test(file))).toEqual([]);
});

it('neither reads the data nor parses the stored run file, weights or tokenizer of a run that starts or resumes there', async () => {
  const file = JSON.stringify({ name: 'tuned', model: 'tiny', data: 'chats.jsonl', islands: 1, stop: { steps: 2 } });
  const files = await filesRunDuring(async () => {
    await server.operator.ask('POST', '/v1/runs', { name: 'tuned', file });
    for (const kind of ['pause', 'resume']) await server.operator.ask('POST', '/v1/runs/tuned/commands', { kind });
  });
  expect(server.host.hosted('tuned')!.stage.kind).toBe('live');
  expect(readFileSync(path.join(server.runs, 'tuned/chat_template.jinja'), 'utf8')).toContain('<|im_start|>');
  // The host writes the run file with the same library.
  expect(files.filter((each) => /yaml\/dist\/(parse|compose)\/|#parseHeader$/.test(each))).toEqual([]);
  expect(files.filter((each) => /prepare-run|prepare-text|\/jinja\/|data\/tokenizer\.ts/.test(each))).toEqual([]);
  await server.operator.ask('POST', '/v1/runs/tuned/commands', { kind: 'pause' });
});

it('refuses what its main thread would have to parse, if it is oversized', async () => {
  const [config, header] = ['config', 'header'].map((name) => writeTinyBase(path.join(shared, name)));
  truncateSync(path.join(config!, 'config.json'), 2 ** 24);
  const weights = readFileSync(path.join(header!, 'model.safetensors'));
  const end = 8 + weights.readUInt32LE();
  const padded = Buffer.concat([weights.subarray(0, end), Buffer.alloc(2 ** 24, ' '), weights.subarray(end)]);
  padded.writeUInt32LE(end - 8 + 2 ** 24);
  writeFileSync(path.join(header!, 'model.safetensors'), padded);
  const quote = (model: string) => alice.ask('POST', '/v1/quotes', { file: `model: ${model}\ndata: own.jsonl` });
  await expect(quote('config')).rejects.toThrow(/^400 .*more than 8 MiB/);
  await expect(quote('header')).rejects.toThrow(/^400 .*safetensors headers of header have/);

  const schema = `{ enum: [&long ${'a'.repeat(50_000)}${', *long'.repeat(30)}] }`;
  const aliases = `model: tiny\ndata: chats.jsonl\nislands: 2\nrl: { reward: { kind: json, schema: ${schema} } }`;
  await expect(server.operator.ask('POST', '/v1/runs', { name: 'a', file: aliases })).rejects.toThrow(
    /^400 .*written out/,
  );

  const parameters = Object.fromEntries(Array.from({ length: 200 }, (_, i) => [`data.columns.c${i}`, [1]]));
  const sweep = runFile(4, { sweep: { parameters: { seed: [1, 2], ...parameters } } });
  await expect(alice.ask('POST', '/v1/quotes', { file: sweep })).rejects.toThrow(/^400 .*has 201 keys/);
  for (const messages of [Array(60_000).fill({}), JSON.parse(`${'['.repeat(100)}${']'.repeat(100)}`)])
    await expect(alice.ask('POST', '/openai/v1/chat/completions', { messages })).rejects.toThrow(/^400 .*50000 values/);
  expect(server.faults).toEqual([]);
});

it("names shared folders without their paths, and drafts a run from one of them and the tenant's uploads", async () => {
  const list = await alice.ask<DataList>('GET', '/v1/files');
  const entry = (wanted: string) => list.entries.find(({ name }) => name === wanted)!;
  const shown: unknown[] = [list];
  for (const { folder, name } of [entry('own.jsonl'), entry('chats.jsonl')]) {
    const request = { name: 'tuned', data: { folder, name }, base: `${entry('tiny').folder}/tiny` };
    const { file, from } = await alice.ask<Draft>('POST', '/v1/drafts', request);
    const preview = await alice.ask<Preview>('POST', '/v1/previews', { name: 'tuned', file, from });
    expect(preview.sample.kind).toBe('conversations');
    shown.push(file, from, preview);
  }
  expect(JSON.stringify(shown)).not.toMatch(/large-inputs-|heliotrope-community-/);
  const outside = `model: data-root:1/../${path.basename(server.folder)}\ndata: own.jsonl`;
  await expect(alice.ask('POST', '/v1/quotes', { file: outside })).rejects.toThrow(/^403/);
});

it("accepts the rules of the host's plug-ins", async () => {
  const [plugin, file] = [path.join(shared, 'plugin.mjs'), runFile(4, { outer: { averaging: 'own' } })];
  await expect(new Reader().call('parse', [file])).rejects.toThrow('If a plug-in defines it');
  writeFileSync(plugin, 'export default { averaging: { own() {} } };');
  vi.stubEnv('HELIOTROPE_PLUGINS', plugin);
  expect((await new Reader().call('parse', [file])).outer.averaging).toBe('own');
});
