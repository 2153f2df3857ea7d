import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { LinkShare, ON_WIRE } from '../../../src/exchange/protocol/link-share.ts';

const MINUTES_US = 60_000_000n;

/** Simulates saturating senders whose timers are `lateMs` late. Returns the bytes sent by each. */
function send(share: LinkShare, senders: number, untilUs: bigint, lateMs: () => number = () => 0): readonly number[] {
  const sent = Array.from({ length: senders }, () => 0);
  const turns = sent.map((_, sender) => ({ sender, atUs: 0n, bytes: 0 }));
  for (;;) {
    const next = turns.reduce((first, turn) => (turn.atUs < first.atUs ? turn : first));
    if (next.atUs >= untilUs) return sent;
    sent[next.sender]! += next.bytes;
    next.bytes = share.pieceBytes;
    const waitMs = share.take(next.bytes, next.atUs);
    next.atUs += BigInt(Math.round(1000 * (waitMs < 1 ? 0 : waitMs + lateMs())));
  }
}

it.each([0.05, 1, 5, 100, 2_500])('a cap of %s Mbit/s holds over ten minutes to within 2 %%', (mbitPerS) => {
  const share = new LinkShare();
  share.bitsPerS = 1e6 * mbitPerS;
  const [sent] = send(share, 1, 10n * MINUTES_US);
  const onLineMbitPerS = (8 * ON_WIRE * sent!) / 600 / 1e6;
  expect(onLineMbitPerS / mbitPerS).toBeGreaterThan(0.98);
  expect(onLineMbitPerS / mbitPerS).toBeLessThan(1.02);
});

it('late timers do not reduce throughput', () => {
  const share = new LinkShare();
  share.bitsPerS = 20e6;
  const [sent] = send(share, 1, MINUTES_US, () => 60);
  expect((8 * ON_WIRE * sent!) / 60 / 20e6).toBeGreaterThan(0.98);
});

it('no one-second window exceeds the cap plus one piece and 0.25 s of catch-up', async () => {
  await fc.assert(
    fc.property(
      fc.integer({ min: 50_000, max: 1e9 }),
      fc.array(fc.integer({ min: 0, max: 3_000 }), { minLength: 1, maxLength: 50 }),
      (bitsPerS, pausesMs) => {
        const share = new LinkShare();
        share.bitsPerS = bitsPerS;
        const sent: { readonly atMs: number; readonly bytes: number }[] = [];
        let atMs = 10_000;
        // Idle time earns no further credit.
        for (const pauseMs of pausesMs) {
          atMs += pauseMs;
          for (let i = 0; i < 20; i++) {
            const bytes = share.pieceBytes;
            atMs += share.take(bytes, BigInt(Math.round(1000 * atMs)));
            sent.push({ atMs, bytes });
          }
        }
        for (const { atMs: from } of sent) {
          const within = sent.filter((each) => each.atMs >= from && each.atMs < from + 1000);
          const bits = within.reduce((sum, { bytes }) => sum + 8 * ON_WIRE * bytes, 0);
          expect(bits).toBeLessThanOrEqual(1.26 * bitsPerS + 8 * ON_WIRE * share.pieceBytes);
        }
      },
    ),
    { numRuns: 50 },
  );
});

it('is shared evenly between senders, also across threads', () => {
  const share = new LinkShare();
  share.bitsPerS = 10e6;
  const elsewhere = new LinkShare(share.memory);
  expect(elsewhere.bitsPerS).toBe(10e6);
  const sent = send(elsewhere, 7, MINUTES_US);
  expect(Math.max(...sent) - Math.min(...sent)).toBeLessThanOrEqual(2 * share.pieceBytes);
  // Reservations are visible to the other instance.
  expect(share.take(1, MINUTES_US)).toBeGreaterThan(0);
});

it('there is no delay without a cap, and a new cap applies to later sends', () => {
  const share = new LinkShare();
  expect(share.take(1e12, 0n)).toBe(0);
  share.bitsPerS = 8e6 * ON_WIRE;
  share.take(1e6, MINUTES_US);
  expect(share.take(1e6, MINUTES_US)).toBeCloseTo(1_000, 0);
  share.bitsPerS = null;
  expect(share.take(1e12, MINUTES_US)).toBe(0);
});
