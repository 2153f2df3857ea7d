import { expect, it, onTestFinished, vi } from 'vitest';
import type { Attention } from '../../../src/api/schemas/administration.ts';
import type { JobEvents, TenantAccount } from '../../../src/api/schemas/community.ts';
import { StepVerifier } from '../../../src/coordinator/run/verification/steps/step-verifier.ts';
import { Settlement } from '../../../src/market/agents/tenant/settlement.ts';
import { HelioError } from '../../../src/util/errors.ts';
import { provideInProcess } from './in-process-provider.ts';
import { startCommunity, TEXT } from './server.ts';

const PATIENT = { timeout: 120_000, interval: 200 };

it('frees its machine during the last checks, and ends with its budget although its settlement fails', async () => {
  const server = await startCommunity();
  const stopProvider = await provideInProcess(server.url, server.folder);
  onTestFinished(async () => {
    vi.restoreAllMocks();
    await stopProvider().finally(server.close);
  });
  const alice = await server.invite('alice');
  await alice.upload('text.txt', TEXT);

  // The checks last until the test ends them, as those of a large model seem to.
  const [verifying, verified] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const { finish } = StepVerifier.prototype;
  vi.spyOn(StepVerifier.prototype, 'finish').mockImplementation(async function (this: StepVerifier, signal) {
    await finish.call(this, signal);
    verifying.resolve();
    await verified.promise;
  });
  const release = vi.spyOn(Settlement.prototype, 'release');
  const { id } = await alice.submit();
  await verifying.promise;
  const working = async (): Promise<unknown> =>
    (await server.operator.ask<{ machineNames: string[] }[]>('GET', '/v1/operator/queue'))[0]!.machineNames;
  await expect.poll(working, PATIENT).toEqual([]);
  expect((await alice.job(id)).status.reason).toBe('saving');

  // The deployment stays open, with the budget in escrow.
  release.mockRejectedValue(new HelioError('HELIO-1003', 'A record in /srv/runs is unreadable.', ''));
  verified.resolve();
  const job = await alice.until(id);
  expect(job).toMatchObject({ state: 'succeeded', hasModel: true });
  expect(job.status.next!.what).toMatch(/could not check the last bills/);
  const { events } = await alice.ask<JobEvents>('GET', `/v1/jobs/${id}/events`);
  expect(events.filter(({ level }) => level === 'error')).toHaveLength(1);
  expect(JSON.stringify([job, events])).not.toMatch(/srv.runs|have failed/);
  expect(job.spentMicro).toBeGreaterThan(0);
  expect(await alice.ask<TenantAccount>('GET', '/v1/tenant')).toMatchObject({
    availableMicro: 10e6 - job.spentMicro,
    reservedMicro: 0,
  });
  const { items } = await server.operator.ask<Attention>('GET', '/v1/operator/attention');
  expect(items.filter(({ kind }) => kind === 'failed-settlement')).toMatchObject([
    { level: 'problem', detail: expect.stringContaining('A record in /srv/runs is unreadable.') },
  ]);
}, 300_000);
