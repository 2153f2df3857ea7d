import path from 'node:path';
import { expect, it } from 'vitest';
import { mergeThreads } from '../../../src/coordinator/aggregation/merge-threads.ts';
import type { MergeWorkers } from '../../../src/coordinator/aggregation/merge-worker.ts';
import { WorkerAggregation } from '../../../src/coordinator/aggregation/worker-aggregation.ts';
import { workerGroup } from '../../../src/coordinator/aggregation/worker-group.ts';
import {
  openCheckpoint,
  saveCheckpoint,
  saveRestorePoint,
} from '../../../src/coordinator/run/checkpoints/run-checkpoint.ts';
import { type BlobStore, hashOf } from '../../../src/coordinator/store/blobs.ts';
import { FileBlobs } from '../../../src/coordinator/store/file-blobs.ts';
import { blobsOfMerge, type LoggedMerge } from '../../../src/coordinator/store/merge-log.ts';
import { scratch } from '../../e2e/command.ts';
import { IS_SOAK } from '../../soak.ts';
import { FRAGMENTS, initialOf, localWorkers, memoryBlobs, SETTINGS, stateOf, updateOf } from './sliced-run.ts';

const ELEMENTS = FRAGMENTS[0]!.elements;

/**
 * A run with a replay, merges, a late update, checkpoints that replace each other, a rollback and tail averaging.
 *
 * @returns all that islands and the store see of it
 */
async function run(blobs: BlobStore, workers: MergeWorkers, logsUploads = true): Promise<readonly unknown[]> {
  const hosting = { blobs, workers, logsUploads };
  const aggregation = await WorkerAggregation.begin(FRAGMENTS, SETTINGS, initialOf(), undefined, undefined, hosting);
  const seen: unknown[] = [];
  let kept: readonly string[] = [];
  let seed = 0;
  const contribute = (island: string) =>
    aggregation.contribute(0, island, updateOf(ELEMENTS, 'int4', seed++), Infinity);
  const merge = async (islands: readonly string[], later: readonly string[] = []): Promise<void> => {
    const sent: string[] = [];
    const commit = async ({ blob, log }: LoggedMerge): Promise<void> => {
      kept = [...kept, ...blobsOfMerge(blob, log)];
      seen.push('commit');
    };
    const weights = islands.map((island) => ({ island, weight: 1 }));
    const { encoded } = await aggregation.merge(0, weights, later, undefined, {
      commit,
      onSlice: ({ slice, hash }) => void sent.push(`${slice} ${hash}`),
    });
    seen.push(sent.sort(), hashOf(encoded.payload));
  };
  const checkpoint = async (): Promise<void> => {
    const saved = Object.values(await saveCheckpoint(blobs, aggregation));
    for (const blob of kept) if (!saved.includes(blob)) await blobs.delete(blob);
    kept = saved;
    seen.push(saved);
  };
  try {
    const delta = updateOf(ELEMENTS, 'f32', 99).payload;
    kept = [hashOf(delta)];
    await blobs.put(kept[0]!, delta);
    await aggregation.replay(0, { blob: kept[0]! });
    await Promise.all(['a', 'b', 'late'].map(contribute));
    await merge(['a', 'b'], ['late']);
    await checkpoint();
    await contribute('a');
    await merge(['late', 'a']);
    const point = await saveRestorePoint(blobs, aggregation);
    await contribute('a');
    await merge(['a']);
    await aggregation.restore(await openCheckpoint(blobs, point, FRAGMENTS), [4, 0]);
    kept = [...kept, ...Object.values(point)];
    await checkpoint();
    await contribute('b');
    await merge(['b']);
    await aggregation.settle();
    return [...seen, await aggregation.steps(), await stateOf(aggregation)];
  } finally {
    await aggregation.close();
  }
}

it.each([
  { isRemote: false, logsUploads: true },
  { isRemote: true, logsUploads: false },
])(
  'a worker that is lost during any call changes nothing: %j',
  { timeout: 120_000 },
  async ({ isRemote, logsUploads }) => {
    const outcome = (fate: Parameters<typeof localWorkers>[3]): Promise<readonly unknown[]> => {
      const { blobs } = memoryBlobs();
      return run(blobs, localWorkers(2, blobs, isRemote, fate), logsUploads);
    };
    let calls = 0;
    const undisturbed = await outcome(() => void calls++);
    expect(calls).toBeGreaterThan(150);
    for (let at = 0; at < calls; at += IS_SOAK ? 1 : 5) {
      let count = -1;
      // The second loss often hits the replacement while it is rebuilt.
      const fate = () => (++count === at ? 'after' : count === at + 1 + (at % 23) ? 'before' : undefined);
      expect(await outcome(fate), `call ${at}`).toEqual(undisturbed);
    }
  },
);

it('replaces threads that are killed during an upload, a merge and a checkpoint', { timeout: 120_000 }, async () => {
  const blobs = new FileBlobs(path.join(scratch(), 'blobs'));
  const threads = mergeThreads(2, blobs);
  const due = new Map([
    ['take', 8],
    ['merge', 7],
    ['save', 30],
  ]);
  const killing: MergeWorkers = {
    ...threads,
    async open(...given) {
      const thread = await threads.open(...given);
      return {
        end: thread.end,
        call(method, args, handOver) {
          const left = due.get(method);
          if (left === 0) void (due.delete(method) && thread.end());
          else if (left !== undefined) due.set(method, left - 1);
          return thread.call(method, args, handOver);
        },
      };
    },
  };
  const memory = memoryBlobs().blobs;
  expect(await run(blobs, killing)).toEqual(await run(memory, localWorkers(1, memory, false)));
  expect(due.size).toBe(0);
});

it.each([2, 7])('gives the same run with a worker of %i threads, also if some have no slice', async (threads) => {
  const [shared, alone] = [memoryBlobs().blobs, memoryBlobs().blobs];
  const members = localWorkers(2, shared, true);
  const groups: MergeWorkers = {
    ...members,
    open: async (...given) =>
      workerGroup(await Promise.all(Array.from({ length: threads }, () => members.open(...given)))),
  };
  expect(await run(shared, groups)).toEqual(await run(alone, localWorkers(1, alone, true)));
});

it('fails if a call loses one worker after another', async () => {
  const { blobs } = memoryBlobs();
  const workers = localWorkers(1, blobs, true, (method) => (method === 'merge' ? 'before' : undefined));
  await expect(run(blobs, workers)).rejects.toMatchObject({ code: 'HELIO-2001' });
});

it('fails if a thread is lost with an update that was not stored', async () => {
  const { blobs } = memoryBlobs();
  let merges = 0;
  const workers = localWorkers(1, blobs, false, (method) =>
    method === 'merge' && merges++ === 0 ? 'before' : undefined,
  );
  await expect(run(blobs, workers, false)).rejects.toThrow('the update of a was lost with it');
});
