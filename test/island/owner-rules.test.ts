import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { initialState } from '../../src/coordinator/core/lifecycle/phases.ts';
import { islandOf } from '../../src/coordinator/core/membership/roster.ts';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { type ExplainedStatus, explainedStatus } from '../../src/exchange/protocol/status.ts';
import type { OwnerRules } from '../../src/island/core/platform.ts';
import { OwnerRulesEnforcer } from '../../src/island/features/energy/owner-rules.ts';
import { openWebSocket } from '../../src/island/node/transport/web-socket-wire.ts';
import { IslandSession } from '../../src/island/runtime.ts';
import { ReconnectingConnection } from '../../src/island/transport/reconnecting-connection.ts';
import { hosted } from '../coordinator/hosted.ts';
import { settingsFor } from '../coordinator/world.ts';
import { fakeHost, fakeTrainer, realExchange } from './fakes.ts';

/** Real sessions, sockets and coordinator. One island follows this owner's rules. */

class Owner implements OwnerRules {
  rest: ExplainedStatus | null = null;
  dutyShare = 1;
  #changed = (): void => {};

  watch(changed: () => void): void {
    this.#changed = changed;
  }

  stops(): void {
    this.rest = {
      ...explainedStatus('away', 'policy', 'the sun'),
      next: { what: 'the sun', atS: Date.now() / 1000 + 3600 },
    };
    this.#changed();
  }

  allows(dutyShare = 1): void {
    this.rest = null;
    this.dutyShare = dutyShare;
    this.#changed();
  }
}

async function running(steps = 100_000) {
  const settings = settingsFor(
    { innerSteps: 15, graceS: 0.2, quorum: 1 },
    { steps, expectedIslands: 2, leaseMs: 2_000, tokensPerStep: 1_024 },
  );
  const coordinator = await hosted({ settings, state: initialState(settings) });
  const routes = [
    { url: `ws://127.0.0.1:${coordinator.server.port}/v1/run`, fingerprint: undefined, localAddress: undefined },
  ];
  const invitation = await coordinator.invite();
  const owner = new Owner();
  const steps_ = [0, 0];
  const spans: { beganMs: number; endedMs: number }[] = [];
  const connections = await Promise.all(
    [undefined, owner].map(async (rules, i) => {
      const connection = new ReconnectingConnection({ openWire: openWebSocket, routes, patienceS: 10, log: () => {} });
      const identity = await newIdentity();
      const host = fakeHost({ name: `island-${i + 1}`, identity, invitation, software: 'heliotrope 0.0.0', rules });
      const trainer = fakeTrainer({
        step: async () => {
          const beganMs = performance.now();
          await sleep(10);
          if (rules !== undefined) spans.push({ beganMs, endedMs: performance.now() });
          steps_[i]!++;
          return { loss: 1, gradNorm: 1, tokens: 10, skipped: false };
        },
        snapshot: async () => Float32Array.from({ length: 6 }, (_, k) => Math.sin(steps_[i]! + i + k)),
        evaluate: async () => ({ lossSum: 30, tokens: 10 }),
      });
      void new IslandSession(host, connection, trainer, realExchange()).run().catch(() => {});
      return connection;
    }),
  );
  const island = () => islandOf(coordinator.server.state.islands, 'island-2');
  await expect.poll(() => steps_[1]!, { timeout: 10_000 }).toBeGreaterThan(5);
  return {
    owner,
    coordinator,
    steps: () => steps_[1]!,
    spans,
    island,
    mergedOf: (name: string) =>
      coordinator.records
        .flatMap((r) => (r.kind === 'merge' ? r.contributions : []))
        .filter((c) => c.island === name)
        .reduce((sum, c) => sum + c.steps, 0),
    async end() {
      for (const connection of connections) connection.close();
      await coordinator.close();
    },
  };
}

it('a paused island stops stepping, uploads its work and disconnects', async () => {
  const run = await running();
  try {
    run.owner.stops();
    await expect.poll(() => run.island()?.status, { timeout: 5_000 }).toBe('away');
    const stoppedAt = run.steps();
    const mergedBefore = run.mergedOf('island-2');
    await expect.poll(() => run.island()?.rest?.connected, { timeout: 10_000 }).toBe(false);
    expect(run.steps()).toBe(stoppedAt);
    expect(run.mergedOf('island-2')).toBeGreaterThan(mergedBefore);
    // Its lease has long expired but it is still a member, and the other island trains on.
    const others = run.mergedOf('island-1');
    await sleep(3_000);
    expect(run.island()).toMatchObject({ status: 'away', told: { reason: 'policy' } });
    await expect.poll(() => run.mergedOf('island-1')).toBeGreaterThan(others);
    run.owner.allows();
    await expect.poll(() => run.island()?.status, { timeout: 10_000 }).toBe('training');
    await expect.poll(() => run.mergedOf('island-2') - mergedBefore, { timeout: 10_000 }).toBeGreaterThan(20);
  } finally {
    await run.end();
  }
});

it('respects the owner’s duty cycle', async () => {
  const run = await running();
  try {
    run.owner.allows(0.25);
    const before = run.steps();
    await expect.poll(run.steps, { timeout: 30_000 }).toBeGreaterThan(before + 20);
    // A busy machine can only lengthen a rest. A timer may fire up to a millisecond early.
    const steps = run.spans.slice(before + 1, before + 20);
    const busyMs = steps.slice(0, -1).reduce((sum, { beganMs, endedMs }) => sum + endedMs - beganMs, 0);
    expect(steps.at(-1)!.beganMs - steps[0]!.beganMs).toBeGreaterThan(4 * busyMs - 2 * steps.length);
  } finally {
    await run.end();
  }
});

it('delays the next step by the duty cycle, except after a step during which it was paused', () => {
  const owner = new Owner();
  const connection = new ReconnectingConnection({ openWire: openWebSocket, routes: [], patienceS: 10, log: () => {} });
  const keeper = new OwnerRulesEnforcer(owner, connection, () => 5_000);
  owner.allows(0.25);
  keeper.stepped(10, 1_000);
  expect(keeper.pauseMs).toBe(3_000);
  owner.allows(1);
  keeper.stepped(10, 1_000);
  owner.stops();
  // The duty cycle that a governor reports while paused.
  owner.dutyShare = 0.05;
  keeper.stepped(10, 1_000);
  owner.allows();
  expect(keeper.pauseMs).toBe(0);
  connection.close();
});
