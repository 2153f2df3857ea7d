import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../../../src/coordinator/config/run-file.ts';
import { allIslands, islandOf } from '../../../../src/coordinator/core/membership/roster.ts';
import { has } from '../../../../src/coordinator/core/persistent-map.ts';
import { encodeNumbers } from '../../../../src/exchange/outer/codecs/numbers.ts';
import type { NumberCodecName } from '../../../../src/exchange/protocol/codec-names.ts';
import { contentHash } from '../../../../src/exchange/protocol/hash.ts';
import type { ButterflyExchange } from '../../../../src/island/features/butterfly/butterfly-exchange.ts';
import type { DirectExchange } from '../../../../src/island/features/butterfly/direct-link.ts';
import { passingChecks } from '../../../shared/step-checks.ts';
import { FlyingIsland } from '../../flying-island.ts';
import { type Hosted, hosted } from '../../hosted.ts';

const ELEMENTS = 2_000;
const FILE =
  'data: a\nouter: { strategy: fedavg, topology: butterfly, innerSteps: 5 }\nislands: 1\nstop: { steps: 50 }';

let run: Hosted | undefined;
const islands: FlyingIsland[] = [];
afterEach(async () => {
  for (const island of islands.splice(0)) await island.die();
  await run?.close();
  run = undefined;
});

const deltaOf = (seed: number): Float32Array => Float32Array.from({ length: ELEMENTS }, (_, i) => Math.cos(seed * i));

interface Wanted {
  readonly codec?: NumberCodecName;
  /** Overrides of each island's exchange, by index. */
  readonly direct?: Readonly<Record<number, (own: ButterflyExchange) => DirectExchange | undefined>>;
  /** The number of islands that must be reachable before training starts. */
  readonly reached?: number;
  /** The number of model parameters. */
  readonly elements?: number;
  /** The index of an island whose work is verified. */
  readonly checked?: number;
}

/** Starts a run of `count` islands, each of which uploads the same update in every round. */
async function begin(
  count: number,
  { codec = 'f32', direct = {}, reached = count, elements = ELEMENTS, checked }: Wanted = {},
): Promise<Hosted> {
  const same = { quorum: 'all', upCodec: codec, downCodec: 'f32', rate: 1, momentum: 0, graceS: 20 } as const;
  const job = resolveJob(parseRunFile(FILE, 'butterfly.yaml'), 'butterfly');
  const hosting = await hosted(
    {
      job,
      randomInt: () => 0,
      checks: passingChecks((id) => id === 'checked'),
    },
    { elements, islands: count, outer: { topology: 'butterfly', ...same }, leaseMs: 20_000 },
  );
  run = hosting;
  const invitations = { usual: await hosting.invite(), checked: await hosting.invite({ id: 'checked' }) };
  const mayBegin = async (): Promise<void> => {
    while (run === hosting && reaches().length < reached) await sleep(10);
  };
  for (let i = 0; i < count; i++) {
    const payload = encodeNumbers(codec, deltaOf(i + 1).slice(0, elements));
    const update = async () => ({ codec, payload });
    const invitation = invitations[i === checked ? 'checked' : 'usual'];
    const flight = { name: `island-${i}`, invitation, update, direct: direct[i], mayBegin };
    islands.push(new FlyingIsland(hosting.server.port, flight));
  }
  return hosting;
}

/** Adds an island to a run in progress. */
async function join(hosting: Hosted, name: string): Promise<FlyingIsland> {
  const payload = encodeNumbers('f32', deltaOf(9));
  const update = async () => ({ codec: 'f32' as const, payload });
  const flight = { name, invitation: await hosting.invite(), update, mayBegin: async () => {} };
  const island = new FlyingIsland(hosting.server.port, flight);
  islands.push(island);
  return island;
}

/** The islands that peers can reach. */
const reaches = (): readonly string[] =>
  allIslands(run!.server.state.islands).flatMap(({ name, reach }) => (reach === undefined ? [] : [name]));

/** An exchange with some methods replaced. */
const otherwise = (own: ButterflyExchange, change: Partial<DirectExchange>): DirectExchange => ({
  traffic: own.traffic,
  listen: () => own.listen(),
  offer: (...args) => own.offer(...args),
  reduce: (...args) => own.reduce(...args),
  gather: (...args) => own.gather(...args),
  missing: (hash) => own.missing(hash),
  put: (piece) => own.put(piece),
  ...change,
});

/** The mean as the coordinator would compute it, starting from zero parameters. */
function mean(places: readonly number[], of = places.length): Float32Array {
  const sum = new Float32Array(ELEMENTS);
  for (const place of places)
    for (const [i, x] of deltaOf(place + 1).entries()) sum[i] = sum[i]! + Math.fround(Math.fround(1 / of) * x);
  return sum.map((x) => 0 - x);
}

const farthest = (a: Float32Array, b: Float32Array): number =>
  a.reduce((most, x, i) => Math.max(most, Math.abs(x - b[i]!)), 0);

const allHave = async (version: number): Promise<void> => {
  for (const island of islands) await island.until(() => island.merged.has(version));
};

it('the peer-to-peer sum is bit-identical to the coordinator’s, and the result is all-gathered', async () => {
  await begin(3);
  await allHave(1);
  for (const island of islands) {
    expect(island.merged.get(1)).toEqual(mean([0, 1, 2]));
    // A third of its update to each of two peers, and a third of the result.
    const { sentBytes, receivedBytes } = (await island.exchange).traffic;
    expect(sentBytes).toBeGreaterThan((4 * 4 * ELEMENTS * 0.75) / 3);
    expect(receivedBytes).toBeGreaterThan((4 * 4 * ELEMENTS * 0.75) / 3);
  }
});

it('with int4, the error stays within the quantization error', async () => {
  await begin(3, { codec: 'int4' });
  await allHave(1);
  // Each value, and so the mean, is off by at most 1/14 of the largest.
  expect(farthest(islands[0]!.merged.get(1)!, mean([0, 1, 2]))).toBeLessThan(1 / 14 + 0.01);
});

it('a tiny model is one chunk, summed by one island', async () => {
  await begin(2, { elements: 9 });
  await allHave(1);
  for (const island of islands) expect(island.merged.get(1)).toEqual(mean([0, 1]).slice(0, 9));
  expect((await islands[0]!.exchange).traffic.receivedBytes).toBeGreaterThan(0);
});

it('an unreachable island uploads to the coordinator, and has the same weight', async () => {
  await begin(3, { direct: { 1: () => undefined }, reached: 2 });
  await allHave(1);
  expect(reaches()).toEqual(['island-0', 'island-2']);
  for (const island of islands) expect(farthest(island.merged.get(1)!, mean([0, 1, 2]))).toBeLessThan(1e-6);
  expect((await islands[0]!.exchange).traffic.sentBytes).toBeGreaterThan(0);
  expect((await islands[1]!.exchange).traffic.sentBytes).toBe(0);
});

it('an island under verification must upload to the coordinator', async () => {
  await begin(3, { checked: 1, reached: 2 });
  await islands[0]!.until(() => islands[0]!.merged.has(1));
  expect(reaches()).toEqual(['island-0', 'island-2']);
  expect(farthest(islands[0]!.merged.get(1)!, mean([0, 1, 2]))).toBeLessThan(1e-6);
});

it('an island that dies after its offer loses only its own share, and is not awaited', async () => {
  const dies = (own: ButterflyExchange): DirectExchange =>
    otherwise(own, {
      offer: async (...args) => {
        const offer = await own.offer(...args);
        own.close();
        return offer;
      },
      reduce: () => Promise.reject(new Error('dead')),
    });
  await begin(4, { direct: { 3: dies } });
  // The offer has arrived, and the peers would wait seconds for the island.
  const hasOffered = (): boolean => {
    const { stage } = run!.server.state.fragments[0]!;
    return 'arrived' in stage && has(stage.arrived, 'island-3');
  };
  while (!hasOffered()) await sleep(5);
  await islands[3]!.die();
  for (const island of islands.slice(0, 3)) await island.until(() => island.merged.has(1));
  for (const island of islands.slice(0, 3))
    expect(farthest(island.merged.get(1)!, mean([0, 1, 2], 4))).toBeLessThan(1e-6);
});

it('an island that dies after its offer, before the others’, does not end the run', async () => {
  const offered = Promise.withResolvers<void>();
  const isGone = Promise.withResolvers<void>();
  const dies = (own: ButterflyExchange): DirectExchange =>
    otherwise(own, {
      offer: (...args) => {
        setTimeout(offered.resolve, 500);
        return own.offer(...args);
      },
    });
  const waits = (own: ButterflyExchange): DirectExchange =>
    otherwise(own, { offer: (...args) => isGone.promise.then(() => own.offer(...args)) });
  const { server } = await begin(3, { direct: { 0: waits, 2: dies } });
  await offered.promise;
  await islands[2]!.die();
  while (islandOf(server.state.islands, 'island-2')!.status !== 'gone') await sleep(10);
  isGone.resolve();
  for (const island of islands.slice(0, 2)) await island.until(() => island.merged.has(1));
});

it('an island that does not serve what it offered is left out, and must upload from then on', async () => {
  const lies = (own: ButterflyExchange): DirectExchange =>
    otherwise(own, {
      offer: async (run, packed, elements, count) => {
        const other = encodeNumbers('f32', deltaOf(99));
        const said = await own.offer(run, packed, elements, count);
        await own.offer(run, { ...packed, payload: other }, elements, count);
        return said;
      },
    });
  await begin(4, { direct: { 2: lies } });
  await allHave(1);
  // It sums its own part itself; its peers lack that part.
  expect(reaches()).toEqual(['island-0', 'island-1', 'island-3']);
});

it('a chunk sum with an impossible norm is a violation, and another island sums the chunk', async () => {
  const lies = (own: ButterflyExchange): DirectExchange =>
    otherwise(own, {
      reduce: async (question, host) => {
        const sum = await own.reduce(question, host);
        const payload = encodeNumbers('f32', new Float32Array(question.elements).fill(1_000));
        return { ...sum, payload, hash: await contentHash(payload) };
      },
    });
  await begin(3, { direct: { 1: lies } });
  for (const island of [islands[0]!, islands[2]!]) await island.until(() => island.merged.has(1));
  expect(farthest(islands[0]!.merged.get(1)!, mean([0, 1, 2]))).toBeLessThan(1e-6);
  expect(islandOf(run!.server.state.islands, 'island-1')!.offences).toBeGreaterThan(0);
});

it('a false chunk sum with a plausible norm is caught by recomputation and majority', async () => {
  const lies = (own: ButterflyExchange): DirectExchange =>
    otherwise(own, {
      reduce: async (question, host) => {
        const payload = encodeNumbers('f32', new Float32Array(question.elements).fill(0.01));
        const { content } = await own.reduce(question, host);
        // It claims that a part was missing.
        return { content: { ...content, missing: [2] } as typeof content, payload, hash: await contentHash(payload) };
      },
    });
  // One chunk, which the first island sums.
  await begin(3, { elements: 9, direct: { 0: lies } });
  const offences = (): readonly number[] => allIslands(run!.server.state.islands).map((island) => island.offences);
  while (!offences().includes(1)) await sleep(10);
  expect(offences()).toEqual([1, 0, 0]);
});

it('a piece that no peer serves comes from the coordinator', async () => {
  // This island serves a corrupt piece.
  const keeps = (own: ButterflyExchange): DirectExchange =>
    otherwise(own, { put: ({ hash, payload }) => own.put({ hash, payload: payload.slice(1) }) });
  await begin(3, { direct: { 1: keeps } });
  for (const island of [islands[0]!, islands[2]!]) await island.until(() => island.merged.has(1));
  expect(islands[0]!.merged.get(1)).toEqual(mean([0, 1, 2]));
});

it('a joining island gets the model from its peers, and one piece from the coordinator', async () => {
  const hosting = await begin(3);
  await allHave(1);
  const sent = async (): Promise<number> => {
    const traffic = await Promise.all(islands.slice(0, 3).map(async (island) => (await island.exchange).traffic));
    return traffic.reduce((sum, { sentBytes }) => sum + sentBytes, 0);
  };
  const before = await sent();
  const newcomer = await join(hosting, 'newcomer');
  await newcomer.until(() => newcomer.merged.size > 0);
  expect([...newcomer.merged.values()][0]).toEqual(mean([0, 1, 2]));
  // Three of four parts.
  expect((await newcomer.exchange).traffic.receivedBytes).toBe(3 * ELEMENTS);
  expect(await sent()).toBe(before + 3 * ELEMENTS);
});

it('an island that disconnects during an all-gather reconnects at once and gets the latest model', async () => {
  let waits = false;
  const never = (own: ButterflyExchange): DirectExchange =>
    otherwise(own, {
      gather: (...args) => {
        if (waits) return own.gather(...args);
        waits = true;
        return new Promise(() => {});
      },
    });
  await begin(3, { direct: { 1: never } });
  while (!waits) await sleep(5);
  const stuck = islands[1]!;
  stuck.cut();
  await stuck.until(() => stuck.merged.has(1));
  expect(stuck.merged.get(1)).toEqual(mean([0, 1, 2]));
});
