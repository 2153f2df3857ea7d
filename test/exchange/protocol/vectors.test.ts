import { readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { FrameAssembler, type Transfer } from '../../../src/exchange/protocol/frame.ts';
import { helloText, isSignedBy, updateText } from '../../../src/exchange/protocol/identity.ts';
import { manifestProblem } from '../../../src/exchange/protocol/manifest.ts';
import {
  type CoordinatorMessage,
  coordinatorMessageSchema,
  type IslandMessage,
  islandMessageSchema,
  MAX_WELCOME_BYTES,
  parseMessage,
} from '../../../src/exchange/protocol/messages.ts';
import { isGenuine } from '../../../src/exchange/protocol/receipts.ts';
import { readJob } from '../../../src/exchange/protocol/run-file/job.ts';
import { frameOf, type SessionLine } from './record-session.ts';
import { vectors } from './vectors.ts';

const folder = path.resolve(import.meta.dirname, '../../../src/exchange/protocol/vectors');

describe('the vectors', async () => {
  const made = JSON.parse(JSON.stringify(await vectors())) as Readonly<Record<string, unknown>>;

  it.each([
    'hashes',
    'signatures',
    'links',
    'messages',
    'frames',
    'codecs',
    'exchange',
    'data',
    'batches',
    'secure-sum',
    'privacy',
    'butterfly',
  ])('%s match this implementation (npm run vectors)', (name) => {
    expect(JSON.parse(readFileSync(path.join(folder, `${name}.json`), 'utf8'))).toEqual(made[name]);
  });
});

type Word = IslandMessage | CoordinatorMessage;

/** Parses a recorded session into its ordered messages; `cut` marks the end of a connection. */
async function sessionOf(name: string) {
  const lines = readFileSync(path.join(folder, `${name}.jsonl`), 'utf8')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as SessionLine);
  const assemblers = { island: new FrameAssembler({ most: 1e7 }), coordinator: new FrameAssembler({ most: 1e7 }) };
  const words: Word[] = [];
  const order: string[] = [];
  const transfers: Transfer[] = [];
  for (const line of lines) {
    if ('cut' in line) {
      order.push('cut');
      for (const side of ['island', 'coordinator'] as const) {
        const { beginnings } = assemblers[side];
        assemblers[side] = new FrameAssembler({ most: 1e7 });
        assemblers[side].resumeFrom(beginnings);
      }
    } else if ('text' in line) {
      const schema = line.from === 'island' ? islandMessageSchema : coordinatorMessageSchema;
      const message = parseMessage(schema, line.text, MAX_WELCOME_BYTES)!;
      words.push(message);
      order.push(`${line.from} ${message.kind}`);
    } else {
      const transfer = await assemblers[line.from].accept(frameOf(line));
      if (transfer === undefined) continue;
      transfers.push(transfer);
      order.push(`${line.from} ${transfer.content.kind}`);
    }
  }
  const said = <K extends string>(kind: K) =>
    words.filter((word): word is Word & { readonly kind: K } => word.kind === kind);
  return { order, transfers, said };
}

/** Asserts that `expected` is a subsequence of `order`. */
const expectWithin = (order: readonly string[], expected: readonly string[]): void => {
  let at = -1;
  for (const each of expected) {
    at = order.indexOf(each, at + 1);
    expect(at, `${each} in ${order.join(', ')}`).toBeGreaterThanOrEqual(0);
  }
};

const JOINING = [
  'coordinator challenge',
  'island hello',
  'coordinator admitted',
  'island resume',
  'coordinator welcome',
];
const MERGED = ['coordinator pull', 'island contribution', 'coordinator merged', 'coordinator receipt'];

describe('the recorded session', async () => {
  const { order, transfers, said } = await sessionOf('session');

  it('follows docs/reference/protocol.md', () => {
    const joined = ['coordinator preparation', 'coordinator global', 'coordinator start'];
    expectWithin(order, [...JOINING, ...joined, 'island energy', 'island due', ...MERGED, 'island leaving']);
    // The island-specific message precedes the shared frames.
    for (const kind of ['coordinator global', 'coordinator merged'])
      expect(order[order.indexOf(kind) - 1]).toBe('coordinator place');
  });

  it('is signed on both sides', async () => {
    const [{ nonce, run: hosted }] = said('challenge') as [CoordinatorMessage & { kind: 'challenge' }];
    const [{ island, key, signature }] = said('hello') as [IslandMessage & { kind: 'hello' }];
    expect(await isSignedBy(key, helloText(nonce, hosted!, island), signature)).toBe(true);
    const [{ run, hostKey, job, manifest }] = said('welcome') as [CoordinatorMessage & { kind: 'welcome' }];
    const { content, hash } = transfers.find((transfer) => transfer.content.kind === 'contribution')!;
    if (content.kind !== 'contribution') throw new Error('not a contribution');
    expect(await isSignedBy(key, updateText(run, content, hash), content.signature)).toBe(true);
    const [{ receipt, signature: signed }] = said('receipt') as [CoordinatorMessage & { kind: 'receipt' }];
    expect(await isGenuine(receipt, signed, hostKey)).toBe(true);
    expect(receipt).toMatchObject({ hash, handedIn: content.signature, island, key });
    expect(readJob(job).unknown).toEqual([]);
    expect(manifestProblem(manifest, 1)).toBeUndefined();
  });
});

describe('in another recorded session', () => {
  it('interrupted transfers resume, in both directions', async () => {
    const { order, said } = await sessionOf('session-resumed');
    expectWithin(order, [
      ...JOINING,
      'cut',
      ...JOINING,
      'coordinator global',
      'coordinator start',
      'coordinator pull',
      'cut',
      ...JOINING,
      'coordinator start',
      ...MERGED,
    ]);
    const beginning = [expect.objectContaining({ bytes: 2 ** 20 })];
    expect(said('resume').map(({ beginnings }) => beginnings)).toEqual([[], beginning, []]);
    expect(said('welcome').map(({ beginnings }) => beginnings)).toEqual([[], [], beginning]);
  });

  it('an island paused by its owner is merged first, and reconnects', async () => {
    const { order, said } = await sessionOf('session-away');
    expectWithin(order, [...JOINING, 'island standing', ...MERGED, 'cut', ...JOINING, 'coordinator start']);
    expect(said('standing')).toMatchObject([{ state: 'away', due: [{ fragment: 0, version: 0 }] }]);
    // The island already has the merged version, so nothing is resent.
    expect(said('welcome').map(({ fragments }) => fragments)).toEqual([[0], []]);
  });

  it('an invitation of another host is refused permanently', async () => {
    const { order, said } = await sessionOf('session-refused');
    expect(order).toEqual(['coordinator challenge', 'island hello', 'coordinator refused']);
    expect(said('refused')).toEqual([expect.not.objectContaining({ retryAfterS: expect.anything() })]);
  });
});
