/** What verification costs an island: single steps, and a whole run at an emulated GPU's speed. */
import { createHash } from 'node:crypto';
import path from 'node:path';
import { RetainedSteps } from '../../src/island/features/verification/retained-steps.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { type Figure, median } from '../common/figures.ts';
import { record } from '../utilization/cluster.ts';
import { sharesOf } from '../utilization/shares.ts';
import { batchesFrom } from './gradients.ts';
import { ONE_HOUR_JOBS } from './jobs.ts';
import { CALIBRATION } from './studies.ts';
import { type Arithmetic, CACHE, openWorkbench, startIsland } from './workbench.ts';

const MAX_PERCENT = 3;
/** An eighth of the default step, for the same weights to copy and hash. */
const STEP_TOKENS = 256;
/** As in bench/utilization. */
const GPU = { tokensPerS: 30_000, steps: 1_250_000 };

const figureOf = (id: string, value: number, note: string): Figure => ({
  ...{ id: `verification.${id}`, value, unit: '%', note },
  ...{ target: `≤ ${MAX_PERCENT}`, met: value <= MAX_PERCENT },
});

const REAL: Arithmetic = { engine: 'embedded', precision: 'float32', base: 'int8' };
const emulated = (stepS: number): Arithmetic => ({
  ...{ engine: 'pytorch', precision: 'float32', base: 'none' },
  env: {
    PYTHONPATH: path.join(import.meta.dirname, '../utilization/device'),
    BENCH_TOKENS_PER_S: String(STEP_TOKENS / stepS),
  },
});

/** Single steps of two engines in turn. One of them records, hashes and retains each step. */
export async function stepOverhead(python: string, short: boolean): Promise<readonly Figure[]> {
  const workbench = await openWorkbench(python, CALIBRATION.base, STEP_TOKENS);
  const batchOf = batchesFrom(workbench, CALIBRATION.text);
  const measure = async (id: string, arithmetic: Arithmetic, pairs: number, method: string): Promise<Figure> => {
    const engines = [await startIsland(workbench, arithmetic, false), await startIsland(workbench, arithmetic)];
    const retained = new RetainedSteps(() => engines[1]!.buffers);
    const stepsMs: [number[], number[]] = [[], []];
    // The first step of each engine allocates its buffers.
    for (let step = -1; step < pairs; step++) {
      const batch = batchOf({ tokens: STEP_TOKENS, targets: STEP_TOKENS }, step);
      for (const side of step % 2 === 0 ? [0, 1] : [1, 0]) {
        const startMs = performance.now();
        const { record } = await engines[side]!.step(batch);
        if (record !== undefined) await retained.free([(await retained.retain(record, step)).handle]);
        if (step >= 0) stepsMs[side]!.push(performance.now() - startMs);
      }
    }
    for (const engine of engines) await engine.release();
    const percents = stepsMs[0].map((plainMs, i) => 100 * (stepsMs[1][i]! / plainMs - 1));
    const range = `${Math.min(...percents).toFixed(1)} to ${Math.max(...percents).toFixed(1)} %`;
    const note = `${method}; ${pairs} pairs of steps of ${median(stepsMs[0]).toFixed(0)} ms; ${range}`;
    return figureOf(`island-overhead.${id}`, median(percents), note);
  };
  const large = ONE_HOUR_JOBS[0]!;
  const likeLargeS = (large.stepS * workbench.initial.byteLength) / large.answerBytes;
  const pairs = short ? 7 : 25;
  return [
    await measure('cpu', REAL, pairs, `embedded engine, ${STEP_TOKENS} tokens`),
    await measure('like-8b', emulated(likeLargeS), pairs, 'emulated, with the bytes per second of the 8 B job'),
  ];
}

/** Merged tokens per second of a new provider's island, against those of an island that is not verified. */
export async function gpuOverhead(python: string, short: boolean): Promise<readonly Figure[]> {
  const runFile = {
    model: { base: 'HuggingFaceTB/SmolLM2-135M', lora: {} },
    data: path.join(PACKAGE_FOLDER, 'data/austen/*.txt'),
    stop: { steps: GPU.steps, minutes: 10 },
  };
  const cluster = { runFile, slowdowns: [1], link: undefined, python, tokensPerS: GPU.tokensPerS };
  const times = short ? { warmUpS: 20, minS: 40 } : { warmUpS: 60, minS: 120 };
  const shares: [number[], number[]] = [[], []];
  let passed = 0;
  for (let pair = 0; pair < (short ? 1 : 3); pair++)
    for (const [side, isVerified] of [false, true].entries()) {
      const traceFile = path.join(CACHE, `${isVerified ? 'verified' : 'unverified'}.trace.json`);
      const { merges, spans, passedChecks } = await record({ ...cluster, ...times, traceFile, isVerified });
      if (isVerified && passedChecks === 0) throw new Error('The island was not verified.');
      const { merged, activities } = sharesOf(0, merges, spans[0]!, GPU.tokensPerS);
      console.error(`  ${[...activities].map(([name, share]) => `${name} ${(100 * share).toFixed(1)} %`).join(', ')}`);
      shares[side]!.push(merged);
      passed += passedChecks;
    }
  const [plain, verified] = shares.map(median) as [number, number];
  const busy = `the device is busy ${(100 * verified).toFixed(1)} % of the time, against ${(100 * plain).toFixed(1)} %`;
  const note = `emulated; ${busy}; ${passed} checks; this CPU hashes ${hashedMbPerS().toFixed(0)} MB/s on one core`;
  return [figureOf('island-overhead', 100 * (plain / verified - 1), note)];
}

function hashedMbPerS(): number {
  const [bytes, startMs] = [new Uint8Array(50e6).fill(1), performance.now()];
  createHash('sha256').update(bytes).digest();
  return bytes.length / 1e3 / (performance.now() - startMs);
}
