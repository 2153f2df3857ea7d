import { mkdtempSync, rmSync } from 'node:fs';
import path from 'node:path';
import { Aggregation } from '../../../src/coordinator/aggregation/aggregation.ts';
import type { StatePart, StatePieces } from '../../../src/coordinator/aggregation/state-pieces.ts';
import type { WorkerAggregation } from '../../../src/coordinator/aggregation/worker-aggregation.ts';
import type { RunRecord } from '../../../src/coordinator/core/events.ts';
import type { RunState } from '../../../src/coordinator/core/state.ts';
import type { RollbackControl } from '../../../src/coordinator/features/rollback/server.ts';
import { BestModel } from '../../../src/coordinator/run/checkpoints/best-model.ts';
import { StoredRestorePoints } from '../../../src/coordinator/run/checkpoints/stored-restore-points.ts';
import { initialParameters } from '../../../src/coordinator/run/prepare/parameters.ts';
import type { BlobStore } from '../../../src/coordinator/store/blobs.ts';
import { SqlRunStore } from '../../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../../src/coordinator/store/sqlite.ts';
import type { ParameterArrays } from '../../../src/ml/tensor/parameters.ts';
import { FOLDER, type SimulatedSetup } from './run-files.ts';

/** The product's aggregation, store, saved models and rollback, in memory and in one thread. */

function memoryBlobs(): BlobStore {
  const blobs = new Map<string, Uint8Array>();
  return {
    put: async (hash: string, bytes: Uint8Array) => void blobs.set(hash, bytes.slice()),
    get: async (hash: string) => blobs.get(hash)!.slice(),
    async *getPieces(hash: string) {
      yield blobs.get(hash)!.slice();
    },
    delete: async (hash: string) => void blobs.delete(hash),
  } as unknown as BlobStore;
}

export const weightsOf = (parameters: ParameterArrays): Float32Array => parameters.get('weights')!;

export async function openHost({ settings, prepared }: SimulatedSetup, record: (record: RunRecord) => void) {
  const { fragments } = prepared;
  const initial = () => initialParameters(prepared);
  const merger = new Aggregation(
    fragments,
    { ...settings.outer, secureAggregation: undefined },
    {
      parameters: new Map([['weights', weightsOf(initial())]]),
    },
  );
  const aggregation = {
    fragments,
    steps: async () => [merger.version(0)],
    elements: async (part: StatePart) => merger.array(part, 0).length,
    read: async (part: StatePart, _: number, begin: number, end: number) => merger.array(part, 0).slice(begin, end),
    async restore({ steps, pieces }: StatePieces) {
      merger.reset(steps);
      for await (const { part, offset, data } of pieces) merger.array(part, 0).set(data, offset);
    },
  } as unknown as WorkerAggregation;
  const [store, blobs] = [await SqlRunStore.open(openSqlite(':memory:'), 'simulated'), memoryBlobs()];
  const points = await StoredRestorePoints.open({
    ...{ settings, store, blobs, aggregation },
    record: async (rollback) => record(rollback),
  });
  const restarts: ((state: RunState) => Promise<RunState>)[] = [];
  points.attach({ restart: (restore): void => void restarts.push(restore) } as RollbackControl);
  const folder = mkdtempSync(path.join(FOLDER, 'run-'));
  return {
    ...{ merger, store, blobs, folder },
    bestModel: new BestModel(store, blobs, aggregation),
    weights: (): Float32Array => merger.array('parameters', 0).slice(),
    /** @returns undefined if no weights are saved to return to */
    rollBack: async (state: RunState) => ((await points.recover(state, initial)) ? restarts.pop()!(state) : undefined),
    async close(): Promise<void> {
      await store.close();
      rmSync(folder, { recursive: true });
    },
  };
}

export type SimulatedHost = Awaited<ReturnType<typeof openHost>>;
