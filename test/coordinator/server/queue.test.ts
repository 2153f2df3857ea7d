import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { Queue } from '../../../src/coordinator/server/effect-executor.ts';

describe('a queue', () => {
  it('returns items in order, however adds and takes alternate', async () => {
    await fc.assert(
      fc.property(fc.array(fc.oneof(fc.array(fc.nat()), fc.constant('take' as const))), (actions) => {
        const queue = new Queue<number>();
        const model: number[] = [];
        for (const action of actions) {
          if (action === 'take') expect(queue.take()).toBe(model.shift());
          else {
            queue.add(action);
            model.push(...action);
          }
          expect(queue.length).toBe(model.length);
        }
      }),
    );
  });

  it('accepts a million items at once, more than a call can have arguments', () => {
    const queue = new Queue<number>();
    queue.add(Array.from({ length: 1_000_000 }, (_, i) => i));
    let sum = 0;
    for (let next = queue.take(); next !== undefined; next = queue.take()) sum += next;
    expect(sum).toBe((1_000_000 * 999_999) / 2);
    expect(queue.length).toBe(0);
  });
});
