import { expect, it } from 'vitest';
import { EndedRuns } from '../../../src/coordinator/run/views/ended-runs.ts';
import { islandProgressOf } from '../../../src/host/api/island-progress.ts';
import { apiOver, newRuns, writeRun } from './fixtures.ts';

it('an exiting host sends the final state only to pages that asked for it and may see the run', async () => {
  const runs = newRuns();
  for (const name of ['sun', 'moon']) await writeRun(runs, name, { stored: true, summary: true });
  const { as, sendFinal, close } = apiOver(runs);
  const viewer = as('viewer', { run: 'sun' });
  const page = await viewer('/v1/events?run=sun&final=true');
  const others = [await viewer('/v1/events?run=sun'), await as('viewer', { run: 'moon' })('/v1/events?final=true')];
  const sent = sendFinal('sun');
  let text = '';
  // Leaving the loop closes the stream, as a page does.
  for await (const piece of page.body!.pipeThrough(new TextDecoderStream())) {
    text += piece;
    if (text.includes('event: final')) break;
  }
  await sent;
  const { answers } = JSON.parse(/event: final\ndata: (.*)/.exec(text)![1]!);
  for (const part of ['', '/curve', '/events', '/sites', '/rental', '/verification'])
    expect(answers[`/v1/runs/sun${part}`], part).toEqual(await (await viewer(`/v1/runs/sun${part}`)).json());
  expect(answers['/v1/runs']).toMatchObject([{ run: 'sun' }]);
  close();
  for (const other of others) expect(await other.text()).not.toContain('event: final');
});

it("the join page gets the host's own figure for a browser's share, and none for other islands", async () => {
  const runs = newRuns();
  await writeRun(runs, 'sun', { stored: true, summary: true });
  const ended = new EndedRuns(runs);
  const run = (await ended.find('sun'))!;
  const [first, second] = run.islands();
  const source = { ...run, islands: () => [{ ...first!, island: 'browser-abc123' }, second!] };
  expect(await islandProgressOf(source, 'browser-abc123')).toMatchObject({
    share: 0.5,
    runStep: 600,
    validationLoss: 3,
    losses: { length: 10 },
  });
  for (const island of [second!.island, 'browser-xyz789', undefined])
    expect(await islandProgressOf(source, island)).toBeUndefined();
  const federation = { ...source, job: { ...run.job, data: { ...run.job.data, private: true } } };
  expect(await islandProgressOf(federation, 'browser-abc123')).toBeUndefined();
  await ended.close();
});
