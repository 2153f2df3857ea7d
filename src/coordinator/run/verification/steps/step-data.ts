import type { Batch } from '../../../../data/batches.ts';
import { rowRequestOf } from '../../../../exchange/protocol/delivery.ts';
import { assignsWork } from '../../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../../exchange/protocol/run-file/run-file.ts';
import type { DataPlatform } from '../../../../island/data/data-port.ts';
import { openDelivered } from '../../../../island/data/delivered-data.ts';
import type { DataSource, TrainingPart } from '../../../server/data-source.ts';

/** A check is queued for long, but need not wait for data forever. */
const DATA_TIMEOUT_MS = 600_000;

/**
 * The batches of an island's step, built by the island's own code from the data that the host delivers to it.
 * @param position the step's place plus its data lead
 */
export async function batchesOfStep(
  source: DataSource,
  job: Job,
  { shard, seed, position }: { readonly shard: TrainingPart; readonly seed: number; readonly position: number },
  signal?: AbortSignal,
): Promise<readonly Batch[]> {
  // Every version that commits to its steps also follows ranges.
  const part = assignsWork(job) ? 'whole' : shard;
  const deadlineMs = performance.now() + DATA_TIMEOUT_MS;
  const mayWait = (): boolean => signal?.aborted !== true && performance.now() < deadlineMs;
  const read = async (path: string): Promise<Uint8Array | string> => {
    const [, route, name] = path.split('/');
    if (route === 'blocks') return source.stream!.block(part, Number(name), Math.max(position, job.stop.steps));
    const index = await source.index(part);
    if (!('json' in index)) return 'the data are being prepared';
    if (route === 'rows') return index.rows!.read(rowRequestOf(path.slice(1))!);
    return route === 'training' ? index.json : ((await index.read(name!)) ?? 'the piece is missing');
  };
  const platform: DataPlatform = {
    async get(path) {
      const body = await read(path);
      if (typeof body !== 'string') return new Response(body as Uint8Array<ArrayBuffer>);
      return Response.json({ error: body }, { status: mayWait() ? 503 : 404 });
    },
    store: { get: async () => undefined, put: async () => {} },
    say: () => {},
    patienceMs: DATA_TIMEOUT_MS,
  };
  const { data } = await openDelivered({ kind: 'delivered', path: '', token: '' }, job, seed, false, platform);
  data.expect?.([[Math.max(0, position), 1]]);
  const { microBatches } = job.inner;
  const first = Math.max(0, position) * microBatches;
  return Promise.all(Array.from({ length: microBatches }, (_, i) => data.batches(first + i)));
}
