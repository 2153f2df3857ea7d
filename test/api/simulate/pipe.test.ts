import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { Timeline } from '../../../src/api/simulate/core/timeline.ts';
import { Pipe } from '../../../src/api/simulate/network/pipe.ts';
import { Stream } from '../../../src/api/simulate/network/stream.ts';

/** A host link and one connection to it per client link. Bandwidths are in bytes per millisecond. */
function network(hostBytesPerMs: number, ownBytesPerMs: readonly number[]) {
  const timeline = new Timeline();
  const host = new Pipe(timeline, 8_000 * hostBytesPerMs);
  const streams = ownBytesPerMs.map((own) => new Stream(timeline, [new Pipe(timeline, 8_000 * own), host]));
  const throughMs: number[] = [];
  const send = (by: number, bytes: number, atMs = 0): void => {
    const place = throughMs.push(Number.NaN) - 1;
    timeline.at(atMs, () => streams[by]!.send(bytes, () => throughMs.splice(place, 1, timeline.nowMs)));
  };
  const live = (): readonly number[] => {
    while (timeline.next());
    return throughMs;
  };
  return { timeline, streams, send, live };
}

it('a connection sends transfers in order, at the bandwidth of its bottleneck', () => {
  const { send, live } = network(10, [1]);
  send(0, 1_000);
  send(0, 100, 500);
  expect(live()).toEqual([1_000, 1_100]);
});

it('connections have equal shares of a link while they use it', () => {
  const { send, live } = network(2, [10, 10]);
  send(0, 4_000);
  send(1, 1_000, 500);
  expect(live()).toEqual([2_500, 1_500]);
});

it('bandwidth that a slow connection cannot use goes to the others', () => {
  const { send, live } = network(9, [1, 100, 100]);
  for (const by of [0, 1, 2]) send(by, 4_000);
  expect(live()).toEqual([4_000, 1_000, 1_000]);
});

it('a broken connection frees its bandwidth and counts the bytes already sent', () => {
  const { timeline, streams, send, live } = network(2, [10, 10]);
  send(0, 3_000);
  send(1, 3_000);
  timeline.at(1_000, () => streams[0]!.clear());
  expect(live()).toEqual([Number.NaN, 2_000]);
  expect(streams.map(({ carriedBytes }) => carriedBytes)).toEqual([1_000, 3_000]);
});

it('a link is saturated while transfers are pending, even after a simulated year', async () => {
  const transfer = fc.record({ bytes: fc.integer({ min: 600, max: 1e9 }), afterMs: fc.integer({ min: 0, max: 1e5 }) });
  await fc.assert(
    fc.property(fc.array(transfer, { minLength: 1, maxLength: 40 }), (transfers) => {
      const { send, live } = network(
        1_234.5,
        transfers.map(() => 1e6),
      );
      let [atMs, freeMs] = [3.2e10, 0];
      for (const [by, { bytes, afterMs }] of transfers.entries()) {
        atMs += afterMs;
        send(by, bytes, atMs);
        freeMs = Math.max(freeMs, atMs) + bytes / 1_234.5;
      }
      expect(Math.max(...live())).toBeCloseTo(freeMs, 1);
    }),
  );
});
