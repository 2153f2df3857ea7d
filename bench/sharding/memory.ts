/** The memory of real CPU ranks that shard a model, through an island's whole cycle. Linux only. */
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { batchesOf } from '../../src/data/batches.ts';
import { streamOf } from '../../src/data/token-stream.ts';
import { checkpointFolder } from '../../src/island/node/trainer/platform.ts';
import { createPyTorchEngine } from '../../src/island/node/trainer/pytorch-engine.ts';
import { openIslandCheckpoint, saveIslandCheckpoint } from '../../src/island/trainer/checkpoint.ts';
import { Staging } from '../../src/island/trainer/staging.ts';
import { type DataSizes, fragmentsOf, modelOf } from '../../src/ml/layout/layout.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { countParameters, initializeParameters } from '../../src/ml/tensor/parameters.ts';
import { PIECE_ELEMENTS } from '../../src/util/floats.ts';
import { childPids } from '../../src/util/process-usage.ts';
import { CROWDED, crowdedRanks } from '../../test/shared/crowded-ranks.ts';
import type { Figure } from '../common/figures.ts';
import { PRINTED } from '../common/printed-phrases.ts';

const RANKS = 4;
const MAX_RATIO = 0.35;
const MODEL = { layers: 16, width: 384, heads: 6 };
/** Its ranks hold Python, PyTorch and the buffers of requests, and nearly no state. */
const EMPTY_MODEL = { layers: 16, width: 8, heads: 2 };
const SIZES = { kind: 'text', vocabularySize: 2_048 } as const satisfies DataSizes;
/** Both sides return freed tensors to the system, so that holes in the heap do not count as state. */
const ALLOCATOR = { MALLOC_MMAP_THRESHOLD_: '65536' };

/** The peak resident memory of each rank, after steps, an upload, a merge, a validation, a checkpoint and a resume. */
async function peaksOf(python: string, model: object, ranks: number, folder: string) {
  const file = {
    name: 'sharded',
    data: 'text.txt',
    model,
    batch: RANKS,
    context: 16,
    islands: 2,
    stop: { steps: 100 },
  };
  const job = resolveJob(parseRunFile(JSON.stringify(file), 'sharded.yaml'), 'sharded');
  const specs = parametersOf(modelOf(job, SIZES));
  const tokens = Uint32Array.from({ length: 10_000 }, (_, i) => (i * i) % SIZES.vocabularySize);
  const batches = batchesOf(streamOf(tokens), job.batch, job.context, 1);
  const env = { ...ALLOCATOR, ...(ranks === 1 ? CROWDED : crowdedRanks(python, folder)) };
  const said: string[] = [];
  const engine = await createPyTorchEngine(
    { kind: 'pytorch', python, device: 'cpu', gpus: ranks, env },
    { job, sizes: SIZES, threads: 1, exact: true, say: (sentence) => void said.push(sentence) },
    initializeParameters(specs, 1),
  );
  try {
    const [fragment] = fragmentsOf(modelOf(job, SIZES), { ...job.outer, fragments: 1 });
    const staging = new Staging(engine.buffers, [fragment!]);
    await engine.step(batches(0));
    await staging.capture(0);
    // The second merge arrives while the first is kept for validation.
    for (const id of [0, 1]) {
      for (let begin = 0; begin < fragment!.elements; begin += PIECE_ELEMENTS) {
        const piece = await staging.readCaptured(0, begin, Math.min(fragment!.elements, begin + PIECE_ELEMENTS));
        await staging.stage(0, id, begin, piece);
      }
      await engine.write(staging.staged(0, id), { kind: 'moved', from: staging.captured(0) });
      await staging.freeBefore(0, id);
    }
    const [store, trainer] = [checkpointFolder(folder), await staging.captureState(await engine.save())];
    await engine.step(batches(1));
    await engine.evaluate([batches(2)]);
    const exchange = { residuals: [], memories: [] };
    await saveIslandCheckpoint(store, { run: 'sharded', checkpoint: 'a', trainer, clocks: [], exchange });
    const saved = (await openIslandCheckpoint(store, 'sharded', 'a'))!;
    await engine.load(saved.trainer).finally(() => saved.close());
    const read = (pid: number, name: string): string => readFileSync(`/proc/${pid}/${name}`, 'utf8');
    const peaks = childPids()
      .filter((pid) => ranks === 1 || read(pid, 'cmdline').endsWith('\0rank\0'))
      .map((pid) => 1024 * Number(/VmHWM:\s+(\d+)/.exec(read(pid, 'status'))![1]));
    if (peaks.length !== ranks) throw new Error(`Found ${peaks.length} of ${ranks} ranks.`);
    if (ranks > 1 && !said.some((sentence) => sentence.includes(PRINTED.sharded.phrase)))
      throw new Error(`The ranks did not shard: ${said.join('; ')}`);
    return { peaks, parameters: countParameters(specs), optimizer: job.inner.optimizer };
  } finally {
    await engine.release();
  }
}

/** `pretraining.sharded-memory`: the largest of four ranks over a single rank, each without an empty model's memory. */
export async function shardedMemory(python: string): Promise<readonly Figure[]> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-sharded-'));
  const measured = async (ranks: number) => {
    const empty = await peaksOf(python, EMPTY_MODEL, ranks, folder);
    const { peaks, ...about } = await peaksOf(python, MODEL, ranks, folder);
    return { ...about, bytes: Math.max(...peaks) - Math.min(...empty.peaks), emptyBytes: Math.min(...empty.peaks) };
  };
  try {
    const [one, four] = [await measured(1), await measured(RANKS)];
    const [value, mb] = [four.bytes / one.bytes, (bytes: number) => Math.round(bytes / 1e6)];
    const note =
      `measured on CPU ranks: peak resident ${mb(four.bytes)} MB against ${mb(one.bytes)} MB, beyond ` +
      `${mb(four.emptyBytes)} and ${mb(one.emptyBytes)} MB with an empty model; ` +
      `${(one.parameters / 1e6).toFixed(0)} M parameters, ${one.optimizer}, with merge and checkpoint buffers`;
    return [
      { id: 'pretraining.sharded-memory', value, unit: '×', target: `≤ ${MAX_RATIO}`, met: value <= MAX_RATIO, note },
    ];
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}
