import { beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { EndedRuns } from '../../../src/coordinator/run/views/ended-runs.ts';
import type { RunSource, Runs } from '../../../src/coordinator/run/views/run-source.ts';
import { apiOver, newRuns, writeRun } from './fixtures.ts';

/** A run that advances when `step` is called, under fake timers. */
let step: () => void;
let runs: Runs;
let folder: string;
beforeEach(async () => {
  folder = newRuns();
  await writeRun(folder, 'sun', { stored: true, summary: true });
  const ended = new EndedRuns(folder);
  const source = (await ended.find('sun'))!;
  onTestFinished(() => ended.close());
  let runStep = 0;
  step = () => void runStep++;
  const invitation = 'https://secret';
  const live: RunSource = { ...source, now: () => ({ ...source.now(), runStep, invitation }) };
  runs = { list: () => ended.list(), find: async () => live, submit: () => ended.submit() };
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval', 'performance'] });
  onTestFinished(() => void vi.useRealTimers());
});

const passes = async (seconds: number): Promise<void> => {
  for (let s = 0; s < seconds; s++) {
    vi.advanceTimersByTime(1_000);
    // Let the store reads for the frame complete.
    for (let turns = 0; turns < 20; turns++) await new Promise(setImmediate);
  }
};

/** Reads what has arrived so far. */
async function arrived(reader: ReadableStreamDefaultReader<Uint8Array>): Promise<string> {
  let text = '';
  for (;;) {
    const next = await Promise.race([
      reader.read(),
      new Promise<'nothing'>((resolve) => setTimeout(resolve, 50, 'nothing')),
    ]);
    if (next === 'nothing' || next.done) return text;
    text += Buffer.from(next.value).toString();
  }
}

it('sends at most one frame a second, only on change, with heartbeats in between', async () => {
  const { as } = apiOver(folder, { runs });
  const answer = await as('operator')('/v1/events?run=sun');
  expect(answer.headers.get('content-type')).toBe('text/event-stream');
  const chunks: string[] = [];
  const reader = answer.body!.getReader();
  void (async () => {
    for (let next = await reader.read(); !next.done; next = await reader.read())
      chunks.push(Buffer.from(next.value).toString());
  })();
  const frames = () => chunks.filter((chunk) => chunk.startsWith('data: '));
  await passes(3);
  expect(frames()).toHaveLength(1);
  for (let s = 0; s < 5; s++) {
    for (let i = 0; i < 10; i++) step();
    await passes(1);
  }
  expect(frames()).toHaveLength(6);
  const last = JSON.parse(frames().at(-1)!.slice('data: '.length));
  expect(last).toMatchObject({ kind: 'run', run: { run: 'sun', runStep: 50, invitation: null } });
  await passes(40);
  expect(frames()).toHaveLength(6);
  expect(chunks.filter((chunk) => chunk.startsWith('event: beat')).length).toBeGreaterThan(0);
});

it('drops a client that does not read, and buffers only a few frames for it', async () => {
  const { as } = apiOver(folder, { runs });
  const answer = await as('viewer')('/v1/events?run=sun');
  for (let s = 0; s < 60; s++) {
    step();
    await passes(1);
  }
  vi.useRealTimers();
  const reader = answer.body!.getReader();
  const text = await arrived(reader);
  expect(text.match(/^data: /gm)!.length).toBeLessThan(6);
  expect((await reader.read()).done).toBe(true);
});

it('rejects streams over the limit, and accepts one again after another closes', async () => {
  const { as } = apiOver(folder, { runs });
  const ask = as('viewer');
  const answers: Response[] = [];
  while (answers.at(-1)?.status !== 503 && answers.length < 200) answers.push(await ask('/v1/events?run=sun'));
  expect(answers.length).toBeLessThan(100);
  expect((await ask('/v1/runs/sun')).status).toBe(200);
  await answers[0]!.body!.cancel();
  expect((await ask('/v1/events?run=sun')).status).toBe(200);
});

it('ends the stream of a removed run and rejects the reconnection', async () => {
  const { as } = apiOver(folder, { runs });
  const ask = as('viewer');
  const reader = (await ask('/v1/events?run=sun')).body!.getReader();
  await passes(1);
  runs.find = async () => undefined;
  await passes(2);
  vi.useRealTimers();
  await arrived(reader);
  expect((await reader.read()).done).toBe(true);
  expect((await ask('/v1/events?run=sun')).status).toBe(404);
});

it('sends no heartbeat for an unreadable run, so that the page marks its data as stale', async () => {
  const { as } = apiOver(folder, { runs });
  const reader = (await as('viewer')('/v1/events?run=sun')).body!.getReader();
  await passes(1);
  runs.find = async () => Promise.reject(new Error('its store is away'));
  await passes(30);
  vi.useRealTimers();
  expect(await arrived(reader)).not.toContain('event: beat');
});
