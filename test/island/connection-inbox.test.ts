import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { CoordinatorConnection, Incoming } from '../../src/island/core/platform.ts';
import { ConnectionInbox, TaskAbandoned } from '../../src/island/core/session/inbox.ts';
import type { Assignment } from '../../src/island/core/trainer-interface.ts';
import { openWebSocket } from '../../src/island/node/transport/web-socket-wire.ts';
import { IslandSession } from '../../src/island/runtime.ts';
import { RemoteTrainer } from '../../src/island/trainer/remote-trainer.ts';
import { ReconnectingConnection } from '../../src/island/transport/reconnecting-connection.ts';
import { hosted } from '../coordinator/hosted.ts';
import { CuttableProxy } from '../shared/cuttable-proxy.ts';
import { fakeHost, fakeTrainer, idleExchange } from './fakes.ts';

/** A connection with an inbox that the test fills. */
function scripted(inbox: Incoming[]): CoordinatorConnection {
  let wake = (): void => {};
  return {
    send: () => {},
    transfer: async () => {},
    next: async (timeoutMs) => {
      if (inbox.length === 0)
        await Promise.race([
          sleep(timeoutMs),
          new Promise<void>((resolve) => {
            wake = resolve;
          }),
        ]);
      return inbox.shift() ?? 'timeout';
    },
    wake: () => wake(),
    sleep: () => {},
    awaken: () => {},
    beginnings: [],
    close: () => {},
  };
}
const alive: Incoming = { kind: 'told', message: { kind: 'alive' } };
const start: Incoming = { kind: 'told', message: { kind: 'start' } };

it('handles the handshake during a long task, and queues other messages in order', async () => {
  const inbox = new ConnectionInbox(scripted([alive, { kind: 'lost' }, start, alive]));
  const heeded: string[] = [];
  const result = await inbox.during(
    sleep(1_500).then(() => 'done'),
    async (item) => void heeded.push(item.kind === 'told' ? item.message.kind : item.kind),
  );
  expect([result, heeded]).toEqual(['done', ['alive', 'lost']]);
  expect([await inbox.next(0), await inbox.next(0), await inbox.next(0)]).toEqual([start, alive, 'timeout']);
});

it('returns as soon as a short task finishes', async () => {
  const inbox = new ConnectionInbox(scripted([alive]));
  // No timer fires, so waiting for one would never end.
  vi.useFakeTimers({ toFake: ['setTimeout'] });
  onTestFinished(() => void vi.useRealTimers());
  const task = new Promise((resolve) => setImmediate(resolve, 1));
  expect(await inbox.during(task, async () => {})).toBe(1);
  expect(await inbox.next(0)).toEqual(alive);
  await expect(inbox.during(Promise.reject(new Error('no memory')), async () => {})).rejects.toThrow('no memory');
});

it.each([
  ['with nothing else queued', []],
  ['with a dependent item queued', [start]],
])('leaving abandons a task that is blocked on data: %s', async (_, items) => {
  const inbox = new ConnectionInbox(scripted([...items]));
  const work = inbox.during(new Promise<never>(() => {}), async () => {});
  setTimeout(() => inbox.leave(), 600);
  await expect(work).rejects.toThrow(TaskAbandoned);
});

it('terminates a trainer that is still waiting for data, without calling release', async () => {
  const called: string[] = [];
  let isOver = false;
  const trainer = new RemoteTrainer({
    call: (method) => {
      called.push(method);
      return new Promise<never>(() => {});
    },
    end: async () => {
      isOver = true;
    },
  });
  void trainer.prepare({} as Assignment, []);
  await trainer.release();
  expect([called, isOver]).toEqual([['prepare'], true]);
});

it('an island reconnects during a step that outlasts the handshake timeout', async () => {
  const run = await hosted({}, { leaseMs: 60_000 });
  const way = await CuttableProxy.open(run.server.port);
  const route = { url: `ws://127.0.0.1:${way.port}/v1/run`, fingerprint: undefined, localAddress: undefined };
  const connection = new ReconnectingConnection({
    openWire: openWebSocket,
    routes: [route],
    patienceS: 60,
    log: () => {},
  });
  const host = fakeHost({ name: 'slow', invitation: await run.invite() });
  let steps = 0;
  const stepEnds = Promise.withResolvers<void>();
  const step = async () => {
    steps++;
    await stepEnds.promise;
    return { loss: 1, gradNorm: 1, tokens: 10, skipped: false };
  };
  const session = new IslandSession(host, connection, fakeTrainer({ step }), idleExchange).run().catch(() => {});
  const joined = (): number =>
    run.records.filter((r) => r.kind === 'island' && r.island === 'slow' && r.status === 'joining').length;
  try {
    await expect.poll(() => steps, { timeout: 20_000 }).toBe(1);
    expect(joined()).toBe(1);
    way.cut();
    await sleep(200);
    way.mend();
    await expect.poll(joined, { timeout: 15_000 }).toBe(2);
    expect(steps).toBe(1);
  } finally {
    connection.close();
    stepEnds.resolve();
    way.close();
    await run.close();
  }
  await session;
});
