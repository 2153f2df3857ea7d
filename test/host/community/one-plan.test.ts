/** One run file is one plan at every entry point, and a job that succeeds has trained it. Islands are real. */

import { createReadStream, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import OpenAI from 'openai';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import type { JobQuote } from '../../../src/api/schemas/community.ts';
import type { Run } from '../../../src/api/schemas/runs.ts';
import { submittedJob } from '../../../src/coordinator/config/submitted-run.ts';
import type { Summary } from '../../../src/coordinator/report/summary.ts';
import { reportLines } from '../../../src/coordinator/report/summary-text.ts';
import { type JobRecord, sharingOf } from '../../../src/host/community/job-record.ts';
import { planJob } from '../../../src/host/new-run/job-plan.ts';
import type { Draft, Preview } from '../../../src/host/new-run/schema.ts';
import { connect } from '../../../src/index.ts';
import { startWarm } from '../../e2e/command.ts';
import { CONVERSATIONS, writeTinyBase } from '../new-run/fixtures.ts';
import { provideInProcess, slowDownStepsInProcess } from './in-process-provider.ts';
import { type Caller, type CommunityServer, runFile, startCommunity, TEXT } from './server.ts';

const shared = mkdtempSync(path.join(tmpdir(), 'one-plan-'));
const TWO_LINES = 'model: tiny\ndata: chats.jsonl\n';
const inADay = () => ({ deadlineS: Date.now() / 1000 + 86_400 });
let server: CommunityServer;
let alice: Caller;
let openAi: OpenAI;

beforeAll(async () => {
  vi.stubEnv('HF_HUB_OFFLINE', '1');
  writeTinyBase(path.join(shared, 'tiny'));
  writeFileSync(path.join(shared, 'chats.jsonl'), CONVERSATIONS);
  writeFileSync(path.join(shared, 'run.yaml'), TWO_LINES);
  server = await startCommunity({ isFree: true }, { dataRoots: [shared], rentsIslands: true, briefGatherS: 1 });
  alice = await server.invite('alice', {});
  openAi = new OpenAI({ baseURL: `${server.url}/openai/v1`, apiKey: alice.token });
  await alice.upload('text.txt', TEXT);
});
afterAll(async () => {
  await server.close();
  vi.unstubAllEnvs();
  rmSync(shared, { recursive: true });
});

const summaryOf = (id: string): Summary => JSON.parse(readFileSync(path.join(server.runs, id, 'summary.json'), 'utf8'));

async function quoteOf(file: string, more: object = {}): Promise<JobQuote> {
  const quote = await alice.ask<JobQuote | { pending: string }>('POST', '/v1/quotes', { file, ...more });
  return 'pending' in quote ? quoteOf(file, more) : quote;
}

it('plans the same fine-tune from the command line, TypeScript, the browser and the OpenAI API', async () => {
  const { tokens, epochs } = await quoteOf(TWO_LINES);
  // Three epochs of 18 training records, in batches of 8.
  const plan = { steps: 7, totalSteps: 7, maxIslands: 4, tokens, epochs };
  expect(await quoteOf(TWO_LINES, inADay())).toMatchObject(plan);

  const login = { HELIOTROPE_TOKEN: alice.token };
  const { stdout, stderr } = await startWarm(
    ['runs', 'quote', 'run.yaml', '--host', server.url, '--yes', '--json'],
    shared,
    login,
  ).done;
  expect(JSON.parse(stdout || '{}'), stderr).toMatchObject(plan);

  const client = await connect({ url: server.url, token: alice.token });
  expect(await client.quote(path.join(shared, 'run.yaml'))).toMatchObject(plan);

  const form = {
    name: 'a',
    data: { folder: shared, name: 'chats.jsonl' },
    base: path.join(shared, 'tiny'),
    lora: true,
  };
  const { file, from } = await alice.ask<Draft>('POST', '/v1/drafts', form);
  expect(await quoteOf(file, { from })).toMatchObject(plan);
  const preview = await alice.ask<Preview>('POST', '/v1/previews', { name: 'a', file, from });
  expect(preview).toMatchObject({ settings: { steps: 7 }, targets: tokens, order: { islands: 4 } });

  const data = createReadStream(path.join(shared, 'chats.jsonl'));
  const upload = await openAi.files.create({ file: data, purpose: 'fine-tune' });
  const { id } = await openAi.fineTuning.jobs.create({ model: 'tiny', training_file: upload.id });
  expect(await quoteOf((await alice.ask<{ file: string }>('GET', `/v1/jobs/${id}/file`)).file)).toMatchObject(plan);
  expect(await alice.until(id, ({ state }) => state === 'queued')).toMatchObject({ steps: 7 });
  await openAi.fineTuning.jobs.cancel(id);

  const sweep = `${TWO_LINES}sweep: { parameters: { inner.learningRate: [0.01, 0.02] } }`;
  for (const more of [{}, inADay()])
    expect(await quoteOf(sweep, more)).toMatchObject({ steps: 14, totalSteps: 14, tokens: 2 * tokens });
});

it.each([
  ['a fine-tune', `${TWO_LINES}stop: { steps: 10 }`, { steps: 10, totalSteps: 10, maxIslands: 4 }],
  ['two islands', `${TWO_LINES}stop: { steps: 10 }\nislands: 2`, { steps: 20, totalSteps: 20, maxIslands: 2 }],
  ['a total', `${TWO_LINES}stop: { totalSteps: 11 }\nislands: 2`, { steps: 11, totalSteps: 11, maxIslands: 2 }],
  ['steps that cut epochs', `${TWO_LINES}stop: { steps: 2, epochs: 3 }\nislands: 2`, { totalSteps: 4 }],
  ['epochs that cut steps', `${TWO_LINES}stop: { steps: 9, epochs: 3 }\nislands: 2`, { totalSteps: 7 }],
  ['a new model', runFile(10, { islands: undefined }), { steps: 40, tokens: 40 * 32, maxIslands: 4 }],
  ['a robust rule', runFile(10, { islands: 3, outer: { averaging: 'median' } }), { steps: 10, totalSteps: 30 }],
  ['a quorum', runFile(10, { islands: 3, outer: { quorum: 2 } }), { steps: 10, totalSteps: 30 }],
])('counts the explicit steps of %s alike with and without a deadline', async (_, file, plan) => {
  for (const more of [{}, inADay()]) expect(await quoteOf(file, more)).toMatchObject(plan);
});

it.each([
  ['innerSteps: 2', true],
  ['learningRate: 0.5', undefined],
  ['schedule: fixed', undefined],
])('gives a shared fine-tune with outer.%s the setting elastic: %s', async (key, elastic) => {
  const submission = { name: 'a', file: `${TWO_LINES}outer: { ${key} }` };
  const { sharing } = await planJob(submission, [shared]);
  const { outer } = await submittedJob({ ...submission, sharing }, [shared]);
  expect([outer.handOver, outer.elastic]).toEqual([true, elastic]);
});

it('keeps the quoted steps of jobs that version 0.4.0 queued', () => {
  const placeable = { handsOver: true };
  const queued = (steps: number, more = {}) =>
    ({ plan: { steps, order: { islands: 4 }, placeable }, ...more }) as JobRecord;
  expect(sharingOf(queued(10))).toEqual({ islands: 4, handsOver: false, totalSteps: 40 });
  expect(sharingOf(queued(40, { placeable }))).toEqual({ islands: 1, handsOver: true, totalSteps: 40 });
});

describe('with one provider', () => {
  beforeAll(() => provideInProcess(server.url, server.folder));

  it.each([
    ['hands over', {}],
    ['does not hand over', { handOver: false }],
  ])('a job for three islands that %s trains the tokens of its quote', async (_, outer) => {
    const file = runFile(10, { islands: 3, outer: { innerSteps: 5, ...outer } });
    const merged = { steps: 30, tokens: 30 * 32 };
    expect(await quoteOf(file)).toMatchObject({ tokens: merged.tokens, islands: 1, maxIslands: 3 });
    const job = await alice.until((await alice.submit({ file })).id);
    expect(job).toMatchObject({ state: 'succeeded', step: job.steps, tokens: merged.tokens });
    expect(job.work).toMatchObject({ ...merged, isShort: false, coverage: null, islands: [merged] });
  });

  it('a job on fixed shards warns in its quote, and ends as incomplete', async () => {
    const file = runFile(10, { islands: 2, outer: { innerSteps: 5, dataAssignment: 'shards' } });
    expect((await quoteOf(file)).notices).toEqual([expect.stringContaining('only if 2 islands stay')]);
    const { id, state, status, hasModel } = await alice.until((await alice.submit({ file })).id);
    expect([state, status.reason, hasModel]).toEqual(['stopped', 'incomplete', true]);
    const card = readFileSync(path.join(server.runs, id, 'README.md'), 'utf8').split(/^# .*\s+\*\*/m)[1];
    const { sentence } = await alice.ask<Run>('GET', `/v1/runs/${id}`);
    const { error } = await openAi.fineTuning.jobs.retrieve(id);
    const report = reportLines(summaryOf(id), server.runs, false).join('\n').trim();
    for (const text of [status.next!.what, report, card, sentence, error!.message])
      expect(text).toMatch(/^Training ended short: 10 of 20 planned steps/);
    await expect(alice.ask('POST', `/v1/jobs/${id}/extend`, {})).rejects.toThrow(/number of steps to add/);
  });

  it('a job without `islands` takes on a provider that comes later', async () => {
    slowDownStepsInProcess();
    const { id } = await alice.submit({ file: runFile(100_000, { islands: undefined }) });
    await alice.until(id, ({ step }) => step > 0);
    onTestFinished(await provideInProcess(server.url, server.folder));
    await alice.until(id, ({ work }) => work?.islands.length === 2);
    await alice.ask('POST', `/v1/jobs/${id}/cancel`, {});
    const { work, step, tokens } = await alice.until(id);
    expect([work!.islands[0]!.steps + work!.islands[1]!.steps, tokens]).toEqual([step, 32 * step]);
    expect(summaryOf(id).islandDetails.reduce((sum, own) => sum + own.steps, 0)).toBe(step);
    expect(server.faults).toEqual([]);
  });
});
