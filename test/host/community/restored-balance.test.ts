import { cpSync, rmSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { TenantAccount } from '../../../src/api/schemas/community.ts';
import { findingsIn } from '../../../src/coordinator/run/verification/findings-file.ts';
import { StepVerifier } from '../../../src/coordinator/run/verification/steps/step-verifier.ts';
import { backUpHost, restoreHost } from '../../../src/host/backup/single-host.ts';
import { IS_SOAK } from '../../soak.ts';
import { runFile, startCommunity, startProvider, TEXT } from './server.ts';

/**
 * A backup is taken while a challenge is open. The island then answers it, and deletes its copy of the answer, so the
 * restored server would wait for it in vain. An island's first step is always challenged.
 */

const NEVER = new AbortController().signal;
const CREDITS_MICRO = 1e9;
const PATIENT = { timeout: 300_000, interval: 100 };

async function cancelAfterRestore(how: 'command' | 'copy') {
  const server = await startCommunity();
  const { runs } = server;
  const backup = path.join(server.folder, 'backup');
  const alice = await server.invite('alice', { credits: '1000' });
  await alice.upload('text.txt', TEXT);
  const provider = await startProvider(server.url, server.folder);
  onTestFinished(() => provider.stop().finally(server.close));

  let delayed: string | undefined;
  const { onAnswerPart } = StepVerifier.prototype;
  const delay = vi.spyOn(StepVerifier.prototype, 'onAnswerPart');
  onTestFinished(() => delay.mockRestore());
  delay.mockImplementation(async function (this: StepVerifier, ...args) {
    delayed ??= args[1].id;
    if (args[1].id !== delayed) await onAnswerPart.apply(this, args);
  });
  const { id } = await alice.submit({ file: runFile(1_000_000, { outer: { innerSteps: 50 } }), budget: '400' });
  const accounts = () => Object.values(findingsIn(path.join(runs, id)).islands).flatMap(({ account }) => account ?? []);
  const unanswered = () => accounts().flatMap(({ open }) => open.filter(({ isAnswered }) => !isAnswered));
  await vi.waitUntil(() => delayed !== undefined && accounts().some(({ mergedTokens }) => mergedTokens > 0), PATIENT);

  let open: ReturnType<typeof unanswered> = [];
  await server.restart(async () => {
    open = unanswered();
    delay.mockRestore();
    if (how === 'copy') cpSync(runs, backup, { recursive: true });
    else await backUpHost(runs, backup, () => Promise.reject(new Error('no server runs')), NEVER);
  });
  expect(open.map((each) => each.id)).toContain(delayed);
  const areSettled = (): boolean => !unanswered().some((now) => open.some((each) => each.id === now.id));
  await vi.waitUntil(areSettled, PATIENT);
  const merged = accounts()[0]!.mergedTokens;
  await vi.waitUntil(() => accounts()[0]!.mergedTokens > merged, PATIENT);
  expect(accounts()[0]!.forfeitedTokens).toBe(0);

  await server.restart(async () => {
    if (how === 'command') return restoreHost(backup, runs, true, NEVER);
    rmSync(runs, { recursive: true });
    return cpSync(backup, runs, { recursive: true });
  });
  await vi.waitUntil(areSettled, PATIENT);
  await alice.ask('POST', `/v1/jobs/${id}/cancel`, {});
  const { spentMicro } = await alice.until(id);
  const { availableMicro, reservedMicro } = await alice.ask<TenantAccount>('GET', '/v1/tenant');
  const { leases, payments, funds } = await provider.client.mine();
  expect(funds.availableMicro).toBe(spentMicro);
  expect(spentMicro).toBeGreaterThan(0);
  return {
    shortMicro: CREDITS_MICRO - spentMicro - availableMicro!,
    reservedMicro,
    atStakeTokens: open.reduce((sum, { forfeitTokens }) => sum + forfeitTokens, 0),
    lease: leases[0]!,
    objections: payments.flatMap(({ objection }) => objection?.check ?? []),
  };
}

it('`community restore` withholds no pay for a challenge that was open in the backup', async () => {
  expect(await cancelAfterRestore('command')).toMatchObject({ shortMicro: 0, reservedMicro: 0, objections: [] });
}, 900_000);

it.runIf(IS_SOAK)(
  '[soak] a runs folder that is copied back withholds the pay for that challenge, and shows it as reserved',
  async () => {
    const { shortMicro, reservedMicro, atStakeTokens, lease, objections } = await cancelAfterRestore('copy');
    expect(new Set(objections)).toEqual(new Set(['unanswered-challenge']));
    expect(lease.verification!.forfeitedTokens).toBe(Math.min(atStakeTokens, lease.tokens));
    expect(shortMicro).toBeGreaterThan(0);
    expect([reservedMicro, lease.withheldMicro]).toEqual([shortMicro, shortMicro]);
  },
  900_000,
);
