import { expect, it } from 'vitest';
import type { Packed } from '../../src/exchange/protocol/frame.ts';
import type { SessionContext } from '../../src/island/core/session/context.ts';
import { handOverSession } from '../../src/island/features/hand-over/state-transfers.ts';

it('backs up the optimizer state of the uploaded step, although training has overlapped the merge', async () => {
  let step = 10;
  const uploads: Promise<void>[] = [];
  const backedUp: number[] = [];
  const clock: { overlap?: { snapshot: object } } = {};
  const session = handOverSession({
    platform: { data: { kind: 'delivered' } },
    trainer: { optimizerState: async () => Uint8Array.of(step) },
    connection: { transfer: async ({ payload }: Packed) => void backedUp.push(payload.subarray(0, 1)[0]!) },
    state: { link: 'joined', rest: null, clocks: [clock] },
    newest: [new Float32Array(4)],
    longTask: (task: Promise<unknown>) => task,
    traced: (_lane: string, _name: string, task: () => Promise<void>) => task(),
    inBackground: (task: () => Promise<void>) => void uploads.push(task()),
  } as unknown as SessionContext);
  const backUp = async (transfer: number): Promise<void> => {
    await session.effects!['send-optimizer']!({ kind: 'send-optimizer', transfer });
    await Promise.all(uploads);
  };

  await backUp(1);
  [step, clock.overlap] = [20, { snapshot: {} }];
  await session.onSnapshot!();
  step = 23;
  await backUp(2);
  // The island is relieved, and its last steps are merged.
  delete clock.overlap;
  await backUp(3);
  expect(backedUp).toEqual([10, 20, 23]);
});
