import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterEach, describe, expect, it, vi } from 'vitest';
import { addSteps } from '../../src/coordinator/run/lifecycle/add-steps.ts';
import { HostRecomputer } from '../../src/coordinator/run/verification/steps/host-recomputer.ts';
import { MAX_COMMITMENTS_PER_MESSAGE } from '../../src/exchange/protocol/step-checks.ts';
import { RemoteTrainer } from '../../src/island/trainer/remote-trainer.ts';
import { ReconnectingConnection } from '../../src/island/transport/reconnecting-connection.ts';
import { IS_SOAK } from '../soak.ts';
import { NOVEL, tinyRun } from './command.ts';
import { expectVerified, verifiedRun, WAIT } from './verified-run.ts';

afterEach(() => void vi.restoreAllMocks());

const SHORT = { islands: 1, stop: { steps: 16 }, outer: { innerSteps: 4 } };
type Commitments = Parameters<ReconnectingConnection['send']>[0] & { readonly kind: 'commitments' };

function changeCommitments(change: (message: Commitments) => Commitments) {
  const { send } = ReconnectingConnection.prototype;
  return vi.spyOn(ReconnectingConnection.prototype, 'send').mockImplementation(function (
    this: ReconnectingConnection,
    message,
  ) {
    send.call(this, message.kind === 'commitments' && message.entries.length > 0 ? change(message) : message);
  });
}

const withEntries = (fields: object) => (message: Commitments) => ({
  ...message,
  entries: message.entries.map((entry) => ({ ...entry, ...fields })),
});

type Verified = Awaited<ReturnType<typeof verifiedRun>>;
const said = ({ notices }: Verified, text: RegExp): Promise<void> =>
  vi.waitFor(() => expect(notices).toContainEqual(expect.stringMatching(text)), WAIT);

/** Suspends the host while answers wait for their check. The island stays, and trains on after the restart. */
async function restartAfter(verified: Verified, change: () => void): Promise<void> {
  const held = vi.spyOn(HostRecomputer.prototype, 'gradient').mockImplementation(() => new Promise(() => {}));
  const { step } = RemoteTrainer.prototype;
  let steps = 0;
  const waiting = vi.spyOn(RemoteTrainer.prototype, 'step').mockImplementation(function (this: RemoteTrainer, lead) {
    return steps++ < 6 ? step.call(this, lead) : new Promise((resolve) => setTimeout(resolve, 50, null));
  });
  verified.join('attic');
  await vi.waitFor(() => expect(held.mock.calls.length * verified.merges().length).toBeGreaterThan(0), WAIT);
  await verified.run.handOver();
  change();
  held.mockRestore();
  await verified.resume();
  waiting.mockRestore();
  await verified.until('over');
  expect(verified.run.stage).toMatchObject({ summary: { status: 'finished' } });
  expect(verified.leftOut()).toEqual([]);
}

describe.runIf(IS_SOAK)('[soak] a host that verifies steps', () => {
  it('survives malformed commitments and answers, and then pays an honest island', async () => {
    const verified = await verifiedRun({ ...SHORT, stop: { steps: 40 } });
    const until = async (name: string, hasHappened: () => Promise<unknown>): Promise<void> => {
      const leave = verified.join(name);
      await hasHappened();
      await leave();
      vi.restoreAllMocks();
    };
    changeCommitments((message) => ({
      ...message,
      entries: Array(MAX_COMMITMENTS_PER_MESSAGE + 1).fill(message.entries[0]),
    }));
    await until('many', () => said(verified, /many ended: .*entries/));
    changeCommitments(withEntries({ sample: 'AAAA', tokens: Number.MAX_SAFE_INTEGER }));
    await until('short', () =>
      vi.waitFor(() => expect(verified.leftOut()).toContainEqual(expect.stringContaining('its round')), WAIT),
    );
    const { transfer } = ReconnectingConnection.prototype;
    vi.spyOn(ReconnectingConnection.prototype, 'transfer').mockImplementation(function (
      this: ReconnectingConnection,
      sent,
      ...rest
    ) {
      const content = sent.content.kind === 'answer' ? { ...sent.content, bytes: 2 ** 40 } : sent.content;
      return transfer.call(this, { ...sent, content }, ...rest);
    });
    await until('large', () => vi.waitFor(() => expect(verified.mergedTokens('large')).toBeGreaterThan(0), WAIT));
    verified.join('attic');
    await verified.until('over');
    expect(verified.finding('large')).toMatchObject({ payableTokens: 0 });
    expect(verified.finding('attic')).toMatchObject({ refuted: null, payableTokens: verified.mergedTokens('attic') });
  });

  it('pays for work whose answers were deleted, and says that it is unchecked', async () => {
    const verified = await verifiedRun(SHORT);
    await restartAfter(verified, () => rmSync(path.join(verified.folder, 'checks'), { recursive: true }));
    await said(verified, /paid unchecked/);
    expect(verified.finding('attic')).toMatchObject({ refuted: null, payableTokens: verified.mergedTokens('attic') });
  });

  it('bans nobody after an edit that keeps the size of the data', async () => {
    const text = readFileSync(NOVEL, 'utf8').slice(0, 20_000);
    let file = '';
    const verified = await verifiedRun((folder) => {
      file = path.join(folder, 'novel.txt');
      writeFileSync(file, text);
      return tinyRun(folder, 'tiny', { ...SHORT, data: file });
    });
    await restartAfter(verified, () => {
      writeFileSync(file, text.replaceAll('e', 'a'));
      // With this hash, the run would not resume.
      const stored = path.join(verified.folder, 'preparation.json');
      writeFileSync(stored, JSON.stringify({ ...JSON.parse(readFileSync(stored, 'utf8')), trainingSha256: undefined }));
    });
    await said(verified, /its data has changed/);
    expect(verified.finding('attic')).toMatchObject({ refuted: null, method: 'none' });
  });

  it('verifies on after its run file got more steps', async () => {
    const verified = await verifiedRun(SHORT);
    await restartAfter(verified, () => addSteps(verified.folder, 8));
    expectVerified(verified, 'attic');
  });
});
