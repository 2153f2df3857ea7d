/** What verification costs the host: its share of a job's operations, and one check of a large base. */

import { GradientEngine } from '../../src/coordinator/run/verification/steps/gradient-engine.ts';
import { ANSWER_SIGNATURE_BYTES, packGradients } from '../../src/exchange/protocol/step-checks.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';
import type { Figure } from '../common/figures.ts';
import { watchPeaks } from '../memory/process-peaks.ts';
import { descendantsCpuS } from '../sft/cpu-time.ts';
import { batchesFrom } from './gradients.ts';
import { chancesOf, ONE_HOUR_JOBS, RELIABILITY } from './jobs.ts';
import { openWorkbench } from './workbench.ts';

const MAX_PERCENT = 2;
const LARGE = { base: 'HuggingFaceTB/SmolLM2-1.7B', tokens: 32 };

/** For a new provider, who is challenged most. */
export function hostCost(): readonly Figure[] {
  const figures = ONE_HOUR_JOBS.map((job) => {
    const checks = chancesOf(job, RELIABILITY.newcomer).reduce((sum, chance) => sum + chance);
    const value = (100 * checks * job.verifierFactor) / (job.steps * job.microBatches);
    const answers = `${((checks * job.answerBytes) / 1e9).toFixed(1)} GB of answers`;
    const note = `calculated; ${checks.toFixed(0)} of ${job.steps} steps, one micro-batch of ${job.microBatches}; ${answers}`;
    return { id: `verification.host-cost.${job.id}`, value, unit: '%', target: null, met: null, note };
  });
  const value = Math.max(...figures.map((figure) => figure.value));
  const target = { target: `≤ ${MAX_PERCENT}`, met: value <= MAX_PERCENT };
  return [{ id: 'verification.host-cost', value, unit: '%', ...target, note: 'calculated; the larger' }, ...figures];
}

/** Two checks on one thread. The first includes the start of Python. The memory and CPU time need Linux. */
export async function largeCheck(python: string): Promise<readonly Figure[]> {
  const workbench = await openWorkbench(python, LARGE.base, LARGE.tokens);
  const { run, pyTorch, initial: weights } = workbench;
  const batches = [batchesFrom(workbench, 'moby-dick/moby-dick.txt')({ ...LARGE, targets: LARGE.tokens }, 0)];
  const numerics = { engine: 'pytorch', precision: 'bfloat16', base: 'none' } as const;
  const verifier = new GradientEngine(new NodeTrainerPlatform());
  const stopWatching = watchPeaks(process.pid);
  const timedCheck = async () => {
    const [startMs, startCpuS] = [performance.now(), descendantsCpuS()];
    const result = await verifier.recompute(run, { numerics, weights, batches, rows: [], place: 0, seed: 0 }, pyTorch);
    return { ...result, wallS: (performance.now() - startMs) / 1_000, cpuS: descendantsCpuS() - startCpuS };
  };
  const [first, { gradient, lossSum, wallS, cpuS }] = [await timedCheck(), await timedCheck()];
  const { total, command } = stopWatching();
  await verifier.release();
  const bytes = ANSWER_SIGNATURE_BYTES + weights.byteLength + packGradients([{ rows: [0], gradient }]).byteLength;
  const time = `${LARGE.tokens} tokens; ${wallS.toFixed(0)} s on the clock; ${first.cpuS.toFixed(0)} CPU s with the start`;
  return [
    { id: 'time', value: cpuS, unit: 'CPU s', note: `${time}; loss ${(lossSum / LARGE.tokens).toFixed(2)}` },
    { id: 'bytes', value: bytes / 1e6, unit: 'MB', note: 'the answer that the island uploads' },
    { id: 'memory', value: (total - command) / 1e9, unit: 'GB', note: "Python's peak; the base stays on disk" },
  ].map((figure) => ({ ...figure, id: `verification.check-1.7b.${figure.id}`, target: null, met: null }));
}
