import path from 'node:path';
import { expect, it } from 'vitest';
import type { Inference } from '../../../src/api/schemas/inference.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { readLink } from '../../../src/exchange/protocol/invitation.ts';
import { islandPath } from '../../../src/exchange/protocol/messages.ts';
import { Grants } from '../../../src/host/auth/grants.ts';
import { RunHost } from '../../../src/host/host.ts';
import { runIsland } from '../../../src/island/node/run-island.ts';
import { slowDownSteps } from '../../slow-steps.ts';
import { newRuns } from '../api/fixtures.ts';
import { hostOptions } from '../host-options.ts';
import { eventsIn, textOf, writeLanguageRuns } from './models.ts';

slowDownSteps();

it('a live run answers from its base at once, and from its newest checkpoint once it has one', async () => {
  const runs = newRuns();
  const { job, dataFolder } = await writeLanguageRuns(runs);
  const checkpointed = Promise.withResolvers<void>();
  const host = await RunHost.open(
    hostOptions(runs, {
      dataRoots: [dataFolder, runs],
      emit: (_, line) => void (line.kind === 'record' && line.record.kind === 'checkpoint' && checkpointed.resolve()),
    }),
  );
  const leaving = new AbortController();
  try {
    const file = JSON.stringify({
      ...{
        data: (job.data as { paths: readonly string[] }).paths[0],
        model: { base: job.model.base, lora: { rank: 2 } },
      },
      ...{ context: 64, batch: 2, islands: 1, inner: { rate: 0.1, warmUpSteps: 0 }, outer: { innerSteps: 5 } },
      ...{ evaluation: { tokens: 128 }, checkpoints: { everyMerges: 2 }, stop: { steps: 1_000_000 } },
    });
    const { addresses, run, invitation } = readLink((await host.submit({ file, name: 'live' })).invitation);
    const terms = { kind: 'token', name: 'a test', role: 'viewer', run: null, island: null, forS: 3_600 } as const;
    const headers = {
      authorization: `Bearer ${new Grants(runs).make(terms).secret}`,
      'content-type': 'application/json',
    };
    const ask = (at: string, body?: object) =>
      fetch(`http://${addresses[0]}/v1/runs/${at}`, {
        headers,
        ...(body && { method: 'POST', body: JSON.stringify(body) }),
      });
    const described = async () => (await (await ask('live/inference')).json()) as Inference;
    const request = { messages: [{ role: 'user', content: 'When?' }], maxTokens: 12, temperature: 0 };
    const answer = async (name: string, model: string) =>
      eventsIn(await ask(`${name}/generate`, { ...request, model }));

    expect(await described()).toMatchObject({ input: { kind: 'chat' }, trained: null, formats: [] });
    expect(await (await ask('live/generate', request)).json()).toMatchObject({
      remedy: 'Wait for the next checkpoint.',
    });
    const base = textOf(await answer('live', 'base'));
    expect(base).toBe(textOf(await answer('text', 'trained')));

    const island = runIsland({
      routes: [{ url: `ws://${addresses[0]}${islandPath(run)}`, fingerprint: undefined, localAddress: undefined }],
      ...{ name: 'attic', identity: await newIdentity(), invitation, software: 'heliotrope 0.0.0', threads: 1 },
      ...{ device: 'cpu', stateFolder: () => path.join(runs, '.attic'), data: { kind: 'delivered' } },
      ...{ cacheBytes: 2 ** 20, patienceS: 600, evaluates: true, log: () => {}, traceFile: undefined },
      signal: leaving.signal,
    });
    expect(await Promise.race([checkpointed.promise, island])).toBeUndefined();
    leaving.abort();
    await island;
    await expect.poll(async () => (await described()).trained).not.toBeNull();
    const trained = await answer('live', 'trained');
    expect(trained.at(-1)).toEqual({ kind: 'done', runStep: expect.toSatisfy((step: number) => step >= 10) });
    expect(textOf(trained)).not.toBe(base);
  } finally {
    leaving.abort();
    await host.close();
  }
});
