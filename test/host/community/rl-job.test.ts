import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { JobEvents, TenantAccount } from '../../../src/api/schemas/community.ts';
import { machineIdOf } from '../../../src/market/core/model/machines.ts';
import { startCommunity, startProvider } from './server.ts';

it("trains reinforcement learning on two machines, pays both, and uses the operator's names for them", async () => {
  const server = await startCommunity();
  const names = ['Room 1', 'Room 2'];
  // Both owners call their machine "home".
  const providers = await Promise.all(names.map((name) => startProvider(server.url, path.join(server.folder, name))));
  onTestFinished(() => Promise.all(providers.map(({ stop }) => stop())).then(() => server.close()));
  for (const [i, { client }] of providers.entries()) {
    const id = machineIdOf(client.identity.publicKey);
    await server.operator.ask('PATCH', `/v1/operator/machines/${id}`, { state: 'approved', name: names[i] });
  }
  const alice = await server.invite('alice', { credits: '1000' });
  const prompts = Array.from({ length: 40 }, (_, i) =>
    JSON.stringify({ prompt: `item ${i}`, answer: '^[\\x00-\\x7f]' }),
  );
  await alice.upload('prompts.jsonl', prompts.join('\n'));
  const file = JSON.stringify({
    ...{ model: { layers: 1, width: 8, heads: 1 }, tokenizer: { vocabularySize: 257 }, data: 'prompts.jsonl' },
    ...{ rl: { reward: 'regex', groupSize: 4, maxTokens: 4 }, batch: 8, context: 16 },
    ...{ islands: 2, stop: { steps: 3 }, sample: { tokens: 1 }, market: { allowUnverified: true } },
  });
  const undecided = JSON.stringify({ ...JSON.parse(file), market: undefined });
  await expect(alice.submit({ file: undecided, budget: '400' })).rejects.toThrow('paid for work that is not checked');
  const job = await alice.until((await alice.submit({ file, budget: '400' })).id);

  expect(job).toMatchObject({ state: 'succeeded', step: 3, hasModel: true });
  const earned = await Promise.all(providers.map(async ({ client }) => (await client.mine()).funds.availableMicro));
  expect([Math.min(...earned) > 0, earned[0]! + earned[1]!]).toEqual([true, job.spentMicro]);
  expect(await alice.ask<TenantAccount>('GET', '/v1/tenant')).toMatchObject({
    availableMicro: 1e9 - job.spentMicro,
    reservedMicro: 0,
  });
  const { events } = await alice.ask<JobEvents>('GET', `/v1/jobs/${job.id}/events?limit=1000`);
  const logged = events.flatMap(({ message }) => /^The machine (.+) is training/.exec(message)?.[1] ?? []);
  expect([...new Set(logged)].sort()).toEqual(names);
  expect(server.faults).toEqual([]);
}, 900_000);
