import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { scriptPriceMicro } from '../../../src/market/agents/provider/prices.ts';

/** Writes an executable price script in JavaScript. */
function script(body: string): string {
  const file = path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-price-')), 'price');
  writeFileSync(file, `#!${process.execPath}\n${body}\n`, { mode: 0o755 });
  return file;
}

it('a price script decides from the order on its stdin', async () => {
  const file = script(`let text = '';
process.stdin.on('data', (part) => { text += part; }).on('end', () => {
  const { order } = JSON.parse(text);
  console.log(order.run.id === 'coal' ? 'no' : '0.25');
});`);
  const priceOf = (id: string) => scriptPriceMicro(file, { order: { run: { id } } });
  expect([await priceOf('sun'), await priceOf('coal')]).toEqual([250_000, undefined]);
});

it.each([
  ['that never exits', 'setInterval(() => {}, 1000)', 'it took more than 2 s'],
  ['that prints too much', "console.log('9'.repeat(1e6))", 'maxBuffer'],
  ['that fails', 'process.exit(3)', 'returned no price'],
  ['that prints a word', "console.log('cheap')", 'cheap is not a valid amount of credits'],
  ['that prints a negative price', 'console.log(-1)', '-1 is not a valid amount of credits'],
])('a program %s yields no price and reports why', async (_, body, why) => {
  await expect(scriptPriceMicro(script(body), {})).rejects.toMatchObject({
    code: 'HELIO-7001',
    what: expect.stringContaining(why),
  });
});
