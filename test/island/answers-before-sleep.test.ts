import { expect, it } from 'vitest';
import { explainedStatus } from '../../src/exchange/protocol/status.ts';
import { newIsland } from '../../src/island/core/state.ts';
import { maySleep } from '../../src/island/features/energy/pause.ts';

const paused = (reason: 'lease-ended' | 'data-budget') =>
  ({ ...newIsland, link: 'joined', rest: explainedStatus('away', reason, 'It pauses.') }) as const;

it('a paused island stays connected for up to ten minutes to answer challenges, unless it may not upload', () => {
  expect(maySleep(paused('lease-ended'), 60_000, false)).toBe(true);
  expect(maySleep(paused('lease-ended'), 60_000, true)).toBe(false);
  expect(maySleep(paused('lease-ended'), 600_000, true)).toBe(true);
  expect(maySleep(paused('data-budget'), 60_000, true)).toBe(true);
});
