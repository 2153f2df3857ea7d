/** `chat`, local OpenAI endpoints and `runs compare`, in this process. test/real/daily-loop.test.ts has the terminal. */
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import OpenAI from 'openai';
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import { Conversation, type ConversationOptions } from '../../src/cli/chat/conversation.ts';
import { listen } from '../../src/cli/common/listen.ts';
import { runCommand } from '../../src/cli/run-command.ts';
import { settingsOf } from '../../src/coordinator/config/run-differences.ts';
import { EndedRuns } from '../../src/coordinator/run/views/ended-runs.ts';
import { lockRun } from '../../src/coordinator/run-folder/run-lock.ts';
import { hostApi } from '../../src/host/api/api.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { modelSampling } from '../../src/host/inference/model-sampling.ts';
import { localOpenAiApi } from '../../src/host/openai/local-server.ts';
import { OPENAI_ADAPTER } from '../../src/host/openai/routes.ts';
import { modelText } from '../../src/util/terminal-text.ts';
import { writeLanguageRuns } from '../host/inference/models.ts';

const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-chat-'));
const folder = path.join(runs, 'chat');
const QUESTION = 'When did the sun rise?';
const REQUEST = {
  model: 'chat',
  temperature: 0,
  max_tokens: 6,
  messages: [{ role: 'user' as const, content: QUESTION }],
};
/** The answer of `sample --chat`. */
let expected: string;

async function printedBy(work: () => Promise<unknown>): Promise<{ stdout: string; stderr: string }> {
  const spies = [process.stdout, process.stderr].map((stream) => vi.spyOn(stream, 'write').mockReturnValue(true));
  try {
    await work();
    return { stdout: spies[0]!.mock.calls.join(''), stderr: spies[1]!.mock.calls.join('') };
  } finally {
    for (const spy of spies) spy.mockRestore();
  }
}

const fail = (error: unknown): never => expect.unreachable(String(error));

const command = (...args: string[]) => printedBy(() => runCommand(['node', 'heliotrope', '--runs', runs, ...args]));

async function clientOf({ app, close }: ReturnType<typeof localOpenAiApi>, apiKey: string): Promise<OpenAI> {
  const server = await listen(app.fetch, { host: '127.0.0.1', port: 0, defaultPort: 0 });
  onTestFinished(server.close);
  onTestFinished(close);
  return new OpenAI({ baseURL: `http://127.0.0.1:${server.port}/openai/v1`, apiKey });
}

beforeAll(async () => {
  await writeLanguageRuns(runs);
  const { stdout } = await command(
    ...'sample chat --chat --temperature 0 --tokens 6 --json --prompt'.split(' '),
    QUESTION,
  );
  expected = JSON.parse(stdout).text;
  expect(expected.trim()).not.toBe('');
});
afterAll(() => rmSync(runs, { recursive: true }));

it('a conversation has its earlier turns in the prompt, until it is cleared', async () => {
  const conversation = new Conversation(folder, { tokens: 6, temperature: 0 }, { json: true, runs, environment: {} });
  onTestFinished(() => conversation.close());
  const ask = async (message = 'sun') =>
    JSON.parse((await printedBy(() => conversation.ask(message, new AbortController().signal))).stdout);
  expect((await ask(QUESTION)).answer).toBe(expected.trimStart());
  conversation.clear();
  const [first, second] = [await ask(), await ask()];
  expect(second.promptTokens).toBeGreaterThan(2 * first.promptTokens);
  conversation.clear();
  expect((await ask()).promptTokens).toBe(first.promptTokens);
});

const asker = (options: ConversationOptions, model = folder) => {
  const conversation = new Conversation(model, options, { json: true, runs, environment: {} });
  onTestFinished(() => conversation.close());
  return async (message = QUESTION) => {
    const { stdout, stderr } = await printedBy(() => conversation.ask(message, new AbortController().signal));
    return { ...JSON.parse(stdout), stderr };
  };
};

it('a long conversation drops whole turns, and keeps its system prompt', async () => {
  const ask = asker({ system: 'The sun set.', tokens: 6, temperature: 0 });
  const first = await ask();
  // The context of 64 tokens has no room for a second turn after this one.
  const long = 'The sun rose. '.repeat(6);
  await ask(long);
  const last = await ask();
  expect(last.stderr).toContain('The 2 oldest messages were left out');
  expect(last).toMatchObject({ promptTokens: first.promptTokens, answer: first.answer });
  await expect(ask(long.repeat(5))).rejects.toMatchObject({ code: 'HELIO-1003' });
});

it("samples as the model's generation_config.json says, unless an option replaces it", async () => {
  const copy = path.join(runs, '.sampling');
  cpSync(folder, copy, { recursive: true });
  const answer = async (config: object, options: Partial<ConversationOptions> = {}): Promise<string> => {
    writeFileSync(path.join(copy, 'generation_config.json'), JSON.stringify(config));
    return (await asker({ tokens: 6, seed: 1, ...options }, copy)()).answer;
  };
  const greedy = expected.trimStart();
  for (const config of [{ do_sample: false }, { do_sample: true, top_k: 1 }, { top_p: 1e-6 }, { temperature: 0 }])
    expect(await answer(config)).toBe(greedy);
  expect(await answer({ top_k: 1 }, { topK: 0 })).not.toBe(greedy);
  expect(await answer({ do_sample: false }, { temperature: 1 })).not.toBe(greedy);
  expect(await answer({ top_k: null, temperature: 'warm' })).toBe(await answer({}, { temperature: 0.8 }));
  writeFileSync(path.join(copy, 'generation_config.json'), '{"repetition_penalty": 1.1, "min_p": 0}');
  expect(modelSampling(copy).unsupported).toEqual(['repetition_penalty']);
});

it("a pipe gets a model's text unchanged, and a terminal gets its direction marks but no controls", () => {
  const text = 'שלום\u200f!\r\u202e\u001b[2J';
  expect(modelText(text, {})).toBe(text);
  expect(modelText(text, { isTTY: true })).toBe('שלום\u200f!   [2J');
});

it('a model without a chat template is sent to `sample`', async () => {
  cpSync(path.join(runs, 'text'), path.join(runs, 'plain'), { recursive: true });
  rmSync(path.join(runs, 'plain/chat_template.jinja'));
  expect((await command('chat', 'plain', 'Hello')).stderr).toContain('sample plain --prompt');
});

it("`chat --serve` answers OpenAI's client, with its key and for its model only", async () => {
  const client = await clientOf(localOpenAiApi({ id: 'chat', folder }, 'key', fail), 'key');
  expect((await client.chat.completions.create(REQUEST)).choices[0]!.message.content).toBe(expected);
  expect((await client.models.list()).data.map(({ id }) => id)).toEqual(['chat']);
  await expect(client.withOptions({ apiKey: 'other' }).models.list()).rejects.toMatchObject({ status: 401 });
  await expect(client.chat.completions.create({ ...REQUEST, model: 'text' })).rejects.toMatchObject({ status: 404 });

  const once = client.withOptions({ maxRetries: 0 });
  const batch = await Promise.all(Array.from({ length: 16 }, () => once.chat.completions.create(REQUEST)));
  expect(batch.map(({ choices }) => choices[0]!.message.content)).toEqual(Array(16).fill(expected));
  const full = await client.chat.completions.create({ ...REQUEST, max_tokens: 500 });
  expect([full.choices[0]!.finish_reason, full.usage!.total_tokens]).toEqual(['length', 64]);
});

it('`chat --serve` also answers under /v1, with the same key', async () => {
  const { app, close } = localOpenAiApi({ id: 'chat', folder }, 'key', fail);
  onTestFinished(close);
  expect((await app.request('/v1/models', { headers: { authorization: 'Bearer key' } })).status).toBe(200);
  expect((await app.request('/v1/models')).status).toBe(401);
});

it('`chat --serve` answers a CORS preflight, and a web page still needs the key', async () => {
  const { app, close } = localOpenAiApi({ id: 'chat', folder }, 'key', fail);
  onTestFinished(close);
  const send = (method: string, headers: Record<string, string>) =>
    app.request('/openai/v1/models', { method, headers: { origin: 'https://page.example', ...headers } });
  const preflight = await send('OPTIONS', {
    'access-control-request-method': 'GET',
    'access-control-request-headers': 'authorization,x-stainless-os',
  });
  expect([preflight.status, await preflight.text()]).toEqual([204, '']);
  expect(preflight.headers.get('access-control-allow-headers')).toBe('authorization,x-stainless-os');
  const [refused, answered] = [await send('GET', {}), await send('GET', { authorization: 'Bearer key' })];
  expect([refused.status, answered.status]).toEqual([401, 200]);
  for (const { headers } of [preflight, refused, answered]) {
    expect(headers.get('access-control-allow-origin')).toBe('*');
    expect(headers.has('access-control-allow-credentials')).toBe(false);
  }
});

it('a host without a community offers the runs that a token may see', async () => {
  const [grants, ended] = [new Grants(runs), new EndedRuns(runs)];
  onTestFinished(() => ended.close());
  const options = { version: '', runs: ended, folder: runs, grants, secure: false, isPublic: false, pages: runs };
  const api = hostApi({ ...options, known: { hosts: [], origins: [] }, onFault: fail }, [OPENAI_ADAPTER]);
  const { secret } = grants.make({ kind: 'token', name: '', role: 'viewer', run: 'chat', island: null, forS: 3_600 });
  const client = await clientOf(api, secret);
  expect((await client.chat.completions.create(REQUEST)).choices[0]!.message.content).toBe(expected);
  expect((await client.models.list()).data.map(({ id }) => id)).toEqual(['chat']);
  await expect(client.chat.completions.create({ ...REQUEST, model: 'text' })).rejects.toMatchObject({ status: 404 });
});

it('a default port that is in use gives way to a free one, and a chosen port does not', async () => {
  const at = (port: number | undefined, defaultPort: number) =>
    listen(() => {}, { host: '127.0.0.1', port, defaultPort });
  const first = await at(0, 0);
  onTestFinished(first.close);
  const second = await at(undefined, first.port);
  onTestFinished(second.close);
  expect(second.port).not.toBe(first.port);
  await expect(at(first.port, 0)).rejects.toMatchObject({ code: 'HELIO-4001' });
});

it('`runs compare` shows only the settings that differ, and the results', async () => {
  const other = path.join(runs, 'other');
  cpSync(folder, other, { recursive: true });
  const file = path.join(other, 'run.yaml');
  writeFileSync(file, readFileSync(file, 'utf8').replace('rank: 2', 'rank: 3'));
  const summary = { status: 'finished', steps: 1200, validationLoss: { before: 2, after: 0.25 } };
  writeFileSync(path.join(other, 'summary.json'), JSON.stringify(summary));
  for (const each of [folder, other]) {
    const stored = path.join(each, 'run.yaml');
    writeFileSync(stored, readFileSync(stored, 'utf8').replace('a.jsonl', '../a.jsonl'));
  }
  const { stdout } = await command('runs', 'compare', 'chat', 'other');
  expect(stdout.split('\n').map((line) => line.trim().split(/ {2,}/))).toEqual([
    ['Settings that differ', 'chat', 'other'],
    ['model.lora.rank', '2', '3'],
    [''],
    ['Results', 'chat', 'other'],
    ['status', 'unfinished', 'finished'],
    ['steps', '–', '1,200'],
    ['validation loss before', '–', '2.0000'],
    ['validation loss after', '–', '0.2500'],
    [''],
  ]);
  expect((await command('runs', 'compare', 'chat', 'text')).stdout).toContain('The losses are not comparable');
});

it('`runs compare` shows a computed setting without its rounding error', () => {
  expect([...settingsOf('a: 0.005920000000000001\nb: 2.9999999999999997e-7\nc: 1234567890123456\n').values()]).toEqual([
    '0.00592',
    '3e-7',
    '1234567890123456',
  ]);
});

it('`runs compare` notices data that were edited between two runs', async () => {
  const compared = async (...hashes: readonly (string | undefined)[]) => {
    for (const [i, trainingSha256] of hashes.entries()) {
      cpSync(folder, path.join(runs, `edit-${i}`), { recursive: true });
      writeFileSync(path.join(runs, `edit-${i}/preparation.json`), JSON.stringify({ kind: 'text', trainingSha256 }));
    }
    return (await command('runs', 'compare', 'edit-0', 'edit-1')).stdout;
  };
  expect(await compared('a'.repeat(64), 'b'.repeat(64))).toContain('these runs use different data');
  expect(await compared('a'.repeat(64), undefined)).not.toContain('differ');
});

it('`runs` shows a hosted run as running, and its JSON keeps the status of 0.5.0', async () => {
  const listed = async (): Promise<unknown> =>
    JSON.parse((await command('runs', '--json')).stdout).find(({ name }: { name: string }) => name === 'chat');
  expect(await listed()).toMatchObject({ status: 'unfinished', isRunning: false });
  onTestFinished(lockRun(folder));
  expect(await listed()).toMatchObject({ status: 'unfinished', isRunning: true });
  expect((await command('runs')).stdout).toMatch(/ chat +running/);
});

it("suggests --resume for a run, and not for a project's folder", async () => {
  expect((await command('train', 'chat')).stderr).toContain('heliotrope train --resume chat');
  const project = path.join(runs, '.projects/mine');
  mkdirSync(project, { recursive: true });
  writeFileSync(path.join(project, 'run.yaml'), 'data: a.txt\n');
  expect((await command('train', project)).stderr).toContain('Specify a file, not a folder.');
  writeFileSync(path.join(project, 'run.id'), 'mine-0');
  expect((await command('train', project)).stderr).toContain('is a run, not a run file');
});

it('suggests chat --serve for a model that is given to serve', async () => {
  const adapter = path.join(runs, '.projects/adapter');
  mkdirSync(adapter, { recursive: true });
  writeFileSync(path.join(adapter, 'adapter_config.json'), '{}');
  for (const model of [adapter, 'Qwen/Qwen3-0.6B'])
    expect((await command('serve', model)).stderr).toContain(`heliotrope chat ${model} --serve`);
  expect((await command('serve', 'configs/missing.yaml')).stderr).not.toContain('heliotrope chat');
  expect((await command('serve', 'configs/missing')).stderr).toContain('The run file configs/missing does not exist');
});
