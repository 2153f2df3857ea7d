import { Hono } from 'hono';
import { expect, it, onTestFinished } from 'vitest';
import { z } from 'zod';
import { exampleSchema } from '../../../src/api/schemas/inference.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { limitJson } from '../../../src/host/api/guard.ts';
import { chatSchema } from '../../../src/host/openai/chat-request.ts';
import { parseJson } from '../../../src/host/openai/wire.ts';
import { readMessage, signMessage } from '../../../src/market/core/message.ts';
import { excessOf } from '../../../src/util/bounded-json.ts';

const keys = (count: number, value: unknown) =>
  Object.fromEntries(Array.from({ length: count }, (_, i) => [`k${i}`, value]));

/** Describing a fault is what takes time. */
function countFaults(): () => number {
  let faults = 0;
  const { customError } = z.config();
  z.config({ customError: () => void faults++ });
  onTestFinished(() => void z.config({ customError }));
  return () => faults;
}

it.each([
  [['{"a":[1,2],"b":{"c":3}}'], undefined],
  [[JSON.stringify(['[[[,,,,,:::"\\', '{{{'])], undefined],
  [['[1,2,3]', '[4,5,6]'], { what: 'more than 5 values' }],
  [['{"a":"x","b" :{"c":[1]}}'], { what: 'more than 2 levels of nesting', field: 'b' }],
  [['{"a":{"b":1},"c":2,"d":3}'], { what: 'more than 2 keys in one object', field: 'd' }],
])('measures %j', (texts, excess) => expect(excessOf(texts, { values: 5, depth: 2, keys: 2 })).toEqual(excess));

it.each([
  ['content', {}],
  ['tool_calls', {}],
  ['tool_calls', { function: { name: 'f', arguments: '{' } }],
])('stops at the first of thousands of faults in the %s of a chat', (field, invalid) => {
  const messages = Array(50).fill({ role: 'assistant', [field]: Array(100).fill(invalid) });
  const faults = countFaults();
  expect(() => parseJson(chatSchema, Buffer.from(JSON.stringify({ model: 'm', messages })))).toThrow(
    `messages[0].${field}`,
  );
  expect(faults()).toBeLessThan(5);
});

it('describes one of the thousands of invalid cells in a row, and accepts a valid row of that width', () => {
  const faults = countFaults();
  expect(JSON.stringify(exampleSchema.safeParse({ row: keys(5_000, 1) }).error!.issues)).toContain('k0');
  expect(faults()).toBeLessThan(9);
  expect(exampleSchema.parse({ row: keys(5_000, '1') })).toEqual({ row: keys(5_000, '1') });
});

it("admits a row that fills the body's 256 KiB, and as many keys on no other route", async () => {
  const body = JSON.stringify({
    row: Object.fromEntries(Array.from({ length: 26_000 }, (_, i) => [i.toString(36), '1'])),
  });
  const headers = { 'content-type': 'application/json', 'content-length': String(body.length) };
  const app = new Hono().use(limitJson).post('*', (c) => c.text(''));
  const statusAt = async (at: string) => (await app.request(at, { method: 'POST', headers, body })).status;
  expect(body.length).toBeLessThan(256 * 1024);
  expect([await statusAt('/v1/runs/wide/predict'), await statusAt('/v1/jobs')]).toEqual([200, 400]);
});

it('accepts a chat whose terse tools and calls nearly fill 1 MB, as 0.5.0 did', () => {
  const parameters = { type: 'object', properties: keys(10, { type: 'string', enum: ['on', 'off'] }) };
  const tools = Array(1_600).fill({ type: 'function', function: { name: 'f', parameters } });
  const call = { id: 'c', type: 'function', function: { name: 'f', arguments: JSON.stringify(keys(10, 'on')) } };
  const turn = [
    { role: 'assistant', tool_calls: [call] },
    { role: 'tool', tool_call_id: 'c', content: 'done' },
  ];
  const body = Buffer.from(JSON.stringify({ model: 'm', tools, messages: Array(500).fill(turn).flat() }));
  expect(body.length / 1e6).toBeCloseTo(0.95, 1);
  const request = parseJson(chatSchema, body);
  expect([request.tools.length, request.messages.length]).toEqual([1_600, 1_000]);
});

it("refuses a market's message with thousands of attributes before it validates them", async () => {
  const sender = await newIdentity();
  const command = { kind: 'offer', offer: { attributes: keys(20_000, '') } } as never;
  const message = await signMessage(sender, { market: sender.publicKey, nonce: 'n'.repeat(16), atS: 1, command });
  await expect(readMessage(message, sender.publicKey, 1)).rejects.toThrow('more than 2000 keys');
});
