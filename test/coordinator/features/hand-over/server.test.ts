import { randomBytes } from 'node:crypto';
import { expect, it, onTestFinished } from 'vitest';
import { backupIntervalMs } from '../../../../src/coordinator/features/hand-over/server-uploads.ts';
import { STATE_PART_BYTES } from '../../../../src/exchange/protocol/hand-over.ts';
import { type Hosted, hosted, Puppet } from '../../hosted.ts';

/** The state of this many parameters has two parts. */
const ELEMENTS = 600_000;
const BYTES = 8 * ELEMENTS;
const STATE = randomBytes(BYTES);

const UNVALIDATED = { evaluation: { everyMerges: 1_000, parts: 0 } } as const;
const COPYING = { handOver: true, rate: 1, momentum: 0, upCodec: 'f32', downCodec: 'f32' } as const;

let run: Hosted;
let notices: string[];

async function ready(name: string, capabilities = ['hand-over']): Promise<Puppet> {
  const island = new Puppet(run.server.port, name);
  await island.hello(run.invite(), { capabilities });
  await island.hears('welcome');
  island.say({ kind: 'ready', restored: null });
  return island;
}

async function withFirstUpdate(): Promise<Puppet> {
  const island = await ready('attic');
  await island.hears('start');
  island.say({ kind: 'due', fragment: 0, version: 0, slackMs: 0 });
  await island.hears('pull');
  await island.contribute(new Uint8Array(4 * ELEMENTS));
  return island;
}

/** An island whose first round is merged, and the number of the host's request for its state. */
async function afterFirstMerge() {
  notices = [];
  const rest = { handsOver: true, ...UNVALIDATED } as const;
  run = await hosted(
    { onNotice: (sentence) => notices.push(sentence) },
    { elements: ELEMENTS, leaseMs: 600_000, rest },
  );
  onTestFinished(() => run.close());
  const island = await withFirstUpdate();
  const { transfer } = await island.hears('send-optimizer');
  const part = (index: number, length: number, change = {}) =>
    island.transfer(
      { kind: 'optimizer', transfer, index, bytes: BYTES, ...change },
      STATE.subarray(index * STATE_PART_BYTES).subarray(0, length),
    );
  return { island, part };
}

async function withStoredState() {
  const { island, part } = await afterFirstMerge();
  // A part that nobody asked for is skipped.
  await part(0, 16, { transfer: 99, bytes: 16 });
  await part(0, STATE_PART_BYTES);
  await part(1, BYTES - STATE_PART_BYTES);
  await expect.poll(() => run.store.pinned('optimizer')).toMatchObject({ model: { island: 'attic', bytes: BYTES } });
  return island;
}

it.each([
  [undefined, true],
  [10, false],
])('with a traffic cap of %s merges, a merge is followed by a backup: %s', async (maxRounds, isBackedUp) => {
  const measured = { warmUpMs: 1e9, trainedParameters: ELEMENTS, maxRounds };
  run = await hosted({}, { elements: ELEMENTS, leaseMs: 600_000, rest: { handsOver: true, measured, ...UNVALIDATED } });
  onTestFinished(() => run.close());
  const island = await withFirstUpdate();
  // The request for a backup precedes the merged model.
  await island.until(() => island.frames.some((frame) => frame.includes('"kind":"merged"')));
  expect(island.told.some(({ kind }) => kind === 'send-optimizer')).toBe(isBackedUp);
});

it('the next island gets the stored state in parts', async () => {
  (await withStoredState()).say({ kind: 'leaving', reason: 'done' });
  const next = await ready('barn');
  expect(await next.hears('load-optimizer')).toMatchObject({ bytes: BYTES, ifNewer: false });
  // A frame is 12 bytes that end with the header's length, the header, and a piece (docs/reference/protocol.md).
  const pieces = () =>
    next.frames
      .filter((frame) => frame.includes('"kind":"optimizer"'))
      .map((frame) => frame.subarray(12 + frame.readUInt32LE(8)));
  await next.until(() => pieces().length === 5);
  expect(Buffer.concat(pieces()).equals(STATE)).toBe(true);
});

it.each([
  ['is larger than two moments', 0, 16, { bytes: 2 * BYTES }],
  ['skips a part', 1, BYTES - STATE_PART_BYTES, {}],
  ['has a part of the wrong size', 0, 16, {}],
])('a state that %s is refused', async (_, index, length, change) => {
  const { island, part } = await afterFirstMerge();
  await part(index, length, change);
  expect(await island.hears('refused')).toMatchObject({ code: 'HELIO-4004' });
  expect(await run.store.pinned('optimizer')).toBeUndefined();
});

it('an island without hand-over takes over without the state, and the host is told', async () => {
  (await withStoredState()).say({ kind: 'leaving', reason: 'done' });
  const next = await ready('barn', []);
  await next.hears('start');
  expect(next.told.map(({ kind }) => kind)).not.toContain('load-optimizer');
  expect(notices).toContainEqual(expect.stringMatching(/^barn continues without .* Python island/));
  await run.server.handOver!.relieve('barn');
});

it.each([
  ['a 135 M model in a short run, on a LAN', 10e6, 1_000, 24, 0],
  ['an 8 B model in a short run, at 20 Mbit/s', 336e6, 134_400, 300, 44.8],
  ['an 8 B model in a long run, at 20 Mbit/s', 168e6, 67_200, 5_000, 224],
])('the minutes between two backups of the LoRA state of %s', (_, bytes, uploadMs, steps, minutes) => {
  expect(backupIntervalMs(bytes, uploadMs, steps) / 60_000).toBeCloseTo(minutes);
});

it.each([
  [['hand-over'], 0],
  [[], 4 * ELEMENTS],
])('an island with the capabilities %j downloads %d bytes of a merge that equals its update', async (has, bytes) => {
  run = await hosted(
    {},
    { elements: ELEMENTS, leaseMs: 600_000, rest: { handsOver: true, ...UNVALIDATED }, outer: COPYING },
  );
  onTestFinished(() => run.close());
  const island = await ready('attic', has);
  await island.hears('start');
  island.say({ kind: 'due', fragment: 0, version: 0, slackMs: 0 });
  await island.hears('pull');
  await island.contribute(new Uint8Array(new Float32Array(ELEMENTS).fill(0.1).buffer));
  const merged = () => island.frames.find((frame) => frame.includes('"kind":"merged"'));
  await island.until(() => merged() !== undefined);
  expect(/"totalBytes":(\d+)/.exec(String(merged()))![1]).toBe(String(bytes));
});
