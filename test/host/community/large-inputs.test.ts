/** A community server reads what users send in other processes, and shows them none of its paths. */
import { appendFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { Session } from 'node:inspector/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import { boundedUploads } from '../../../src/host/community/tenant-files.ts';
import { Reader } from '../../../src/host/new-run/reader.ts';
import type { DataList, Draft, Preview } from '../../../src/host/new-run/schema.ts';
import { writeSafetensors } from '../../../src/ml/tensor/safetensors-file.ts';
import { inMemory } from '../../../src/ml/tensor/tensor-source.ts';
import { IS_SOAK } from '../../soak.ts';
import { rowOf, workbookOf } from '../../util/formats/workbook-writer.ts';
import { CONVERSATIONS, writeTinyBase } from '../new-run/fixtures.ts';
import { type Caller, type CommunityServer, runFile, startCommunity, startProvider } from './server.ts';

const shared = mkdtempSync(path.join(tmpdir(), 'large-inputs-'));
const KEYS = `{${Array.from({ length: 3_000 }, (_, i) => `"w${i}":${i}`).join(',')}}`;
let server: CommunityServer;
let alice: Caller;

/** Its `alpha_pattern` is a regular expression of the user's. */
function writeAdapter(folder: string, base: string): void {
  mkdirSync(folder);
  const config = { peft_type: 'LORA', base_model_name_or_path: base, r: 1, alpha_pattern: { 'q_.*': 2 } };
  writeFileSync(path.join(folder, 'adapter_config.json'), JSON.stringify(config));
  const factor = (name: string, shape: number[]) =>
    [`base_model.model.model.layers.0.self_attn.q_proj.${name}.weight`, inMemory(shape, new Float32Array(32))] as const;
  const factors = new Map([factor('lora_A', [1, 32]), factor('lora_B', [32, 1])]);
  writeSafetensors(path.join(folder, 'adapter_model.safetensors'), factors);
}

beforeAll(async () => {
  writeAdapter(path.join(shared, 'adapter'), writeTinyBase(path.join(shared, 'tiny')));
  writeFileSync(path.join(shared, 'chats.jsonl'), CONVERSATIONS);
  server = await startCommunity({}, { dataRoots: [shared] });
  alice = await server.invite('alice');
  await alice.upload('own.jsonl', CONVERSATIONS);
});

afterAll(async () => {
  await server.close();
  rmSync(shared, { recursive: true });
});

/** The functions, as `FILE#NAME`, that this thread calls during `work`. */
async function filesRunDuring(work: () => Promise<void>): Promise<readonly string[]> {
  const session = new Session();
  session.connect();
  try {
    await session.post('Profiler.enable');
    await session.post('Profiler.startPreciseCoverage', { callCount: true });
    await session.post('Profiler.takePreciseCoverage');
    await work();
    const { result } = await session.post('Profiler.takePreciseCoverage');
    return result.flatMap(({ url, functions }) =>
      functions.filter(({ ranges }) => ranges[0]!.count > 0).map(({ functionName }) => `${url}#${functionName}`),
    );
  } finally {
    await session.post('Profiler.stopPreciseCoverage');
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

/** The host writes run files with the same YAML library. */
const PARSERS =
  /yaml\/dist\/(parse|compose)\/|#(parseHeader|configReader|withTaggedFloats|haveEqualValues|cachedChecksum|filesBeside)$|adapter-config\.ts#match$|prepare-run|prepare-text|\/jinja\/|data\/tokenizer\.ts/;
const parsersIn = (functions: readonly string[]) => functions.filter((each) => PARSERS.test(each));

it.each([
  ['a model', { model: 'tiny', data: 'chats.jsonl' }],
  ['an adapter', { model: 'adapter', data: 'chats.jsonl' }],
  ['external weights', { model: { architecture: 'external', weights: 'tiny' } }],
])(
  'parses no data, stored run file, configuration or weights of a run on %s that starts or resumes',
  async (of, run) => {
    const name = of.replace(' ', '-');
    const file = JSON.stringify({ name, ...run, islands: 1, stop: { steps: 2 } });
    const command = (kind: string) => server.operator.ask('POST', `/v1/runs/${name}/commands`, { kind });
    const functions = await filesRunDuring(async () => {
      await server.operator.ask('POST', '/v1/runs', { name, file });
      for (const kind of ['pause', 'resume']) await command(kind);
    });
    expect(server.host.hosted(name)!.stage.kind).toBe('live');
    if ('data' in run)
      expect(readFileSync(path.join(server.runs, name, 'chat_template.jinja'), 'utf8')).toContain('<|im_start|>');
    expect(functions.some((each) => each.endsWith('#openSafetensors'))).toBe(true);
    expect(parsersIn(functions)).toEqual([]);
    await command('pause');
  },
);

it.runIf(IS_SOAK)(
  "[soak] parses nothing of a tenant's job, from its quote to a download after a restart",
  async () => {
    const own = await startCommunity({}, { dataRoots: [shared] });
    const provider = await startProvider(own.url, path.join(own.folder, 'home'));
    onTestFinished(() => provider.stop().finally(own.close));
    const bob = await own.invite('bob');
    await bob.upload('own.jsonl', CONVERSATIONS);
    const model = { base: 'adapter', lora: { rank: 1 } };
    const file = JSON.stringify({ model, data: 'own.jsonl', islands: 1, stop: { steps: 2 }, sample: { tokens: 1 } });
    const functions = await filesRunDuring(async () => {
      await bob.ask('POST', '/v1/quotes', { file });
      const { id } = await bob.submit({ file });
      expect(await bob.until(id)).toMatchObject({ state: 'succeeded' });
      // A new process has adopted no run file.
      await own.restart(() => appendFileSync(path.join(own.runs, id, 'run.yaml'), '\n'));
      await bob.ask('POST', `/v1/jobs/${id}/extend`, { steps: 1 });
      expect(await bob.until(id)).toMatchObject({ state: 'succeeded', step: 3 });
      for (const at of ['', '/inference', '/checkpoints', '/checkpoints/final/hf', '/checkpoints/final/peft']) {
        const response = await bob.fetch('GET', `/v1/runs/${id}${at}`);
        await response.arrayBuffer();
        expect.soft(response.status, at).toBe(200);
      }
    });
    expect(parsersIn(functions)).toEqual([]);
  },
  600_000,
);

it('refuses what its main thread would have to parse, if it is oversized', async () => {
  const [config, header, wordy] = ['config', 'header', 'wordy'].map((name) => writeTinyBase(path.join(shared, name)));
  truncateSync(path.join(config!, 'config.json'), 2 ** 24);
  appendFileSync(path.join(wordy!, 'config.json'), ' '.repeat(2 ** 20));
  const weights = readFileSync(path.join(header!, 'model.safetensors'));
  const end = 8 + weights.readUInt32LE();
  const padded = Buffer.concat([weights.subarray(0, end), Buffer.alloc(2 ** 24, ' '), weights.subarray(end)]);
  padded.writeUInt32LE(end - 8 + 2 ** 24);
  writeFileSync(path.join(header!, 'model.safetensors'), padded);
  const quote = (model: string) => alice.ask('POST', '/v1/quotes', { file: `model: ${model}\ndata: own.jsonl` });
  await expect(quote('config')).rejects.toThrow(/^400 .*more than 8 MiB/);
  await expect(quote('wordy')).rejects.toThrow(/^400 .*config.json of wordy has/);
  await expect(quote('header')).rejects.toThrow(/^400 .*safetensors headers of header have/);

  const schema = `{ enum: [&long ${'a'.repeat(50_000)}${', *long'.repeat(30)}] }`;
  const aliases = `model: tiny\ndata: chats.jsonl\nislands: 2\nrl: { reward: { kind: json, schema: ${schema} } }`;
  await expect(server.operator.ask('POST', '/v1/runs', { name: 'a', file: aliases })).rejects.toThrow(
    /^400 .*written out/,
  );

  const parameters = Object.fromEntries(Array.from({ length: 200 }, (_, i) => [`data.columns.c${i}`, [1]]));
  const sweep = runFile(4, { sweep: { parameters: { seed: [1, 2], ...parameters } } });
  await expect(alice.ask('POST', '/v1/quotes', { file: sweep })).rejects.toThrow(/^400 .*has 201 keys/);
  const keys = Object.fromEntries(Array.from({ length: 6_000 }, (_, i) => [`k${i}`, '']));
  const call = { function: { name: 'f', arguments: JSON.stringify({ a: Array(70_000).fill(1) }) } };
  for (const [messages, excess] of [
    [Array(70_000).fill({}), '125000 values'],
    [[{ role: 'assistant', tool_calls: [call, call] }], '125000 values'],
    [JSON.parse(`${'['.repeat(100)}${']'.repeat(100)}`), '64 levels'],
    [[keys], '5000 keys'],
  ])
    await expect(alice.ask('POST', '/openai/v1/chat/completions', { messages })).rejects.toThrow(`more than ${excess}`);
  await expect(alice.ask('POST', '/v1/market/plan', { attributes: keys })).rejects.toThrow(/^400 .*2000 keys/);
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

it.each([
  ['a few files', ['a/1.txt', 'b.txt', 'b.txt'], ['a/1.txt', 'b.txt']],
  ['thousands of files', Array.from({ length: 5_000 }, (_, i) => `data/${i % 2}/${i}.txt`), ['data/0', 'data/1']],
  ['thousands of folders', Array.from({ length: 5_000 }, (_, i) => `${i}/a.txt`), ['']],
  ['long names', Array.from({ length: 100 }, (_, i) => `a/${String(i).padEnd(250, 'x')}`), ['a']],
])('keeps the stored record of a job on %s small', (_, names, stored) => expect(boundedUploads(names)).toEqual(stored));
