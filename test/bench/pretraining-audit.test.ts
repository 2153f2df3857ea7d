import { expect, it } from 'vitest';
import { type Activity, compareRows, mergedRows } from '../../bench/pretraining/audit.ts';

const step = (row: string): Activity => ({ kind: 'step', rows: [row] });

it('finds the rows of merged updates, without steps that were lost or came after the snapshot', () => {
  const activity = [
    ...['lost', 'a', 'b'].map(step),
    { kind: 'snapshot' },
    step('overlapped'),
    { kind: 'update', round: 1, steps: 2 },
    step('c'),
    { kind: 'snapshot' },
    { kind: 'update', round: 2, steps: 2 },
  ] as const satisfies readonly Activity[];
  const rounds = [1, 2].map((round) => ({ island: 'attic', round, steps: 2 }));
  expect(mergedRows(new Map([['attic', activity]]), rounds)).toEqual(['a', 'b', 'overlapped', 'c']);
  expect(() => mergedRows(new Map(), rounds)).toThrow('attic has not recorded its update of round 1');
});

it('counts repeated and skipped rows, but not a row that the data hold twice', () => {
  expect(compareRows(['a', 'a', 'b', 'b', 'b'], ['a', 'a', 'b', 'c', 'd', 'e'])).toEqual({ repeated: 2, skipped: 3 });
});
