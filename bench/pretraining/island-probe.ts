/**
 * Loaded into an island with `--import`. Appends the rows of each step and the extent of each update to the file that
 * BENCH_ACTIVITY_FILE names, so that no figure depends on the host's ledger, and work that a kill destroys is counted.
 *
 * It also sets the island's speed: a step lasts at least BENCH_MIN_STEP_MS, and then BENCH_SLOWDOWN times as long.
 */
import { createHash } from 'node:crypto';
import { appendFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Batch } from '../../src/data/batches.ts';
import { FragmentSync } from '../../src/island/core/session/fragment-sync.ts';
import { LocalTrainer } from '../../src/island/trainer/local-trainer.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';
import type { Activity } from './audit.ts';

const { BENCH_ACTIVITY_FILE, BENCH_SLOWDOWN = '1', BENCH_MIN_STEP_MS = '0' } = process.env;
const record = (activity: Activity): void => appendFileSync(BENCH_ACTIVITY_FILE!, `${JSON.stringify(activity)}\n`);

function rowsOf({ input, shape: [rows = 1] }: Batch): readonly string[] {
  const length = input.length / rows;
  return Array.from({ length: rows }, (_, row) =>
    createHash('sha256')
      .update(input.subarray(row * length, (row + 1) * length))
      .digest('base64url')
      .slice(0, 12),
  );
}

const { step } = Trainer.prototype;
let rows: readonly string[] = [];
Trainer.prototype.step = function (...batches) {
  rows = batches.flatMap(rowsOf);
  return step.call(this, ...batches);
};

const { step: islandStep, snapshot, snapshotInto } = LocalTrainer.prototype;
LocalTrainer.prototype.step = async function (...given) {
  const startMs = performance.now();
  const result = await islandStep.apply(this, given);
  if (result === null) return result;
  const tookMs = performance.now() - startMs;
  await sleep(Number(BENCH_SLOWDOWN) * Math.max(tookMs, Number(BENCH_MIN_STEP_MS)) - tookMs);
  record({ kind: 'step', rows });
  return result;
};
LocalTrainer.prototype.snapshot = function (...given) {
  record({ kind: 'snapshot' });
  return snapshot.apply(this, given);
};
LocalTrainer.prototype.snapshotInto = function (...given) {
  record({ kind: 'snapshot' });
  return snapshotInto.apply(this, given);
};

const { contribute } = FragmentSync.prototype;
FragmentSync.prototype.contribute = async function (effect) {
  await contribute.call(this, effect);
  record({ kind: 'update', round: effect.content.round, steps: effect.content.steps });
};
