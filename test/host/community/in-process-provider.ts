/** A provider whose islands run in the test's process, where they share its loaded modules and its pooled threads. */
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, onTestFinished, vi } from 'vitest';
import { JOIN_DEFAULTS } from '../../../src/api/join/options.ts';
import { joinRun } from '../../../src/api/join.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { RemoteTrainer } from '../../../src/island/trainer/remote-trainer.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { Provider } from '../../../src/market/agents/provider/provider.ts';
import type { OfferTerms } from '../../../src/market/core/model/terms.ts';
import { OFFER } from '../../market/world.ts';

const STEP_DELAY_MS = 100;

/** Like `startProvider` in server.ts, for tests that send no signal to an island. @returns a function that stops it */
export async function provideInProcess(
  url: string,
  folder: string,
  offer: Partial<OfferTerms> = {},
  engine: 'embedded' | 'pytorch' = 'embedded',
) {
  const client = await MarketClient.open(url, await newIdentity());
  const environment = { ...process.env, HELIOTROPE_HOME: path.join(folder, 'home') };
  const stop = new AbortController();
  const ended = new Provider({
    client,
    name: 'home',
    offer: () => ({ ...OFFER, islands: 1, perHourMicro: 100e6, ...offer }),
    rules: { noticeS: 0, validS: 120 },
    folder: path.join(folder, 'leases'),
    startIsland({ name, folder: state, invitation }) {
      const leave = new AbortController();
      const options = { ...JOIN_DEFAULTS, name, state, threads: 1, engine, device: 'cpu' } as const;
      let failure = '';
      const exitStatus = joinRun(invitation, options, { environment, signal: leave.signal, notify: () => {} }).then(
        (joined) => (joined?.ending === 'failed' ? 1 : joined === undefined || joined.isStopped ? 130 : 0),
        (error: unknown) => {
          failure = String(error);
          return 1;
        },
      );
      return { trains: Promise.resolve(), ended: exitStatus, lastOutput: () => failure, stop: () => leave.abort() };
    },
    say: () => {},
    signal: stop.signal,
  }).run();
  await vi.waitFor(async () => expect((await client.mine()).offer).not.toBeNull(), { timeout: 60_000, interval: 100 });
  return async (): Promise<void> => {
    stop.abort();
    await ended;
  };
}

/** Like test/slow-steps.ts, for this process's islands until the end of the test. It needs no new threads. */
export function slowDownStepsInProcess(): void {
  const { step } = RemoteTrainer.prototype;
  RemoteTrainer.prototype.step = async function (...given) {
    const result = await step.apply(this, given);
    await sleep(STEP_DELAY_MS);
    return result;
  };
  onTestFinished(() => {
    RemoteTrainer.prototype.step = step;
  });
}
