/** The official `openai` packages, unchanged, against a community server with one real island. */
import { execFile } from 'node:child_process';
import { createReadStream, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { promisify } from 'node:util';
import OpenAI, { toFile } from 'openai';
import { VERSION } from 'openai/version';
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { parse } from 'yaml';
import { PYTHON } from '../../pytorch/python.ts';
import { type Caller, type CommunityServer, startCommunity, startProvider } from '../community/server.ts';
import { eventsIn, textOf } from '../inference/models.ts';
import { CONVERSATIONS, writeTinyBase } from '../new-run/fixtures.ts';

const shared = mkdtempSync(path.join(tmpdir(), 'openai-'));
const data = path.join(shared, 'my chats.jsonl');
const QUESTION = { messages: [{ role: 'user' as const, content: 'Is 4 even?' }], max_tokens: 8, seed: 5 };
const TOOLS = [
  { type: 'function', function: { name: 'get_current_timestamp', parameters: { type: 'object' } } },
] as const;

let server: CommunityServer;
let alice: Caller;
let client: OpenAI;
let file: OpenAI.FileObject;
let created: OpenAI.FineTuning.FineTuningJob;
let job: OpenAI.FineTuning.FineTuningJob;
let model: string;

const clientOf = (apiKey: string): OpenAI => new OpenAI({ baseURL: `${server.url}/openai/v1`, apiKey });
const failure = (request: PromiseLike<unknown>): PromiseLike<unknown> =>
  request.then(
    () => 'no error',
    ({ status, param }) => [status, param],
  );

/** What our own API generates for {@link QUESTION}. */
async function ownAnswer(seed = QUESTION.seed, maxTokens = 8): Promise<string> {
  const generation = { messages: QUESTION.messages, maxTokens, seed, temperature: 1 };
  return textOf(await eventsIn(await alice.fetch('POST', `/v1/runs/${model}/generate`, generation)));
}

beforeAll(async () => {
  vi.stubEnv('HF_HUB_OFFLINE', '1');
  writeTinyBase(path.join(shared, 'tiny'));
  writeFileSync(data, CONVERSATIONS);
  server = await startCommunity({}, { dataRoots: [shared] });
  alice = await server.invite('alice');
  client = clientOf(alice.token);
  const provider = await startProvider(server.url, server.folder);
  file = await client.files.create({ file: createReadStream(data), purpose: 'fine-tune' });
  // On a slow machine, the server answers 503 until it has estimated the cost.
  created = await client.withOptions({ maxRetries: 20 }).fineTuning.jobs.create({
    model: 'tiny',
    training_file: file.id,
    suffix: 'even',
    seed: 7,
    method: { type: 'supervised', supervised: { hyperparameters: { n_epochs: 1, batch_size: 3 } } },
    metadata: { topic: 'numbers' },
  });
  await alice.until(created.id);
  await provider.stop();
  job = await client.fineTuning.jobs.retrieve(created.id);
  model = job.fine_tuned_model!;
});

afterAll(async () => {
  await server.close();
  vi.unstubAllEnvs();
  rmSync(shared, { recursive: true });
});

it('stores, lists, returns and deletes files', async () => {
  expect(VERSION).toBe('7.83.0');
  expect(file).toMatchObject({ filename: 'my chats.jsonl', bytes: Buffer.byteLength(CONVERSATIONS) });
  expect(await (await client.files.content(file.id)).text()).toBe(CONVERSATIONS);
  const large = await client.files.create({ file: await toFile(Buffer.alloc(2e6), '../a:b'), purpose: 'fine-tune' });
  expect(await client.files.waitForProcessing(large.id)).toMatchObject({ bytes: 2e6, status: 'processed' });
  const listed: string[] = [];
  for await (const { id } of client.files.list({ limit: 1, order: 'asc' })) listed.push(id);
  expect(listed).toEqual([file.id, large.id]);
  expect(await client.files.delete(large.id)).toMatchObject({ deleted: true });
  expect(await failure(client.files.retrieve(large.id))).toEqual([404, 'file_id']);
});

it('trains a job with the requested settings, and returns its events and adapter', async () => {
  expect(['validating_files', 'queued', 'running']).toContain(created.status);
  expect(job).toMatchObject({ status: 'succeeded', model: 'tiny', training_file: file.id, seed: 7, error: null });
  expect([job.metadata, job.hyperparameters.batch_size]).toEqual([{ topic: 'numbers' }, 3]);
  // 18 of the 20 conversations are trained on.
  const runFile = parse(await (await alice.fetch('GET', `/v1/runs/${job.id}/file`)).text());
  expect(runFile).toMatchObject({ seed: 7, stop: { steps: 6 } });
  const events = (await client.fineTuning.jobs.listEvents(job.id, { limit: 100 })).data;
  expect(events.find(({ type }) => type === 'metrics')?.data).toMatchObject({ step: 6 });
  const log = events.map(({ message }) => message).join('\n');
  expect(log).toContain('The machine home is training.');
  expect(log).not.toMatch(/\b(bid|lease|codec)\b/);
  const withTopic = async (topic: string) => (await client.fineTuning.jobs.list({ metadata: { topic } })).data.length;
  expect([await withTopic('numbers'), await withTopic('letters')]).toEqual([1, 0]);
  const adapter = Buffer.from(await (await client.files.content(job.result_files[0]!)).arrayBuffer());
  expect(adapter.includes('adapter_model.safetensors')).toBe(true);
  expect((await client.files.retrieve(job.result_files[0]!)).bytes).toBe(adapter.length);
  for (const named of [model, 'even'])
    expect(await client.models.retrieve(named)).toMatchObject({ id: model, name: 'even' });
});

it('chats as our own API does, whole and streamed, and stops at a stop sequence', async () => {
  // The model is nearly random. This finds an answer that the token limit cuts short.
  let seed = 0;
  while ((await ownAnswer(seed)) === (await ownAnswer(seed, 16))) expect(++seed).toBeLessThan(50);
  const [content, question] = [await ownAnswer(seed), { ...QUESTION, seed }];
  const whole = await client.chat.completions.create({ model, ...question, n: 1, stop: null });
  expect(whole.choices).toMatchObject([{ message: { content }, finish_reason: 'length' }]);
  expect(whole.usage).toMatchObject({ completion_tokens: 8, total_tokens: whole.usage!.prompt_tokens + 8 });
  const stream = client.chat.completions.stream({ model, ...question, stream_options: { include_usage: true } });
  expect(await stream.finalChatCompletion()).toMatchObject({ choices: [{ message: { content } }], usage: whole.usage });
  const stop = [...content].slice(-2).join('');
  expect((await client.chat.completions.create({ model, ...question, stop })).choices).toMatchObject([
    { message: { content: content.split(stop)[0] }, finish_reason: 'stop' },
  ]);
  const greedy = await client.chat.completions.create({ model, ...question, temperature: 0 });
  expect((await client.chat.completions.create({ model, ...question, top_p: 1e-9 })).choices).toEqual(greedy.choices);
  const long = { model, messages: [{ role: 'user' as const, content: 'Is 4 even? '.repeat(500) }] };
  await expect(client.chat.completions.create(long)).rejects.toThrow(/^400 The input has \d+ tokens/);
  await expect(client.chat.completions.stream(long).finalContent()).rejects.toThrow('Shorten the messages.');
});

it('gives the same answer with the fields that clients add by default', async () => {
  const content = await ownAnswer();
  for (const more of [
    { model: 'even', user: 'a', metadata: { a: 'b' }, store: true, service_tier: 'auto', prompt_cache_key: 'a' },
    { tools: [], tool_choice: 'auto', parallel_tool_calls: false, logit_bias: {}, stop: [''], top_k: -1 },
    { max_tokens: 4_096, max_completion_tokens: 8, seed: QUESTION.seed - 2 ** 32 },
    { reasoning_effort: 'low', chat_template_kwargs: { enable_thinking: false } },
    {
      messages: [
        { ...QUESTION.messages[0], name: 'a' },
        { role: 'assistant', content: '' },
      ],
    },
  ] as object[])
    expect((await client.chat.completions.create({ model, ...QUESTION, ...more })).choices).toMatchObject([
      { message: { content } },
    ]);
  // This model's template has no place for tools.
  await expect(client.chat.completions.create({ model, ...QUESTION, tools: [...TOOLS] })).rejects.toMatchObject({
    status: 400,
    message: expect.stringContaining('cannot use the tools'),
  });
});

it('refuses unsupported fields by name', async () => {
  const tune = (more: object) => client.fineTuning.jobs.create({ model: 'tiny', training_file: file.id, ...more });
  const chat = (more: object) => client.chat.completions.create({ model, ...QUESTION, ...more });
  const upload = async (more: object) =>
    client.files.create({ file: await toFile(Buffer.from('{}'), 'a.jsonl'), purpose: 'fine-tune', ...more });
  const requests = {
    validation_file: () => tune({ validation_file: file.id }),
    integrations: () => tune({ integrations: [{ type: 'wandb', wandb: { project: 'a' } }] }),
    'method.type': () => tune({ method: { type: 'dpo' } }),
    'method.reinforcement': () => tune({ method: { type: 'reinforcement', reinforcement: {} } }),
    'hyperparameters.learning_rate_multiplier': () => tune({ hyperparameters: { learning_rate_multiplier: 2 } }),
    'metadata.budget': () => tune({ metadata: { budget: 'plenty' } }),
    training_file: () => tune({ training_file: 'file-none' }),
    model: () => tune({ model: 'gpt-4o-mini' }),
    pause: () => client.fineTuning.jobs.pause(job.id),
    tool_choice: () => chat({ tools: TOOLS, tool_choice: 'required' }),
    'tools[0]': () => chat({ tools: [{ type: 'web_search' }] }),
    response_format: () => chat({ response_format: { type: 'json_object' } }),
    logit_bias: () => chat({ logit_bias: { 5: 100 } }),
    temprature: () => chat({ temprature: 0 }),
    chat_template_kwargs: () => chat({ chat_template_kwargs: JSON.parse(`${'{"a":'.repeat(99)}1${'}'.repeat(99)}`) }),
    n: () => chat({ n: 2 }),
    'messages[0].content': () => chat({ messages: [{ role: 'user', content: [{ type: 'image_url' }] }] }),
    purpose: () => upload({ purpose: 'batch' }),
    'expires_after[anchor]': () => upload({ expires_after: { anchor: 'created_at', seconds: 3_600 } }),
  };
  for (const [param, request] of Object.entries(requests))
    expect(await failure(request())).toEqual([400, expect.stringContaining(param)]);
  await expect(client.embeddings.create({ model, input: 'a' })).rejects.toThrow(
    '/openai/v1/embeddings is not supported',
  );
});

it("checks the method against a file in any encoding or layout, and a body's encoding", async () => {
  const pair = { prompt: 'Is 4 even?', Chosen: 'Yes', Rejected: 'No' };
  const utf16 = (text: string): Buffer => Buffer.from(`\ufeff${text}`, 'utf16le');
  for (const [bytes, type] of [
    [utf16(CONVERSATIONS), 'dpo'],
    [utf16(JSON.stringify(pair)), 'supervised'],
    [Buffer.from(JSON.stringify([pair, pair], null, 2)), 'supervised'],
  ] as const) {
    const { id } = await client.files.create({ file: await toFile(bytes, 'a.jsonl'), purpose: 'fine-tune' });
    const request = { model: 'tiny', training_file: id, method: { type }, metadata: { budget: '1' } };
    expect(await failure(client.fineTuning.jobs.create(request))).toEqual([400, 'method.type']);
  }
  const json = JSON.stringify({ model, ...QUESTION, messages: [{ role: 'user', content: 'Grüß' }] });
  const headers = { authorization: `Bearer ${alice.token}`, 'content-type': 'application/json' };
  const statusOf = async (body: Buffer<ArrayBuffer>) =>
    (await fetch(`${server.url}/openai/v1/chat/completions`, { method: 'POST', headers, body })).status;
  expect(await statusOf(Buffer.from(`\ufeff${json}`))).toBe(200);
  expect(await statusOf(Buffer.from(json, 'latin1'))).toBe(400);
});

it("shows another tenant none of it, and nothing without a tenant's key", async () => {
  const bob = clientOf((await server.invite('bob')).token);
  for (const list of [bob.files.list(), bob.fineTuning.jobs.list(), bob.models.list()])
    expect((await list).data).toEqual([]);
  for (const request of [
    () => bob.files.content(file.id),
    () => bob.files.content(job.result_files[0]!),
    () => bob.files.delete(file.id),
    () => bob.models.delete(model),
    () => bob.chat.completions.create({ model: 'even', ...QUESTION }),
    () => bob.chat.completions.create({ model, ...QUESTION }),
  ])
    await expect(request()).rejects.toBeInstanceOf(OpenAI.NotFoundError);
  await expect(clientOf('wrong').models.list()).rejects.toBeInstanceOf(OpenAI.AuthenticationError);
  await expect(clientOf(server.operator.token).files.list()).rejects.toBeInstanceOf(OpenAI.PermissionDeniedError);
});

it.skipIf(PYTHON === undefined)('works with the Python package, which validates every response', async () => {
  const env = { ...process.env, OPENAI_BASE_URL: client.baseURL, OPENAI_API_KEY: alice.token };
  const script = path.join(import.meta.dirname, 'python_client.py');
  const { stdout } = await promisify(execFile)(PYTHON!, [script, job.id, data], { env });
  const answer = await ownAnswer();
  expect(JSON.parse(stdout)).toEqual({
    version: '3.80.0',
    bytes: file.bytes,
    isListed: true,
    epochs: 2,
    statuses: [expect.stringMatching(/^(validating_files|queued)$/), 'cancelled', 'succeeded'],
    refused: 'validation_file',
    jobs: [expect.any(String), job.id],
    events: (await client.fineTuning.jobs.listEvents(job.id, { limit: 100 })).data.length,
    checkpoints: [6],
    result: 'fine-tune-results',
    models: [model],
    texts: [answer, answer],
    deleted: true,
  });
  expect(server.faults).toEqual([]);
});
