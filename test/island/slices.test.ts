import { describe, expect, it, vi } from 'vitest';
import { UploadProgress } from '../../src/coordinator/server/upload-progress.ts';
import { BandwidthLimiter } from '../../src/exchange/net/bandwidth-limiter.ts';
import { cutNumbers, encodeNumbers } from '../../src/exchange/outer/codecs/numbers.ts';
import { slicesOf } from '../../src/exchange/outer/slices.ts';
import { tlsOf } from '../../src/host/listener/tls.ts';
import { FragmentExchange } from '../../src/island/core/fragment-exchange.ts';
import { MergedSlices } from '../../src/island/core/merged-slices.ts';
import { NodeSliceRequests } from '../../src/island/node/transport/slice-requests.ts';
import { SliceSession } from '../../src/island/transport/slice-session.ts';
import { SliceRefused } from '../../src/island/transport/slice-transfers.ts';
import { type Floats, floatBytes, loadFloats } from '../../src/util/floats.ts';
import { testDisk } from '../util/on-disk.ts';
import { ELEMENTS, ROUNDS, SLICE, type TestIsland, trainSliced } from './sliced-run.ts';

const isSame = (one: Floats, other: Floats): boolean =>
  Buffer.compare(...([one, other].map((each) => floatBytes(loadFloats(each))) as [Uint8Array, Uint8Array])) === 0;

const WHOLE: TestIsland = { slices: false };
let unsliced: Promise<Float32Array> | undefined;
/** The result of a run without slices. */
const expected = (): Promise<Float32Array> =>
  (unsliced ??= trainSliced([WHOLE, WHOLE], {}).then(([first]) => first!.weights));

/** A join in float32, and in each round an update in int4 and a merge in int8, with a scale per 256 values. */
const SLICE_BYTES = 4 * ELEMENTS + ROUNDS * (1.5 * ELEMENTS + 8 * Math.ceil(ELEMENTS / 256));

it('a mixed fleet ends with the model of a run without slices, over TLS and under an upload cap', async () => {
  const { cert, key, fingerprint } = (await tlsOf({ tls: 'self-signed' }, testDisk().place.folder))!;
  const up = new BandwidthLimiter();
  let pacedBytes = 0;
  up.take = (bytes, send) => {
    pacedBytes += bytes;
    send();
  };
  const run = { hosting: { threads: 2 }, change: { tls: { cert, key } }, fingerprint };
  const [sliced, whole] = await trainSliced([{ slices: true, up, stages: true }, WHOLE], run);
  expect((await expected()).some((weight) => weight > 0.1)).toBe(true);
  expect([isSame(sliced!.weights, await expected()), isSame(whole!.weights, await expected())]).toEqual([true, true]);
  expect([sliced!.sliceBytes, whole!.sliceBytes]).toEqual([SLICE_BYTES, 0]);
  expect(pacedBytes).toBe(ROUNDS * (ELEMENTS / 2 + 4 * Math.ceil(ELEMENTS / 256)));
  await expect.poll(() => sliced!.bytes).toBeGreaterThan(SLICE_BYTES);
});

it('an island that loses its connection in the middle of each kind of transfer ends with the same model', async () => {
  // The last slice of the join, of an update and of a merge. The other slices of each have arrived by then.
  const cuts = new Set([`get ${4 * 300}`, `put ${150 + 8}`, `get ${300 + 8}`]);
  const requests: TestIsland['requests'] = (real, wire) => {
    const open: Promise<unknown>[] = [];
    const cut = async <T>(name: string, request: () => Promise<T>): Promise<T> => {
      if (!cuts.delete(name)) return open[open.push(request()) - 1] as Promise<T>;
      await new Promise((resolve) => setTimeout(resolve, 100));
      await Promise.allSettled(open);
      await new Promise((resolve) => setTimeout(resolve, 100));
      wire.terminate();
      throw new Error('the link is down');
    };
    return {
      put: (...request) => cut(`put ${request[1].length}`, () => real.put(...request)),
      get: (...request) => cut(`get ${request[1]}`, () => real.get(...request)),
    };
  };
  const islands = await trainSliced([{ slices: true, requests }], { hosting: {} });
  const [alone] = await trainSliced([WHOLE], {});
  expect(cuts.size).toBe(0);
  expect(isSame(islands[0]!.weights, alone!.weights)).toBe(true);
  // Only the merge that it missed costs it a further model.
  expect(islands[0]!.sliceBytes).toBeLessThan(SLICE_BYTES + 4 * ELEMENTS + SLICE / 4);
});

it('an island behind a proxy that refuses uploads returns to frames', async () => {
  const requests = () => ({ put: () => Promise.reject(new SliceRefused('HTTP 413', 413)) });
  const [island] = await trainSliced([{ slices: true, requests }], { hosting: {} });
  expect(island!.log).toContainEqual(expect.stringMatching(/HTTP 413; for 10 min 00 s, .* whole fragments/));
  expect(island!.codecs).toHaveLength(ROUNDS);
});

it.each([400, 403])('an island whose upload URLs expire with HTTP %i asks for new ones', async (status) => {
  let puts = 0;
  const requests: TestIsland['requests'] = (real) => ({
    put: (...request) => (puts++ < 3 ? Promise.reject(new SliceRefused('expired', status)) : real.put(...request)),
  });
  const [island] = await trainSliced([{ slices: true, requests }], { hosting: {} });
  expect([island!.log.join().includes('expired'), puts]).toEqual([false, 3 + 3 * ROUNDS]);
});

it('an island returns to slices after an outage', async () => {
  let [nowMs, puts] = [0, 0];
  const requests: TestIsland['requests'] = (real) => ({
    put(...request) {
      if (nowMs === 0) return Promise.reject(new SliceRefused('HTTP 403', 403));
      puts++;
      return real.put(...request);
    },
  });
  const beforeStep = async (log: readonly string[]): Promise<void> => {
    if (nowMs > 0 || !log.join().includes('whole fragments')) return;
    nowMs = 600_000;
    await expect.poll(() => log.join()).toContain('try slices again');
  };
  const [island] = await trainSliced([{ slices: true, requests, nowMs: () => nowMs, beforeStep }], { hosting: {} });
  expect(island!.codecs).toHaveLength(ROUNDS);
  // Three slices in each round after the first.
  expect(puts).toBe(3 * (ROUNDS - 1));
});

it('an island tries slices less and less often while they fail', () => {
  let nowMs = 0;
  const codec = { takeSlice: async () => {}, dropSlices: async () => {} };
  const session = new SliceSession(
    codec,
    () => new Uint8Array(),
    vi.fn(),
    () => nowMs,
  );
  const minutesUntilRetry = (): number => {
    session.failed('upload', 'refused');
    const sinceMs = nowMs;
    while (!session.isUsable && !session.retry()) nowMs += 60_000;
    session.succeeded('download');
    return (nowMs - sinceMs) / 60_000;
  };
  expect([0, 1, 2, 3].map(minutesUntilRetry)).toEqual([0, 10, 20, 40]);
  session.succeeded('upload');
  expect([0, 1].map(minutesUntilRetry)).toEqual([0, 10]);
});

it('an upload is as far as its bytes, unless its slices wait for their workers', () => {
  const parallel = new UploadProgress([100, 100]);
  for (const slice of [0, 1]) parallel.arriving(slice, 60);
  expect(parallel.share).toBe(0.6);
  parallel.arrived(0);
  expect(parallel.share).toBe(0.6);

  const backlog = new UploadProgress([100, 100]);
  for (const slice of [0, 1]) backlog.arrived(slice);
  backlog.validated(0);
  expect(backlog.share).toBe(0.75);
  backlog.validated(1);
  expect(backlog.share).toBe(1);
});

it('a distant host cannot direct an island to an address without TLS', async () => {
  const route = { url: 'wss://127.0.0.1:1/v1/run', fingerprint: undefined, localAddress: undefined };
  const requests = new NodeSliceRequests(route, undefined, () => false);
  await expect(requests.get('http://127.0.0.1:1/', 1, AbortSignal.abort())).rejects.toThrow(/does not use TLS/);
});

describe.each(['memory', 'disk'])('exchange state in %s', (where) => {
  const [elements, size] = [1_100, 512];
  const layout = { index: 0, elements, tensors: [{ name: 'w', elements, rows: 1, role: 'other' as const }] };
  const at = (seed: number) => Float32Array.from({ length: elements }, (_, i) => Math.sin(seed * (i + 1)));
  const bounds = slicesOf(elements, size);
  const placer = (): ((values: Float32Array) => Floats) => (where === 'disk' ? testDisk().store : (values) => values);

  it.each(['int2', 'f32'] as const)('slices in %s are cuts of the whole update, with the same residual', (upCodec) => {
    const place = placer();
    const [whole, sliced] = [0, 1].map(
      () => new FragmentExchange<Floats>([layout], { upCodec, maxStaleness: 0 }, [place(at(1))]),
    );
    for (const [round, fallback] of ([undefined, 'sign', undefined] as const).entries()) {
      const { payload } = whole!.contribute(0, place(at(round + 2)), round, fallback);
      expect([...sliced!.contributeSlices(0, place(at(round + 2)), round, fallback, size)]).toEqual(
        bounds.map(({ begin, end }) => cutNumbers(fallback ?? upCodec, elements, payload, begin, end)),
      );
      for (const each of [whole!, sliced!]) each.reset(0, place(at(round + 9)), round);
    }
  });

  it('slices that arrive before the previous version is decoded are added to that version', () => {
    const place = placer();
    let newest = place(at(1));
    const merged = new MergedSlices(() => newest);
    const add = (id: number, { begin, end }: (typeof bounds)[number]): void =>
      merged.add(
        id,
        0,
        { begin, end },
        { form: 'update', codec: 'f32', payload: encodeNumbers('f32', at(id).slice(begin, end)) },
      );
    for (const range of bounds.toReversed()) add(5, range);
    add(6, bounds[1]!);
    // A whole download replaces the version that the first slices were added to.
    newest = place(at(2));
    newest = merged.finish(5);
    for (const range of [bounds[2]!, bounds[0]!]) add(6, range);
    const [first, second] = [at(5), at(6)];
    expect(loadFloats(merged.finish(6))).toEqual(at(2).map((value, i) => Math.fround(value + first[i]!) + second[i]!));
  });
});
