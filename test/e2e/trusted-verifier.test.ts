import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { JOIN_DEFAULTS, type JoinOptions } from '../../src/api/join/options.ts';
import { joinRun } from '../../src/api/join.ts';
import { invite } from '../../src/cli/commands/invite.ts';
import { GradientThread } from '../../src/coordinator/run/verification/steps/gradient-thread.ts';
import { readLink } from '../../src/exchange/protocol/invitation.ts';
import { Grants } from '../../src/host/auth/grants.ts';
import { writeTinyBase } from '../ml/models/tiny-base.ts';
import { scratch, tinyRun } from './command.ts';
import { expectVerified, verifiedRun, WAIT } from './verified-run.ts';

it('a trusted verifier recomputes the checks of a fine-tune, and the host takes over the one that fails', async () => {
  const verified = await verifiedRun((folder) => {
    writeTinyBase('llama', path.join(folder, 'llama'));
    const job = { model: { base: './llama', lora: { rank: 2 } }, tokenizer: undefined, islands: 1, context: 4 };
    return tinyRun(folder, 'tiny', { ...job, stop: { steps: 40 }, evaluation: { tokens: 64 } });
  });
  const { runs, notices } = verified;
  const environment = { ...process.env, HELIOTROPE_HOME: scratch() };
  const leave = new AbortController();
  onTestFinished(() => {
    leave.abort();
    vi.restoreAllMocks();
  });
  const log: string[] = [];
  const join = (link: string, more: Partial<JoinOptions> = {}) =>
    joinRun(
      link,
      { ...JOIN_DEFAULTS, device: 'cpu', threads: 1, ...more },
      { environment, signal: leave.signal, notify: (sentence) => log.push(sentence) },
    );
  const printed = vi.spyOn(process.stdout, 'write').mockReturnValueOnce(true);
  await invite(path.basename(verified.folder), { role: 'verifier', uses: 1 }, { json: true, runs, environment });
  const { link } = JSON.parse(String(printed.mock.lastCall![0]));

  // Neither an island's invitation nor an API token makes a verifier, and a provider never becomes one.
  const terms = { kind: 'token', name: 'api', role: 'operator', run: null, island: null, forS: 600 } as const;
  const { secret } = new Grants(runs).make(terms);
  for (const token of [readLink(verified.invitation).invitation, secret])
    await expect(join(link.replace(/verifier=.*/, `verifier=${token}`))).rejects.toMatchObject({ code: 'HELIO-4003' });
  await expect(join(link, { site: 'site.yaml' })).rejects.toThrow(/cannot be combined with --site/);

  const gradients = vi.spyOn(GradientThread.prototype, 'gradient').mockRejectedValueOnce(new Error('out of memory'));
  const verifier = join(link).catch((error: unknown) => error);
  await vi.waitFor(() => expect(log.join('\n')).toMatch(/connected as a trusted verifier/), WAIT);
  verified.join('attic');
  await verified.until('over');
  expectVerified(verified, 'attic');

  const { passed } = verified.finding('attic')!.account!;
  const [remote, ...others] = gradients.mock.contexts;
  expect(others.filter((thread) => thread !== remote)).toHaveLength(1);
  expect(notices.filter((notice) => notice.includes('itself'))).toEqual([expect.stringMatching(/out of memory/)]);
  expect(log.filter((sentence) => sentence.startsWith('recomputed a check'))).toHaveLength(passed - 1);
  expect(log.filter((sentence) => sentence.includes('base model from the host'))).toHaveLength(1);
  expect(new Set(verified.records.flatMap((record) => ('island' in record ? [record.island] : [])))).toEqual(
    new Set(['attic']),
  );

  leave.abort();
  expect(await verifier).toMatchObject({ isStopped: true });
});
