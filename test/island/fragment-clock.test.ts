import { describe, expect, it } from 'vitest';
import {
  type FragmentClock,
  handedIn,
  holding,
  holdsUntilMs,
  isDue,
  received,
  stepped,
  unmerged,
} from '../../src/island/core/fragment-clock.ts';

const trained = (steps: number, clock: FragmentClock): FragmentClock =>
  Array.from({ length: steps }).reduce<FragmentClock>((c) => stepped(c, 100), clock);
const strict = { overlapSteps: 0, graceS: 5, carryOver: false, exactOverlap: false, localShare: 0 };

describe("an island's clock of a fragment", () => {
  it('counts steps and tokens since it was received, and is due once', () => {
    const clock = trained(10, received(3, 1, 10));
    expect(clock).toMatchObject({ version: 3, steps: 10, tokens: 1000 });
    expect([isDue(trained(9, received(3, 1, 10))), isDue(clock), isDue({ ...clock, reported: true })]).toEqual([
      false,
      true,
      false,
    ]);
  });

  it('holds when due, for the grace and no longer', () => {
    const clocks = holding([trained(10, received(0, 1, 10))], strict, 1_000);
    expect(holdsUntilMs(clocks, strict, 1_000)).toBe(6_000);
    expect(holdsUntilMs(holding(clocks, strict, 4_000), strict, 4_000)).toBe(6_000);
    expect(holdsUntilMs(clocks, strict, 6_000)).toBeNull();
  });

  it('may run ahead of the merge by the overlap', () => {
    const overlapped = { ...strict, overlapSteps: 3 };
    expect(holdsUntilMs([trained(12, received(0, 1, 10))], overlapped, 0)).toBeNull();
    expect(holdsUntilMs([trained(13, received(0, 1, 10))], overlapped, 0)).toBe(5_000);
  });

  it('holds for the merge of what it handed in before it was due, unless what it trains meanwhile is kept', () => {
    const early = [handedIn(trained(2, received(0, 1, 10)))];
    // However long that takes: a merge would take the place of all that it trains meanwhile.
    expect(holdsUntilMs(early, strict, 0)).toBe(Number.POSITIVE_INFINITY);
    // Where none can come, it has that to hand in when it is back; and where there are others, their work counts.
    expect(holdsUntilMs(early, strict, 0, false)).toBe(5_000);
    expect(holdsUntilMs([...early, received(0, 1, 10)], strict, 0)).toBe(5_000);
    expect(holdsUntilMs(early, { ...strict, localShare: 0.5 }, 0)).toBe(5_000);
    expect(holdsUntilMs(early, { ...strict, overlapSteps: 3 }, 0)).toBeNull();
    for (const kept of [{ carryOver: true }, { exactOverlap: true }])
      expect(holdsUntilMs(early, { ...strict, ...kept }, 0)).toBeNull();
    // Nothing was handed in: it has just received the fragment, and may have held for the one before.
    expect(holdsUntilMs([handedIn(received(0, 1, 10))], strict, 0)).toBeNull();
  });

  it('holds for good when the run needs no more of any fragment, and not for one alone', () => {
    expect(holdsUntilMs([received(9, 1, 0)], strict, 0)).toBe(Number.POSITIVE_INFINITY);
    expect(holdsUntilMs([received(9, 1, 0), received(8, 1, 10)], strict, 0)).toBeNull();
  });

  it('knows what is in no merge: since it handed in, or all when that came too late; and is due for nothing twice', () => {
    const ahead = trained(3, handedIn(trained(10, received(0, 4, 10))));
    const merged = unmerged(ahead, 4);
    expect(merged).toEqual({ since: 'handing-in', steps: 3, tokens: 300, dueBefore: 0 });
    // The three count towards the next merge.
    expect(received(1, 5, 10, merged)).toMatchObject({ steps: 3, tokens: 300, stepsUntilDue: 10 });
    const late = unmerged(ahead, 3);
    expect(late).toEqual({ since: 'receipt', steps: 13, tokens: 1300, dueBefore: 10 });
    // Ten of the thirteen had been due before: seven more are due, and all are handed in.
    const again = received(1, 5, 10, late);
    expect([isDue(trained(6, again)), isDue(trained(7, again))]).toEqual([false, true]);
    expect(received(1, 5, 0, late).stepsUntilDue).toBe(0);
    // After a restart nobody knows where it handed in.
    expect(unmerged({ ...ahead, handedIn: null }, 4)).toBeNull();
  });
});
