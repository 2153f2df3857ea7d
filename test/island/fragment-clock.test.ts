import { describe, expect, it } from 'vitest';
import {
  type FragmentClock,
  holding,
  holdsUntilMs,
  isDue,
  markUploaded,
  received,
  stepped,
  unmerged,
} from '../../src/island/core/fragment-clock.ts';

const trained = (steps: number, clock: FragmentClock): FragmentClock =>
  Array.from({ length: steps }).reduce<FragmentClock>((c) => stepped(c, 100), clock);
const strict = { overlapSteps: 0, graceS: 5, carryOver: false, exactOverlap: false, localShare: 0 };

describe('a fragment clock', () => {
  it('counts steps and tokens since receipt, and is due once', () => {
    const clock = trained(10, received(3, 1, 10));
    expect(clock).toMatchObject({ version: 3, steps: 10, tokens: 1000 });
    expect([isDue(trained(9, received(3, 1, 10))), isDue(clock), isDue({ ...clock, reported: true })]).toEqual([
      false,
      true,
      false,
    ]);
  });

  it('waits when due, for at most the grace period', () => {
    const clocks = holding([trained(10, received(0, 1, 10))], strict, 1_000);
    expect(holdsUntilMs(clocks, strict, 1_000)).toBe(6_000);
    expect(holdsUntilMs(holding(clocks, strict, 4_000), strict, 4_000)).toBe(6_000);
    expect(holdsUntilMs(clocks, strict, 6_000)).toBeNull();
  });

  it('finishes its round and overlap while disconnected, and then waits for as long as the outage lasts', () => {
    const overlapped = { ...strict, overlapSteps: 3 };
    const clocksAfter = (steps: number) =>
      holding([trained(steps, received(0, 1, 10)), received(0, 1, 20)], overlapped, 0);
    expect(holdsUntilMs(clocksAfter(12), overlapped, 90_000, false)).toBeNull();
    for (const outer of [overlapped, { ...overlapped, carryOver: true }])
      expect(holdsUntilMs(clocksAfter(13), outer, 90_000, false)).toBe(Number.POSITIVE_INFINITY);
  });

  it('stops after four rounds of work if no merge comes, as in a night without a quorum', () => {
    const clocksAfter = (steps: number) => holding([trained(steps, received(0, 1, 10))], strict, 0);
    expect(holdsUntilMs(clocksAfter(39), strict, 90_000)).toBeNull();
    expect(holdsUntilMs(clocksAfter(40), strict, 90_000)).toBe(Number.POSITIVE_INFINITY);
  });

  it('may run ahead of the merge by the overlap', () => {
    const overlapped = { ...strict, overlapSteps: 3 };
    expect(holdsUntilMs([trained(12, received(0, 1, 10))], overlapped, 0)).toBeNull();
    expect(holdsUntilMs([trained(13, received(0, 1, 10))], overlapped, 0)).toBe(5_000);
  });

  it('waits for the merge after an early upload, unless further steps are carried over', () => {
    const early = [markUploaded(trained(2, received(0, 1, 10)))];
    // It waits indefinitely, because the merge would overwrite any further steps.
    expect(holdsUntilMs(early, strict, 0)).toBe(Number.POSITIVE_INFINITY);
    // It trains on if other fragments still need work.
    expect(holdsUntilMs([...early, received(0, 1, 10)], strict, 0)).toBe(5_000);
    expect(holdsUntilMs(early, { ...strict, localShare: 0.5 }, 0)).toBe(5_000);
    expect(holdsUntilMs(early, { ...strict, overlapSteps: 3 }, 0)).toBeNull();
    for (const kept of [{ carryOver: true }, { exactOverlap: true }])
      expect(holdsUntilMs(early, { ...strict, ...kept }, 0)).toBeNull();
    // No steps were uploaded, because the fragment has just arrived.
    expect(holdsUntilMs([markUploaded(received(0, 1, 10))], strict, 0)).toBeNull();
  });

  it('waits indefinitely only when the run needs no more updates of any fragment', () => {
    expect(holdsUntilMs([received(9, 1, 0)], strict, 0)).toBe(Number.POSITIVE_INFINITY);
    expect(holdsUntilMs([received(9, 1, 0), received(8, 1, 10)], strict, 0)).toBeNull();
  });

  it('tracks unmerged work since the upload, or since receipt after a late upload, and counts no step twice', () => {
    const ahead = trained(3, markUploaded(trained(10, received(0, 4, 10))));
    const merged = unmerged(ahead, 4);
    expect(merged).toEqual({ since: 'handing-in', steps: 3, tokens: 300, dueBefore: 0 });
    // The three count towards the next merge.
    expect(received(1, 5, 10, merged)).toMatchObject({ steps: 3, tokens: 300, stepsUntilDue: 10 });
    const late = unmerged(ahead, 3);
    expect(late).toEqual({ since: 'receipt', steps: 13, tokens: 1300, dueBefore: 10 });
    // Ten of the thirteen steps were due before, so the fragment is due after seven more.
    const again = received(1, 5, 10, late);
    expect([isDue(trained(6, again)), isDue(trained(7, again))]).toEqual([false, true]);
    expect(received(1, 5, 0, late).stepsUntilDue).toBe(0);
    // The upload step is unknown after a restart.
    expect(unmerged({ ...ahead, handedIn: null }, 4)).toBeNull();
  });
});
