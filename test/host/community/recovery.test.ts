import { cpSync, rmSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { HostedJob, TenantAccount } from '../../../src/api/schemas/community.ts';
import type { Run } from '../../../src/api/schemas/runs.ts';
import type { OfferTerms } from '../../../src/market/core/model/terms.ts';
import { IS_SOAK } from '../../soak.ts';
import { runFile, startCommunity, startProvider, TEXT } from './server.ts';

/** A job that a real island trains, while its budget runs out or a participant is restored from a backup. */

const CREDITS = 1_000;
const ROUND_STEPS = 100;
const ROUND_TOKENS = 32 * ROUND_STEPS;
const LONG_RUN = runFile(1_000_000, { outer: { innerSteps: ROUND_STEPS } });

async function setUp(offer: Partial<OfferTerms> = {}) {
  const server = await startCommunity();
  const alice = await server.invite('alice', { credits: `${CREDITS}` });
  await alice.upload('text.txt', TEXT);
  const provider = await startProvider(server.url, server.folder, offer);
  onTestFinished(() => provider.stop().finally(server.close));
  return {
    server,
    alice,
    provider,
    /** Waits for three rounds beyond `fromStep`, or the step that the job is at when it runs. */
    async train(id: string, fromStep?: number): Promise<void> {
      const { step } = await alice.until(id, ({ state }) => state === 'running');
      const untilStep = (fromStep ?? step) + 3 * ROUND_STEPS;
      expect(await alice.until(id, (now) => now.step >= untilStep)).toMatchObject({ endedAtS: null });
    },
    async cancel(id: string): Promise<HostedJob> {
      await alice.ask('POST', `/v1/jobs/${id}/cancel`, {});
      return alice.until(id);
    },
    /** The provider is paid what the job has spent, and the tenant has the rest. @returns the unbilled merged tokens */
    async expectSettled(job: HostedJob): Promise<number> {
      expect(job).toMatchObject({ hasModel: true });
      const { leases, payments } = await provider.client.mine();
      const { merges } = await alice.ask<Run>('GET', `/v1/runs/${job.id}`);
      expect(leases.reduce((sum, { billedMicro }) => sum + billedMicro, 0)).toBe(job.spentMicro);
      // A folder that is copied back loses answers to challenges, whose pay is withheld (restored-balance.test.ts).
      const held = payments.filter(({ standing }) => ['objected', 'disputed'].includes(standing.state));
      const heldMicro = held.reduce((sum, { coveredMicro }) => sum + coveredMicro, 0);
      const { availableMicro, reservedMicro } = await alice.ask<TenantAccount>('GET', '/v1/tenant');
      expect(availableMicro).toBe(CREDITS * 1e6 - job.spentMicro - heldMicro);
      expect(reservedMicro).toBe(heldMicro);
      expect(server.faults).toEqual([]);
      return leases.reduce((rest, { tokens }) => rest - tokens, merges * ROUND_TOKENS);
    },
  };
}

function replace(folder: string, backup: string): void {
  rmSync(folder, { recursive: true, force: true });
  cpSync(backup, folder, { recursive: true });
}

it.runIf(IS_SOAK)(
  '[soak] a job stops with its model when its budget is used up, and continues with more',
  async () => {
    // Without an hourly cap, an island above its estimated speed uses up the budget at twice the usual rate.
    const { alice, provider, expectSettled } = await setUp({ flopPerS: 5e6 });
    const send = provider.client.send.bind(provider.client);
    provider.client.send = (command) =>
      send(JSON.parse(JSON.stringify(command, (key, value) => (key === 'maxPerHourMicro' ? undefined : value))));
    const { id } = await alice.submit({ file: LONG_RUN, budget: '20' });
    const first = await alice.until(id);
    expect(first).toMatchObject({ state: 'stopped', status: { reason: 'budget' } });
    expect(first.step).toBeGreaterThan(0);
    // Without an hourly cap, the market bills at most twice the offered speed, so not every token is billed.
    expect(await expectSettled(first)).toBeGreaterThanOrEqual(0);
    await expect(alice.ask('POST', `/v1/jobs/${id}/extend`, { steps: 1 })).rejects.toThrow('budget is used up');

    await alice.ask('POST', `/v1/jobs/${id}/extend`, { budget: '20' });
    const second = await alice.until(id);
    expect(second).toMatchObject({ state: 'stopped', status: { reason: 'budget' }, budgetMicro: 40e6 });
    expect(second.step).toBeGreaterThan(first.step);
    await expectSettled(second);
  },
  900_000,
);

it.runIf(IS_SOAK)(
  '[soak] a job continues when its island, and then its server, is restored from a backup',
  async () => {
    const { server, alice, provider, train, cancel, expectSettled } = await setUp();
    const { id } = await alice.submit({ file: LONG_RUN, budget: '400' });
    const [leases, backup] = [path.join(server.folder, 'leases'), path.join(server.folder, 'backup')];
    await train(id);
    const { child } = provider.islands.at(-1)!;
    child.kill('SIGSTOP');
    replace(backup, leases);
    child.kill('SIGCONT');
    await train(id);
    child.kill('SIGKILL');
    replace(leases, backup);
    await train(id);

    await server.restart(() => replace(backup, server.runs));
    await train(id);
    await train(id);
    // The provider has receipts for the undone merges. They match the model once it has passed them again.
    const { child: second } = provider.islands.at(-1)!;
    second.kill('SIGSTOP');
    const { step: undoneStep } = await alice.until(id, ({ state }) => state === 'running');
    await server.restart(() => replace(server.runs, backup));
    second.kill('SIGCONT');
    await train(id, undoneStep);
    expect(await expectSettled(await cancel(id))).toBe(0);
  },
  900_000,
);
