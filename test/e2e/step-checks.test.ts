import { readdirSync } from 'node:fs';
import path from 'node:path';
import { afterEach, expect, it, vi } from 'vitest';
import { AnswerUploads } from '../../src/island/features/verification/answer-uploads.ts';
import { RemoteExchange } from '../../src/island/trainer/remote-exchange.ts';
import { RemoteTrainer } from '../../src/island/trainer/remote-trainer.ts';
import { ReconnectingConnection } from '../../src/island/transport/reconnecting-connection.ts';
import { expectVerified, verifiedRun, WAIT } from './verified-run.ts';

afterEach(() => void vi.restoreAllMocks());

const SMALL = { context: 16, evaluation: { tokens: 256 }, sample: { tokens: 1 } };
const rounds = (outer: object) => ({ ...SMALL, islands: 1, stop: { steps: 40 }, outer: { innerSteps: 8, ...outer } });

it('verifies and pays two islands of a default run, with dropout', async () => {
  const verified = await verifiedRun({ ...SMALL, islands: 2, outer: {}, inner: { dropout: 0.1 }, stop: { steps: 60 } });
  verified.join('attic');
  verified.join('cellar');
  await verified.until('over');
  for (const name of ['attic', 'cellar']) expectVerified(verified, name);
});

it('follows an island through explicit overlap, error feedback and a restart of the host', async () => {
  const { step } = RemoteTrainer.prototype;
  const restart = Promise.withResolvers<void>();
  let steps = 0;
  vi.spyOn(RemoteTrainer.prototype, 'step').mockImplementation(async function (this: RemoteTrainer, ...given) {
    // Half of the run is left for after the restart, however fast the island is.
    if (steps++ >= 32) await restart.promise;
    return step.apply(this, given);
  });
  const verified = await verifiedRun({ ...rounds({ overlapSteps: 3, upCodec: 'top-1/8+int4' }), stop: { steps: 64 } });
  verified.join('attic');
  await vi.waitFor(() => expect(verified.merges().length).toBeGreaterThan(1), WAIT);
  restart.resolve();
  await verified.run.handOver();
  await verified.resume();
  await verified.until('over');
  expectVerified(verified, 'attic');
});

it('bans an island that trains on other data, pays it nothing, and repeats its steps', async () => {
  const { step } = RemoteTrainer.prototype;
  let steps = 0;
  const cheat = vi.spyOn(RemoteTrainer.prototype, 'step').mockImplementation(function (this: RemoteTrainer, lead = 0) {
    // Its first round is honest, so that there is work to undo.
    return step.call(this, steps++ < 8 ? lead : lead + 1);
  });
  const verified = await verifiedRun({ ...rounds({}), stop: { steps: 120 } });
  verified.join('cheat');
  await vi.waitFor(() => expect(verified.records).toContainEqual(expect.objectContaining({ banned: true })), WAIT);
  cheat.mockRestore();
  verified.join('attic');
  await verified.until('over');
  expect(verified.finding('cheat')).toMatchObject({
    refuted: expect.stringMatching(/gradient differs/),
    payableTokens: 0,
  });
  expect(readdirSync(path.join(verified.folder, 'evidence'))).toHaveLength(2);
  expect(verified.run.stage).toMatchObject({ summary: { status: 'finished', rollbacks: [{ toStep: 0 }] } });
  expect(verified.finding('attic')).toMatchObject({ refuted: null, payableTokens: verified.mergedTokens('attic') });
});

it('leaves out an update with an added direction, after honest training', async () => {
  const { contributeCommitted } = RemoteExchange.prototype;
  vi.spyOn(RemoteExchange.prototype, 'contributeCommitted').mockImplementationOnce(function (
    this: RemoteExchange,
    fragment,
    own,
    round,
  ) {
    const poisoned = (own as Float32Array).map((value, i) => value + 0.1 * Math.sin(i));
    return contributeCommitted.call(this, fragment, poisoned, round);
  });
  const verified = await verifiedRun(rounds({ upCodec: 'int4' }));
  verified.join('attic');
  await verified.until('over');
  expect(verified.leftOut()).toEqual([expect.stringContaining('its weights are not the result of its 8 steps')]);
});

it('holds the payment of an island that leaves during a challenge, and pays it in full after its return', async () => {
  const offline = vi.spyOn(AnswerUploads.prototype, 'continue').mockImplementation(() => {});
  const stored = vi.spyOn(AnswerUploads.prototype, 'update');
  const { step } = RemoteTrainer.prototype;
  let steps = 0;
  const sunset = vi.spyOn(RemoteTrainer.prototype, 'step').mockImplementation(async function (this: RemoteTrainer) {
    if (steps++ < 8) return step.call(this);
    return new Promise((resolve) => setTimeout(resolve, 10, null));
  });
  const verified = await verifiedRun(rounds({}));
  const stop = verified.join('attic');
  await vi.waitFor(() => {
    expect(verified.merges()).toHaveLength(1);
    expect(stored.mock.lastCall![0]).toHaveLength(verified.finding('attic')!.pending!);
    expect(stored.mock.settledResults.at(-1)).toMatchObject({ type: 'fulfilled' });
  }, WAIT);
  await stop();
  expect(verified.finding('attic')).toMatchObject({ refuted: null, payableTokens: 0, stood: 0 });
  offline.mockRestore();
  sunset.mockRestore();
  verified.join('attic');
  await verified.until('over');
  expectVerified(verified, 'attic');
});

it('refuses a rented island without step-checks', async () => {
  const { send } = ReconnectingConnection.prototype;
  vi.spyOn(ReconnectingConnection.prototype, 'send').mockImplementation(function (
    this: ReconnectingConnection,
    message,
  ) {
    if (message.kind !== 'hello') return send.call(this, message);
    send.call(this, { ...message, capabilities: message.capabilities.filter((name) => name !== 'step-checks') });
  });
  const verified = await verifiedRun({ ...rounds({}), stop: { steps: 16 } });
  verified.join('attic');
  await vi.waitFor(() => expect(verified.notices.join()).toMatch(/attic ended: .*cannot commit/), WAIT);
  expect(verified.merges()).toEqual([]);
});
