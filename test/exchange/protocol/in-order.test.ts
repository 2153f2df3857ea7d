import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { InOrder } from '../../../src/exchange/protocol/in-order.ts';

it('an item that rejects before its turn is reported in order, without an unhandled rejection', async () => {
  const told: string[] = [];
  const uncaught: unknown[] = [];
  const note = (error: unknown): void => void uncaught.push(error);
  process.on('unhandledRejection', note);
  onTestFinished(() => void process.off('unhandledRejection', note));
  const inOrder = new InOrder<string>(
    (item) => void told.push(item),
    (error) => void told.push(String(error)),
  );
  inOrder.put(sleep(20, 'first'));
  inOrder.put(Promise.reject(new Error('damaged')));
  inOrder.put('third');
  await expect.poll(() => told).toEqual(['first', 'Error: damaged', 'third']);
  expect(uncaught).toEqual([]);
});
