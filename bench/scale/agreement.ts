import { spawnSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { makeFolder } from '../../src/util/files.ts';
import type { Figure } from '../common/figures.ts';
import { runTrial } from '../quality/run-trial.ts';
import { base } from '../quality/trials.ts';
import { innerOf, jobsOf, keyOf, type Row, ruled } from './plan.ts';
import { prepare } from './prepare.ts';
import { readResults } from './report.ts';

/** Checks that islands.py and the production code reach the same loss over a few steps, up to rounding. */

const [RATE, SEED] = [0.03, 1];
const SHORT: Row = {
  model: 'small',
  steps: 24,
  batch: 16,
  islands: 2,
  rates: [RATE],
  momentum: 0.9,
  seeds: [SEED],
};
const EXACT = { innerSteps: 7, rate: 0.8, momentum: 0.7, codec: 'f32', errorFeedback: true } as const;
const ROWS = {
  'data-parallel': SHORT,
  'rounds, f32': { ...SHORT, outer: EXACT },
  'rounds, their mean': { ...SHORT, outer: { ...EXACT, tailAverage: 2 } },
  'rounds, int4': { ...SHORT, outer: { ...EXACT, codec: 'int4' } },
  'default rule': { ...ruled('small', [24, 16, 2], [1]), rates: [RATE], seeds: [SEED] },
} as const satisfies Readonly<Record<string, Row>>;

/** Loss tolerances: float32 rounding, and with low-bit codecs the quantization codes that rounding flips. */
const BOUNDS: Readonly<Record<keyof typeof ROWS, number>> = {
  'data-parallel': 1e-4,
  'rounds, f32': 1e-4,
  'rounds, their mean': 1e-4,
  'rounds, int4': 5e-3,
  'default rule': 5e-3,
};

export async function agreement(
  folder: string,
  python: string,
  script: string,
): Promise<readonly Figure[] | undefined> {
  // Never reuse results, because islands.py may have changed.
  rmSync(folder, { recursive: true, force: true });
  makeFolder(folder);
  prepare(folder, jobsOf(Object.values(ROWS)));
  if (spawnSync(python, [script, folder], { stdio: 'inherit' }).status !== 0) return undefined;
  const theirs = readResults(path.join(folder, 'results.jsonl'));
  const figures: Figure[] = [];
  for (const [name, row] of Object.entries(ROWS) as [keyof typeof ROWS, Row][]) {
    const ours = await runTrial(trialOf(row));
    const other = theirs.get(keyOf(row, RATE, SEED))!.test;
    const difference = Math.abs(ours.test - other);
    figures.push({
      id: `scale.agreement.${name.replaceAll(/[^a-z0-9]+/g, '-')}`,
      value: difference,
      unit: 'nats/token',
      target: `≤ ${BOUNDS[name]}`,
      met: difference <= BOUNDS[name],
      note: `${ours.test.toFixed(5)} vs. ${other.toFixed(5)} after ${row.steps} steps`,
    });
  }
  return figures;
}

function trialOf(row: Row) {
  const { model, steps, batch, islands, outer } = row;
  const { matrixDecay: matrix, embeddingDecay: embedding, ...rates } = innerOf(row, RATE);
  const inner = { kind: 'muon', ...rates, weightDecay: { matrix, embedding } } as const;
  const trial = { ...base(model, steps, islands), batch, seed: SEED, inner };
  if (outer === undefined) return { ...trial, who: 'together' as const };
  const { codec, ...rest } = outer;
  return { ...trial, outer: { ...rest, upCodec: codec, downCodec: codec } };
}
