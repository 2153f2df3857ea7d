import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import type { Content } from '../../src/exchange/protocol/frame.ts';
import { type CoordinatorMessage, islandMessageSchema, parseMessage } from '../../src/exchange/protocol/messages.ts';
import { OLDEST_PROTOCOL, PROTOCOL_VERSION } from '../../src/exchange/protocol/versions.ts';
import type { CoordinatorConnection, Incoming } from '../../src/island/core/platform.ts';
import type { IslandExchange, IslandTrainer } from '../../src/island/core/trainer-interface.ts';
import { IslandSession } from '../../src/island/runtime.ts';
import { requireMemory } from '../../src/ml/engine/machine-memory.ts';
import type { MemoryNeed } from '../../src/ml/engine/session.ts';
import { fakeHost, fakeTrainer, idleExchange } from './fakes.ts';

/** A session between a scripted coordinator and a no-op trainer, to test the order of events. */

const host = fakeHost();
const trainer = fakeTrainer();
/** Decoding takes longer than the coordinator's next message. */
const exchange: IslandExchange = {
  ...idleExchange,
  receive: async () => {
    await sleep(50);
    return new Float32Array(1);
  },
};

const told = (message: CoordinatorMessage): Incoming => ({ kind: 'told', message });
const received = (content: Content): Incoming => ({
  kind: 'received',
  hash: '',
  sinceMs: 0,
  payload: new Uint8Array(4),
  content,
});
const place = (version: number): Incoming =>
  told({ kind: 'place', fragment: 0, version, stepsUntilDue: 20, round: version });

/** The messages that an island receives while joining. */
const joining = (outer: string): Incoming[] => [
  { kind: 'connected' },
  told({ kind: 'challenge', protocol: PROTOCOL_VERSION, oldest: OLDEST_PROTOCOL, nonce: 'a'.repeat(32), run: 'r' }),
  told({ kind: 'admitted', protocol: PROTOCOL_VERSION, capabilities: ['prompt-fields'], run: 'r', leaseS: 10 }),
  told({
    kind: 'welcome',
    run: 'r',
    manifest: { tensors: [{ name: 'w', shape: [1], role: 'other', fragment: 0, offset: 0 }] },
    hostKey: '',
    job: resolveJob(parseRunFile(`data: a\nouter: { innerSteps: 20, ${outer} }\nstop: { steps: 100 }`, 'f'), 'f'),
    data: { kind: 'delivered', path: '/v1/data', token: 'a-token-of-this-island' },
    shard: { index: 0, count: 1 },
    restore: null,
    beginnings: [],
    fragments: [0],
  }),
  received({ kind: 'preparation' }),
  place(0),
  received({ kind: 'global', fragment: 0, version: 0, runStep: 0 }),
];

const connectionOf = (change: Partial<CoordinatorConnection>): CoordinatorConnection => ({
  send: () => {},
  transfer: async () => {},
  next: async () => 'timeout',
  wake: () => {},
  sleep: () => {},
  awaken: () => {},
  beginnings: [],
  close: () => {},
  ...change,
});

it.each(['', 'oneStepDelay: true, maxStaleness: 1, overlapSteps: 5'])(
  'a pull waits until the preceding merged fragment is decoded and applied (%s)',
  async (outer) => {
    const merged = (version: number): Incoming[] => [
      place(version),
      received({ kind: 'merged', fragment: 0, version, runStep: 0, form: 'parameters', codec: 'f32' }),
    ];
    const script: Incoming[] = [
      ...joining(outer),
      told({ kind: 'start' }),
      ...merged(1),
      told({ kind: 'pull', fragment: 0, version: 1 }),
      ...merged(2),
      told({ kind: 'pull', fragment: 0, version: 2 }),
      told({ kind: 'stop', reason: 'finished' }),
    ];
    const sent: Content[] = [];
    const connection = connectionOf({
      transfer: async ({ content }) => {
        sent.push(content);
      },
      next: async () => {
        const item = script.shift();
        // Yield to other tasks.
        if (item === undefined) await sleep(1);
        return item ?? 'timeout';
      },
    });
    expect(await new IslandSession(host, connection, trainer, exchange).run()).toBe('finished');
    // Hashing and signing run in the background.
    await expect.poll(() => sent.length).toBe(2);
    const bases = sent.map((content) => (content.kind === 'contribution' ? content.version : -1));
    // With one-step delay, a merge is applied after the upload, so each base is exactly one version behind.
    expect(bases).toEqual(outer === '' ? [1, 2] : [0, 1]);
  },
);

it('an island reports that it is encoding until its update is ready', async () => {
  const script = [...joining(''), told({ kind: 'start' }), told({ kind: 'pull', fragment: 0, version: 0 })];
  const reported = Promise.withResolvers<void>();
  const sent: string[] = [];
  const connection = connectionOf({
    send({ kind }) {
      if (kind !== 'encoding') return;
      if (sent.push(kind) === 2) reported.resolve();
    },
    async transfer({ content }) {
      sent.push(content.kind);
      script.push(told({ kind: 'stop', reason: 'finished' }));
    },
    next: async () => script.shift() ?? sleep(5, 'timeout' as const),
  });
  const contribute: IslandExchange['contribute'] = (...update) =>
    reported.promise.then(() => idleExchange.contribute(...update));
  await new IslandSession(host, connection, trainer, { ...exchange, contribute }).run();
  expect(sent.join()).toMatch(/^(encoding,){2,}contribution$/);
});

it('an island that leaves while it waits for its data ends at once', async () => {
  const script = joining('');
  let isClosed = false;
  const connection = connectionOf({
    next: async () => {
      await sleep(1);
      return script.shift() ?? (isClosed ? null : 'timeout');
    },
    close: () => {
      isClosed = true;
    },
  });
  const waiting = fakeTrainer({ prepare: () => new Promise(() => {}) });
  const session = new IslandSession(host, connection, waiting, exchange);
  setTimeout(() => session.leave('stopped by its owner'), 100);
  expect(await session.run()).toBe('interrupted');
});

it('sends valid messages even with a diverged model and a stopped clock', async () => {
  const script: Incoming[] = [
    ...joining(''),
    told({ kind: 'evaluate', evaluation: 1, parts: [0, 1], of: 2 }),
    told({ kind: 'start' }),
  ];
  const said: string[] = [];
  const connection = connectionOf({
    send: (message) => {
      said.push(JSON.stringify(message));
      if (said.filter((text) => text.includes('"due"')).length === 1 && script.length === 0)
        script.push(told({ kind: 'stop', reason: 'finished' }));
    },
    next: async () => script.shift() ?? 'timeout',
  });
  const losses = [Number.NaN, Number.POSITIVE_INFINITY];
  const diverged = fakeTrainer({
    step: async () => ({ loss: 1, gradNorm: 1, tokens: 10, skipped: false }),
    evaluate: async () => ({ lossSum: losses.shift()!, tokens: 10 }),
  });
  const stopped = fakeHost({ nowMs: () => 5 });
  expect(await new IslandSession(stopped, connection, diverged, exchange).run()).toBe('finished');
  const messages = said.map((text) => parseMessage(islandMessageSchema, text)!);
  const { MAX_VALUE } = Number;
  expect(messages.flatMap((each) => (each.kind === 'evaluated' ? each.lossSum : []))).toEqual([MAX_VALUE, MAX_VALUE]);
  expect(messages.some(({ kind }) => kind === 'progress')).toBe(true);
});

it('sends regional updates only to the relay that requested them', async () => {
  const script: Incoming[] = [...joining(''), told({ kind: 'start' }), told({ kind: 'region', merges: 20 })];
  let sent = 0;
  let isGone = false;
  let sentLater = 0;
  const connection = connectionOf({
    transfer: async () => {
      sent++;
      if (isGone && script.length === 0) sentLater++;
    },
    next: async () => script.shift() ?? 'timeout',
  });
  const slow: IslandExchange = {
    ...exchange,
    meet: async (...args) => {
      // The relay dies during encoding, and the island fails over to the coordinator.
      if (sent > 0 && !isGone) {
        isGone = true;
        script.push({ kind: 'lost' }, { kind: 'connected' }, told({ kind: 'stop', reason: 'finished' }));
      }
      while (isGone && script.length > 0) await sleep(1);
      return idleExchange.meet(...args);
    },
  };
  await new IslandSession(host, connection, trainer, slow).run();
  await sleep(50);
  expect([isGone, sentLater]).toEqual([true, 0]);
});

it('ignores a repeated pull while the upload is in flight, but not afterwards', async () => {
  const pull = told({ kind: 'pull', fragment: 0, version: 0 });
  const script: Incoming[] = [...joining(''), told({ kind: 'start' }), pull, pull, pull];
  const link = Promise.withResolvers<void>();
  let sent = 0;
  const connection = connectionOf({
    transfer: () => {
      sent++;
      return link.promise;
    },
    next: async () => {
      await sleep(1);
      return script.shift() ?? 'timeout';
    },
  });
  const over = new IslandSession(host, connection, trainer, exchange).run();
  await expect.poll(() => [script.length, sent]).toEqual([0, 1]);
  await sleep(50);
  expect(sent).toBe(1);
  link.resolve();
  await sleep(1);
  script.push(pull);
  await expect.poll(() => sent).toBe(2);
  script.push(told({ kind: 'stop', reason: 'finished' }));
  expect(await over).toBe('finished');
});

it('an island without the memory for the model leaves before it reads the weights', async () => {
  const script = joining('');
  const limits = { resident: { bytes: 15, description: 'it has 15 bytes' }, allocated: undefined };
  const small = { ...host, requireMemory: (need: MemoryNeed) => requireMemory(need, limits) };
  const connection = connectionOf({ next: async () => script.shift() ?? null });
  await expect(new IslandSession(small, connection, trainer, exchange).run()).rejects.toThrow(/it has 15 bytes/);
  expect(script.at(-1)).toMatchObject({ content: { kind: 'global' } });
});

/** A session whose trainer logs its calls, and whose test feeds it messages. */
function scripted(outer: string, change: Partial<IslandTrainer>, ownExchange: Partial<IslandExchange> = {}) {
  const script = [...joining(outer), told({ kind: 'start' })];
  const sent: string[] = [];
  const connection = connectionOf({
    send: ({ kind }) => void sent.push(kind),
    transfer: async ({ content }) => void sent.push(content.kind),
    next: async (timeoutMs) => script.shift() ?? sleep(Math.min(1, timeoutMs), 'timeout' as const),
  });
  // Each reading of the clock takes a millisecond, whatever the machine's load.
  let nowMs = 0;
  const platform = fakeHost({ nowMs: () => nowMs++ });
  const running = new IslandSession(platform, connection, fakeTrainer(change), {
    ...idleExchange,
    ...ownExchange,
  }).run();
  const stop = (): Promise<unknown> => {
    script.push(told({ kind: 'stop', reason: 'finished' }));
    return running;
  };
  return { script, sent, stop };
}

const STEP = { loss: 1, gradNorm: 1, tokens: 10, skipped: false };

it('queues steps behind each other, but not past the end of the round or a message', async () => {
  const queues: boolean[] = [];
  let stepsAtSave = 0;
  const { script, sent, stop } = scripted('graceS: 3600', {
    async step(_dataLead, mayQueueNext = false) {
      if (queues.push(mayQueueNext) === 10) script.push(told({ kind: 'checkpoint', checkpoint: '000001' }));
      return { ...STEP, isNextQueued: mayQueueNext };
    },
    save: async () => {
      stepsAtSave = queues.length;
    },
  });
  await expect.poll(() => sent).toContain('due');
  await stop();
  // The first step measures the step time.
  expect(queues.flatMap((isQueued, i) => (isQueued ? [] : [i + 1]))).toEqual([1, 11, 20]);
  expect([queues.length, stepsAtSave]).toEqual([20, 11]);
});

it('trains while a staging trainer reads a snapshot, stages a merge and writes a checkpoint', async () => {
  const [reading, staging, writing] = [0, 1, 2].map(() => Promise.withResolvers<void>());
  const calls: string[] = [];
  const log = async (name: string): Promise<void> => void calls.push(name);
  let [steps, allowed] = [0, 1];
  const { script, sent, stop } = scripted(
    'carryOver: true',
    {
      step: async () => (steps < allowed && ++steps ? STEP : sleep(1, null)),
      canStage: async () => true,
      capture: () => log('capture'),
      readCaptured: () => reading!.promise.then(() => Float32Array.of(7)),
      stage: () => log('stage').then(() => staging!.promise),
      takeStaged: (_fragment, _id, kept) => log(`take ${kept.kind}`),
      save: () => log('save'),
      saved: () => writing!.promise,
    },
    {
      contribute: (...args) => log(`encode ${args[1]}`).then(() => idleExchange.contribute(...args)),
      receive: () => log('decode').then(() => Float32Array.of(8)),
    },
  );
  const trainsAfter = async (call: string): Promise<void> => {
    await expect.poll(() => calls.at(-1)).toBe(call);
    allowed = steps + 2;
    await expect.poll(() => steps).toBe(allowed);
  };
  const merged = received({ kind: 'merged', fragment: 0, version: 1, runStep: 20, form: 'parameters', codec: 'f32' });
  script.push(told({ kind: 'pull', fragment: 0, version: 0 }), place(1), merged);
  await trainsAfter('capture');
  reading!.resolve();
  await trainsAfter('stage');
  staging!.resolve();
  script.push(told({ kind: 'checkpoint', checkpoint: '000001' }));
  await trainsAfter('save');
  expect(sent).not.toContain('saved');
  writing!.resolve();
  await expect.poll(() => sent).toContain('saved');
  await stop();
  // The update is encoded against its own base, before the merge changes the codec's state.
  expect(calls).toEqual(['capture', 'encode 7', 'decode', 'stage', 'take moved', 'save']);
});

it('an island tells the owner of a host before 0.7.0 to upgrade', async () => {
  // A host of 0.6.0 agrees to these, among others.
  const capabilities = ['step-checks', 'slices', 'warm-start'];
  const script = joining('').map((item) =>
    item.kind === 'told' && item.message.kind === 'admitted' ? told({ ...item.message, capabilities }) : item,
  );
  const connection = connectionOf({ next: async () => script.shift() ?? 'timeout' });
  await expect(new IslandSession(fakeHost(), connection, trainer, exchange).run()).rejects.toMatchObject({
    code: 'HELIO-4006',
    remedy: expect.stringContaining('Upgrade Heliotrope on the host'),
  });
});
