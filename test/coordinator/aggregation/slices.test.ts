/** Expected values come from `Aggregation` on whole fragments, which `test/exchange/outer` checks against references. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { Aggregation, type AggregationSettings } from '../../../src/coordinator/aggregation/aggregation.ts';
import {
  type MergeHosting,
  type SentSlice,
  WorkerAggregation,
} from '../../../src/coordinator/aggregation/worker-aggregation.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';
import { openCheckpoint, readModel, saveCheckpoint } from '../../../src/coordinator/run/checkpoints/run-checkpoint.ts';
import { slicingNotices } from '../../../src/coordinator/run/lifecycle/load-state.ts';
import { sharedJob } from '../../../src/coordinator/run/prepare/shared-job.ts';
import { hashOf } from '../../../src/coordinator/store/blobs.ts';
import { blobsOfMerge, type LoggedMerge, mergeLogSchema } from '../../../src/coordinator/store/merge-log.ts';
import type { Fragment } from '../../../src/exchange/outer/fragments/fragments.ts';
import { sliceElementsOf } from '../../../src/exchange/outer/slices.ts';
import type { NumberCodecName } from '../../../src/exchange/protocol/codec-names.ts';
import { contentHash } from '../../../src/exchange/protocol/hash.ts';
import { scratch } from '../../e2e/command.ts';
import {
  FRAGMENTS,
  initialOf,
  localWorkers,
  memoryBlobs,
  SETTINGS,
  slicePayloads,
  stateOf,
  updateOf,
} from './sliced-run.ts';

const ELEMENTS = FRAGMENTS[0]!.elements;
const INT4 = { form: 'update', codec: 'int4' } as const;
const weightsOf = (...islands: readonly string[]) => islands.map((island, i) => ({ island, weight: 1 + i }));

interface Setup extends Pick<MergeHosting, 'logsUploads'> {
  readonly change?: Partial<AggregationSettings>;
  readonly count?: number;
  readonly isRemote?: boolean;
  readonly fragments?: readonly Fragment[];
  readonly onDisk?: boolean;
  readonly plainRate?: number;
}

async function begun(
  { change, count = 3, isRemote = false, fragments = FRAGMENTS, onDisk, plainRate: _, ...hosting }: Setup = {},
  store = memoryBlobs(),
  saved?: Readonly<Record<string, string>>,
) {
  const { blobs } = store;
  const settings = { ...SETTINGS, ...change };
  const from = saved === undefined ? initialOf(fragments) : await openCheckpoint(blobs, saved, fragments);
  const disk = onDisk ? { folder: scratch(), minBytes: 1 } : undefined;
  const workers = localWorkers(count, blobs, isRemote);
  const sliced = await WorkerAggregation.begin(fragments, settings, from, onDisk ? 2_000 : undefined, disk, {
    ...{ blobs, workers },
    ...hosting,
  });
  onTestFinished(() => sliced.close());
  const whole = new Aggregation(fragments, settings, initialOf(fragments));
  let seed = 0;
  /** Gives both the same updates, the second island's slice by slice. */
  const contribute = async (islands: readonly string[], fragment = 0, scales: readonly number[] = []) => {
    const { elements } = fragments[fragment]!;
    for (const [i, island] of islands.entries()) {
      const update = updateOf(elements, settings.upCodec as NumberCodecName, seed++, scales[i]);
      const expected = whole.contribute(fragment, island, structuredClone(update));
      const upload = i === 1 && sliced.sliceElements === SETTINGS.sliceElements && sliced.beginUpload(fragment, update);
      if (upload)
        for (const [slice, bytes] of [...slicePayloads(update, elements).entries()].reverse())
          expect(await upload.take(slice, { bytes })).toBe(hashOf(bytes));
      const norm = await (upload
        ? upload.complete(island, Infinity)
        : sliced.contribute(fragment, island, update, Infinity));
      expect(norm).toEqual({ ...expected, length: expect.any(Number) });
      // At most the rounding of each decoded value to float32.
      expect(Math.abs(norm!.length / expected.length - 1)).toBeLessThan(2 ** -24);
    }
  };
  return { ...store, store, sliced, whole, contribute };
}

describe('the size of a slice', () => {
  const { sliceElements: _, ...outer } = SETTINGS;
  const sized = (elements: number): readonly Fragment[] => [{ index: 0, elements, tensors: [] }];

  it('is 2^22 values, doubled until a fragment has at most 4,096 slices', () => {
    const sizes = [2 ** 22, 2 ** 22 + 1, 2 ** 34, 2 ** 34 + 1, 107e9];
    const expected = [undefined, 2 ** 22, 2 ** 22, 2 ** 23, 2 ** 25];
    expect(sizes.map((elements) => sliceElementsOf(outer, sized(elements)))).toEqual(expected);
  });

  it('is set by a key that changes no other default, and that islands do not see', () => {
    const jobOf = (more: string) => resolveJob(parseRunFile(`data: a\nislands: 2\n${more}`, 'run.yaml'), 'run');
    const [plain, sliced] = [jobOf(''), jobOf('outer: { sliceElements: 524288 }')];
    expect(sliced).toEqual({ ...plain, outer: { ...plain.outer, sliceElements: 524_288 } });
    expect(sharedJob(sliced)).toEqual(sharedJob(plain));
    expect(() => jobOf('outer: { sliceElements: 1000 }')).toThrow('262144');
  });

  it.each<Partial<AggregationSettings>>([
    { sliceElements: 0 },
    { upCodec: 'top-1/64+int4' },
    { downCodec: 'low-rank-8+int4' },
    { averaging: 'median' },
    { optimizer: 'a-plug-in' },
    { topology: 'butterfly' },
    { secureAggregation: { minSites: 3, range: 8 } },
  ])('is the whole fragment with %j', (change) => {
    expect(sliceElementsOf({ ...outer, ...change }, sized(1e9))).toBeUndefined();
  });

  it('is the whole fragment with statistics or a plug-in optimizer, and the run says so', () => {
    const job = resolveJob(parseRunFile('data: a\nislands: 2', 'run.yaml'), 'run');
    const tensors = [{ name: 'mean', elements: 1e7, role: 'other', statistic: 'mean' }] as const;
    const said = [expect.stringMatching(/^Slicing is off: .* need whole fragments.* merges only take longer/)];
    expect(slicingNotices({ job, fragments: sized(1e7) })).toEqual([]);
    expect(slicingNotices({ job, fragments: [{ index: 0, elements: 1e7, tensors }] })).toEqual(said);
    const withPlugIn = { ...job, outer: { ...job.outer, optimizer: 'a-plug-in' } };
    expect(slicingNotices({ job: withPlugIn, fragments: sized(1e7) })).toEqual(said);
  });
});

const VARIANTS: readonly Setup[] = [
  { count: 1 },
  { count: 4, onDisk: true },
  { count: 9, isRemote: true },
  { logsUploads: false },
  { change: { sliceElements: 0 } },
  { change: { sliceElements: 0 }, isRemote: true },
  { change: { upCodec: 'int2', downCodec: 'sign', errorFeedback: false, optimizer: 'delayed-nesterov' } },
  { change: { upCodec: 'f32', downCodec: 'f32', optimizer: 'adam' }, onDisk: true },
  { change: { upCodec: 'f32', downCodec: 'f32', tailAverage: 0, handOver: true, rate: 1, momentum: 0 } },
  { change: { averaging: 'median' } },
  { plainRate: 1.3 },
  { plainRate: 1.3, onDisk: true, logsUploads: false },
];

it.each(VARIANTS)('slices merge, replay and resume with the bits of whole fragments: %j', async (setup) => {
  const { sliced, whole, contribute, blobs, store } = await begun(setup);
  const rounds = [
    [0, ['a', 'b']],
    [1, ['a', 'b']],
    [0, ['b']],
    [0, ['c', 'a', 'b']],
  ] as const;
  const rates = setup.change?.handOver ? undefined : { rate: 0.6, momentum: 0.5, plainRate: setup.plainRate };
  const log: (readonly [number, LoggedMerge])[] = [];
  let saved: Readonly<Record<string, string>> | undefined;
  for (const [fragment, islands] of rounds) {
    await contribute(islands, fragment);
    const merged = await sliced.merge(fragment, weightsOf(...islands), [], rates);
    const { encoded, agreement, isCopy } = whole.merge(fragment, weightsOf(...islands), [], rates);
    const near = (value: number | null): unknown => (value === null ? null : expect.closeTo(value, 6));
    expect([merged.encoded, merged.isCopy]).toEqual([encoded, isCopy]);
    expect(merged.agreement).toMatchObject({
      length: near(agreement.length),
      correlation: near(agreement.correlation),
      islands: agreement.islands.map(({ island, cosine }) => ({ island, cosine: near(cosine) })),
    });
    if (saved !== undefined) log.push([fragment, JSON.parse(JSON.stringify(merged.logged))]);
    saved ??= await saveCheckpoint(blobs, sliced);
  }
  expect(await stateOf(sliced)).toEqual(await stateOf(whole));

  const { sliced: resumed } = await begun({ ...setup, count: 2, isRemote: false }, store, saved);
  for (const [fragment, logged] of log)
    await resumed.replay(fragment, { ...logged, ...(logged.log && { log: mergeLogSchema.parse(logged.log) }) }, rates);
  expect([await stateOf(resumed), await resumed.steps()]).toEqual([await stateOf(whole), [3, 1]]);

  whole.settle();
  expect(await readModel(blobs, await saveCheckpoint(blobs, sliced), FRAGMENTS)).toEqual(whole.state().parameters);
  expect(await sliced.takeResult()).toEqual(whole.state().parameters);
});

it('measures every int4 code as it decodes, and refuses a scale that overflows', async () => {
  const { sliced, whole } = await begun();
  const update = updateOf(ELEMENTS, 'int4', 1);
  for (let i = 4 * 18; i < update.payload.length; i++) update.payload[i] = 7 * i;
  const { length } = whole.contribute(0, 'a', update);
  expect((await sliced.contribute(0, 'a', structuredClone(update), Infinity)).length).toBeCloseTo(length, 5);
  new Float32Array(update.payload.buffer, 0, 1)[0] = 1e38;
  await expect(sliced.contribute(0, 'a', update, Infinity)).rejects.toMatchObject({ code: 'HELIO-4008' });
});

it('clips an update by its whole norm in every slice', async () => {
  const { sliced, whole, contribute } = await begun({ change: { downCodec: 'f32' } });
  await contribute(['a', 'b', 'c'], 0, [1, 1, 1_000]);
  await sliced.merge(0, weightsOf('a', 'b', 'c'));
  whole.merge(0, weightsOf('a', 'b', 'c'));
  const [own, expected] = [await sliced.read('parameters', 0, 0, ELEMENTS), whole.array('parameters', 0)];
  expect(Math.max(...own.map((value, i) => Math.abs(value - expected[i]!)))).toBeLessThan(1e-5);
});

it('has the content hash, the samples and the float32 slices of the whole fragment', async () => {
  const elements = 2 ** 19 + 5;
  const fragments = [{ index: 0, elements, tensors: [{ name: 'w', elements, role: 'other' as const }] }];
  const { sliced, whole } = await begun({ fragments, change: { sliceElements: 2 ** 18 } });
  const { payload } = whole.whole(0);
  expect(await sliced.digest(0)).toEqual({ version: 0, hash: await contentHash(payload) });
  const indices = [elements - 1, 3, 2 ** 18, 4];
  expect(await sliced.sample(0, indices)).toEqual(Float32Array.from(indices, (i) => whole.array('parameters', 0)[i]!));
  const sent: Uint8Array[] = [];
  await sliced.currentSlices(0, {
    onSlice: ({ slice, payload: bytes }) => {
      sent[slice] = bytes!;
    },
  });
  expect([hashOf(Buffer.concat(sent)), hashOf((await sliced.whole(0)).payload)]).toEqual([
    hashOf(payload),
    hashOf(payload),
  ]);
});

describe('the log', () => {
  const loggedBytes = async (setup: Setup, islands: readonly string[]): Promise<number> => {
    const { sliced, contribute, stored } = await begun(setup);
    await contribute([...islands, 'left out']);
    const { blob, log } = (await sliced.merge(0, weightsOf(...islands))).logged;
    await sliced.close();
    expect([...stored.keys()].sort()).toEqual(blobsOfMerge(blob, log).toSorted());
    return [...stored.values()].reduce((sum, { length }) => sum + length, 0);
  };
  const UPDATE_BYTES = 4 * 18 + ELEMENTS / 2;

  it.each<Setup>([{}, { isRemote: true }, { change: { sliceElements: 0 } }])(
    'holds the merged uploads, or Δ if that is smaller, and nothing else: %j',
    async (setup) => {
      const trailers = 16 * 2 * 5;
      expect(await loggedBytes(setup, ['a', 'b'])).toSatisfy(
        (n) => n >= 2 * UPDATE_BYTES && n <= 2 * UPDATE_BYTES + trailers,
      );
      expect(await loggedBytes(setup, [...'abcdefgh'])).toSatisfy(
        (n) => n >= 4 * ELEMENTS && n <= 4 * ELEMENTS + trailers,
      );
    },
  );

  it('never stores the update of a federation’s site', async () => {
    const { sliced, contribute, stored } = await begun({ logsUploads: false });
    await contribute(['a', 'b']);
    expect(stored.size).toBe(0);
    expect((await sliced.merge(0, weightsOf('a', 'b'))).logged.log).not.toHaveProperty('decision');
  });

  it('keeps a merged upload when an equal one is dropped', async () => {
    const { sliced, stored } = await begun();
    for (const island of ['a', 'b']) await sliced.contribute(0, island, updateOf(ELEMENTS, 'int4', 1), Infinity);
    const { log } = (await sliced.merge(0, weightsOf('a'))).logged;
    await sliced.close();
    expect([...stored.keys()].sort()).toEqual(log!.slices.flat().sort());
  });

  it('of a whole fragment, as releases wrote it, replays on slices', async () => {
    const { sliced, whole, contribute, blobs } = await begun();
    await contribute(['a', 'b']);
    const delta = new Uint8Array(whole.merge(0, weightsOf('a', 'b')).delta.buffer);
    await blobs.put(hashOf(delta), delta);
    await sliced.replay(0, { blob: hashOf(delta) });
    expect(await stateOf(sliced)).toEqual(await stateOf(whole));
  });

  it('is refused after the slices have changed, but a checkpoint is not', async () => {
    const { sliced, contribute, blobs, store } = await begun();
    await contribute(['a']);
    const { logged } = await sliced.merge(0, weightsOf('a'));
    const saved = await saveCheckpoint(blobs, sliced);
    for (const sliceElements of [0, 512, 2_048]) {
      const { sliced: other } = await begun({ change: { sliceElements } }, store, saved);
      expect(await stateOf(other)).toEqual(await stateOf(sliced));
      await expect(other.replay(0, logged)).rejects.toThrow(/logged with slices of 1024 values, but run.yaml leads to/);
    }
    const { 'velocity.2': _, ...partial } = saved;
    await expect(begun({}, store, partial)).rejects.toThrow(
      'Tensor velocity 0 has 3372 elements, but 4396 are expected',
    );
  });
});

describe('a broadcast', () => {
  it.each<Setup>([{}, { logsUploads: false }])('leaves only after its commit: %j', async (setup) => {
    const { sliced, whole, contribute } = await begun(setup);
    await contribute(['a', 'b']);
    const sent: SentSlice[] = [];
    const commit = async (): Promise<void> => {
      await new Promise((resolve) => setTimeout(resolve, 20));
      expect(sent).toEqual([]);
    };
    const options = { commit, joins: false, onSlice: (slice: SentSlice) => void sent.push(slice) };
    expect((await sliced.merge(0, weightsOf('a', 'b'), [], undefined, options)).encoded.payload).toHaveLength(0);
    const expected = slicePayloads(whole.merge(0, weightsOf('a', 'b')).encoded, ELEMENTS);
    expect(sent.toSorted((a, b) => a.slice - b.slice)).toMatchObject(
      expected.map((payload) => ({ payload, hash: hashOf(payload) })),
    );
  });

  it('is not committed if its step overflows', async () => {
    const { sliced } = await begun();
    await sliced.contribute(0, 'a', updateOf(ELEMENTS, 'int4', 1, 1e38), Infinity);
    const commits: unknown[] = [];
    const commit = async (logged: LoggedMerge) => commits.push(logged);
    const merging = sliced.merge(0, weightsOf('a'), [], { rate: 10, momentum: 0.9 }, { commit });
    await expect(merging).rejects.toMatchObject({ code: 'HELIO-2004' });
    expect([commits, await sliced.steps()]).toEqual([[], [0, 0]]);
  });

  it('stays in the blob store until its last holder releases it', async () => {
    const { sliced, stored } = await begun({ isRemote: true });
    const sent: SentSlice[] = [];
    for (const _ of [0, 1]) await sliced.currentSlices(1, { asBlobs: true, onSlice: (slice) => void sent.push(slice) });
    for (const [i, { hash, release }] of sent.entries()) {
      release();
      release();
      await sliced.settle();
      expect(stored.has(hash)).toBe(i === 0);
    }
  });
});

describe('an upload in slices', () => {
  const payloads = slicePayloads(updateOf(ELEMENTS, 'int4', 7), ELEMENTS);

  it('outlasts a merge, and may come from the bucket', async () => {
    const { sliced, whole, contribute, uploads } = await begun({ isRemote: true });
    const upload = sliced.beginUpload(0, INT4);
    await upload.take(0, { bytes: payloads[1]! });
    await contribute(['a']);
    for (const each of [sliced, whole]) await each.merge(0, weightsOf('a'));
    for (const [slice, bytes] of payloads.entries()) {
      uploads.set(`late-${slice}`, bytes.slice());
      expect(await upload.take(slice, { name: `late-${slice}` })).toBe(hashOf(bytes));
    }
    await upload.complete('late', Infinity);
    whole.contribute(0, 'late', updateOf(ELEMENTS, 'int4', 7));
    for (const each of [sliced, whole]) await each.merge(0, weightsOf('late'));
    expect([await stateOf(sliced), uploads.size]).toEqual([await stateOf(whole), 0]);
  });

  it('is refused if it is malformed, and leaves no blob', async () => {
    const { sliced, stored } = await begun({ isRemote: true });
    const code = (value: string) => ({ code: value });
    expect(() => sliced.beginUpload(0, { form: 'update', codec: 'bf16' })).toThrow('uses the codec bf16');
    const upload = sliced.beginUpload(0, INT4);
    await upload.take(0, { bytes: payloads[0]! });
    await expect(upload.take(1, { bytes: payloads[4]! })).rejects.toMatchObject(code('HELIO-4004'));
    await expect(upload.take(5, { bytes: payloads[4]! })).rejects.toMatchObject(code('HELIO-4004'));
    await expect(upload.take(1, { name: 'absent' })).rejects.toMatchObject(code('HELIO-4004'));
    await expect(upload.take(1, { bytes: payloads[1]!.slice().fill(255) })).rejects.toMatchObject(code('HELIO-4008'));
    await expect(upload.complete('a', Infinity)).rejects.toThrow('it has 1 of 5 slices');
    const short = { ...INT4, payload: new Uint8Array(9) };
    await expect(sliced.contribute(0, 'a', short, Infinity)).rejects.toThrow('it has 9 bytes, but 4396 elements');
    expect(await sliced.contribute(0, 'a', updateOf(ELEMENTS, 'int4', 1), 1)).toMatchObject({ kept: false });
    await sliced.close();
    expect(stored.size).toBe(0);
  });

  it('ends with a rollback', async () => {
    const { sliced, blobs } = await begun();
    const saved = await saveCheckpoint(blobs, sliced);
    const upload = sliced.beginUpload(0, INT4);
    for (const [slice, bytes] of payloads.entries()) await upload.take(slice, { bytes });
    await sliced.restore(await openCheckpoint(blobs, saved, FRAGMENTS), [4, 4]);
    expect([await upload.take(0, { bytes: payloads[0]! }), await upload.complete('a', Infinity)]).toEqual([
      undefined,
      undefined,
    ]);
  });
});

it('refuses remote workers for settings that need whole fragments', async () => {
  await expect(begun({ isRemote: true, change: { averaging: 'median' } })).rejects.toThrow('need whole fragments');
});
