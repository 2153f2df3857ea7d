/** One `heliotrope worker` process with its share of 100 B parameters. This process stands in for host and islands. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { StatePiece } from '../../src/coordinator/aggregation/state-pieces.ts';
import { WorkerAggregation } from '../../src/coordinator/aggregation/worker-aggregation.ts';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { workerSecretOf, writeWorkerLink } from '../../src/coordinator/run/merge-workers/link.ts';
import { WorkerPool } from '../../src/coordinator/run/merge-workers/pool.ts';
import { runIdentity } from '../../src/coordinator/run-folder/run-identity.ts';
import type { BlobStore } from '../../src/coordinator/store/blobs.ts';
import { S3Blobs, s3Options } from '../../src/coordinator/store/s3-blobs.ts';
import { encodeNumbers } from '../../src/exchange/outer/codecs/numbers.ts';
import type { Fragment } from '../../src/exchange/outer/fragments/fragments.ts';
import { HostPort } from '../../src/host/listener/port.ts';
import { compact } from '../../src/util/format.ts';
import type { Figure } from '../common/figures.ts';
import type { Section } from '../common/sections.ts';
import { cpuSecondsOf, peakBytesOf, type Stores, startCommand, withStores } from './deployment.ts';

export const [WORKERS, UPDATES] = [32, 4];
/** The slices of 100 B parameters, and those of one of its workers: 3.1 B values. */
const [SLICE_ELEMENTS, SLICES] = [2 ** 25, 93];
const SHORT_SLICES = 4;
const TARGET = { gb: 16, s: 135 };

export const worker: Section = {
  id: 'worker',
  async figures({ short }) {
    const values = (short ? SHORT_SLICES : SLICES) * SLICE_ELEMENTS;
    const { takeS, mergeS, cpuS, peakBytes } = await withStores((stores) => measure(stores, values));
    const note = `${compact(values)} values, ${UPDATES} synthetic int4 updates; the S3 server shares the cores`;
    const figure = (id: string, value: number, unit: string, max?: number): Figure => ({
      ...{ id: `clusters.worker${id}`, value, unit, note },
      target: max === undefined ? null : `≤ ${max} at 3.1 B`,
      met: max === undefined || short ? null : value <= max,
    });
    return [
      figure('', takeS + mergeS, 's', TARGET.s),
      figure('.cpu', cpuS, 's'),
      figure('.memory', peakBytes / 1e9, 'GB', TARGET.gb),
      figure('.take-rate', (UPDATES * values) / takeS / 1e6, 'M values/s'),
      figure('.merge-rate', (UPDATES * values) / mergeS / 1e6, 'M values/s'),
    ];
  },
};

async function measure(stores: Stores, values: number) {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-worker-'));
  Object.assign(process.env, stores.environment);
  const outer = { innerSteps: 100, upCodec: 'int4', downCodec: 'int4', sliceElements: SLICE_ELEMENTS };
  const file = { model: { architecture: 'external' }, islands: UPDATES, outer, stop: { steps: 10_000 } };
  const job = resolveJob(parseRunFile(JSON.stringify(file), 'run.yaml'), 'share');
  const nothing = (): undefined => undefined;
  const pool = new WorkerPool({ count: 1, folder, job, blobs: stores.blobs, timeoutMs: 15_000, say: nothing });
  const port = await HostPort.open({
    ...{ host: '127.0.0.1', port: 0, announced: [], origins: [], tls: {}, folder },
    ...{ say: nothing, onFault: console.error, front: async (_, response) => void response.end(), absent: nothing },
  });
  pool.listen(port);
  const link = writeWorkerLink(port.served('', 'share'), workerSecretOf(folder));
  // A worker with the full share keeps its optimizer state on disk, so that of the short form does too.
  const child = startCommand(['worker', link], folder, { HELIOTROPE_SPILL_MB: '1' });
  child.stderr!.pipe(process.stderr);
  child.once('exit', () => pool.stopWaiting());
  try {
    const { blobs, name } = await withOneUpload(
      new S3Blobs(s3Options(stores.blobs, process.env), runIdentity(job.name, folder)),
    );
    const fragments: Fragment[] = [
      { index: 0, elements: values, tensors: [{ name: 'w', elements: values, role: 'other' }] },
    ];
    const state = { steps: [], pieces: { [Symbol.iterator]: () => ones(values) } };
    const hosting = { blobs, workers: pool.placesFor({ trainedCount: values }) };
    const aggregation = await WorkerAggregation.begin(fragments, job.outer, state, undefined, undefined, hosting);
    const islands = Array.from({ length: UPDATES }, (_, m) => ({ island: `island-${m}`, weight: 1 }));

    const [beganMs, beganCpuS] = [performance.now(), cpuSecondsOf(child.pid)];
    await Promise.all(
      islands.map(async ({ island }) => {
        const upload = aggregation.beginUpload(0, { form: 'update', codec: 'int4' });
        await Promise.all(Array.from({ length: values / SLICE_ELEMENTS }, (_, slice) => upload.take(slice, { name })));
        await upload.complete(island, Number.POSITIVE_INFINITY);
      }),
    );
    const takenMs = performance.now();
    await aggregation.merge(0, islands, [], undefined, { asBlobs: true, joins: false, onSlice: nothing });
    const [takeS, mergeS] = [(takenMs - beganMs) / 1000, (performance.now() - takenMs) / 1000];
    const [cpuS, peakBytes] = [cpuSecondsOf(child.pid) - beganCpuS, peakBytesOf(child.pid)];
    await aggregation.close();
    return { takeS, mergeS, cpuS, peakBytes };
  } finally {
    child.kill('SIGKILL');
    pool.close(true);
    await port.close();
    rmSync(folder, { recursive: true, force: true });
  }
}

function* ones(values: number): Generator<StatePiece> {
  const piece = new Float32Array(2 ** 22).fill(1);
  for (let offset = 0; offset < values; offset += piece.length)
    yield { part: 'parameters', fragment: 0, offset, data: piece.slice() };
}

/** One uploaded object stands for every slice of every update, which saves 6 GB of disk. The worker reads it each time. */
async function withOneUpload(bucket: S3Blobs): Promise<{ readonly blobs: BlobStore; readonly name: string }> {
  const body = encodeNumbers(
    'int4',
    new Float32Array(SLICE_ELEMENTS).map(() => 1e-3 * (Math.random() - 0.5)),
  );
  const { ok, status } = await fetch(await bucket.transfers.uploadUrl('slice', body.length, 600), {
    method: 'PUT',
    body,
  });
  if (!ok) throw new Error(`the bucket answered the upload with HTTP ${status}`);
  bucket.transfers.deleteUpload = async () => {};
  return { blobs: bucket, name: 'slice' };
}
