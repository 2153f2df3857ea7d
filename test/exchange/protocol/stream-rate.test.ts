import { expect, it } from 'vitest';
import { StreamRate } from '../../../src/exchange/protocol/stream-rate.ts';

/** Records a chunk of `bytes` every 10 ms. */
const transfer = (rate: StreamRate, fromMs: number, bytes: number, chunks: number): void => {
  for (let i = 0; i <= chunks; i++) rate.came(bytes, fromMs + 10 * i);
};

it('estimates bandwidth from transfers, excluding the gaps between them', () => {
  const rate = new StreamRate();
  transfer(rate, 0, 10_000, 50);
  expect(rate.bitsPerS).toBeCloseTo(8e6);
  transfer(rate, 60_000, 10_000, 50);
  expect(rate.bitsPerS).toBeCloseTo(8e6);
});

it('ignores heartbeats and instantaneous transfers', () => {
  const rate = new StreamRate();
  for (let atMs = 0; atMs < 60_000; atMs += 500) rate.came(20, atMs);
  rate.came(1e6, 100_000);
  expect(rate.bitsPerS).toBeNull();
  // Heartbeats also do not lower the estimate of an earlier transfer.
  transfer(rate, 200_000, 10_000, 50);
  for (let atMs = 200_500; atMs < 210_000; atMs += 500) rate.came(20, atMs);
  expect(rate.bitsPerS).toBeCloseTo(8e6);
});

it('follows a drop in bandwidth quickly', () => {
  const rate = new StreamRate();
  for (let i = 0; i < 20; i++) transfer(rate, 10_000 * i, 10_000, 50);
  for (let i = 20; i < 25; i++) transfer(rate, 10_000 * i, 2_000, 50);
  expect(rate.bitsPerS).toBeCloseTo(1.6e6);
});

it('discards a low estimate once updates arrive instantly', () => {
  const rate = new StreamRate();
  transfer(rate, 0, 2_000, 50);
  for (const atMs of [10_000, 20_000]) transfer(rate, atMs, 50_000, 1);
  expect(rate.bitsPerS).toBeNull();
});

it('counts pauses between small transfers as idle time', () => {
  const rate = new StreamRate();
  for (let transfer = 0; transfer < 20; transfer++) {
    for (let ms = 0; ms < 10; ms++) rate.came(1_250, 300 * transfer + ms);
    rate.ended();
  }
  expect(rate.bitsPerS).toBe(10e6);
});
