/**
 * `npm run bench flagship`: LoRA on SmolLM2-135M-Instruct, with the conversations of `npm run bench sft`.
 *
 * - hand-over: a default run that passes over five islands, against the same run on one.
 * - scaling-efficiency: one epoch shared by several islands, against shorter runs of one.
 *
 * Every run is cached, so the same command resumes after an interruption.
 */

import { execFileSync, fork } from 'node:child_process';
import path from 'node:path';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import type { Figure } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { sourceVersion, stored } from '../sft/cache.ts';
import { BASE, conversations, FULL, SHORT } from '../sft/material.ts';
import type { Arm } from './arm.ts';
import type { Outcome } from './islands.ts';
import { efficiencyFigure, handOverFigures } from './report.ts';

/** The last model is compared, because the best one depends on when a run happens to validate. */
const RUN = { model: { base: BASE, lora: {} }, checkpoints: { keepBest: false } };
const UNSAMPLED = { sample: { tokens: 1 } };
const SHORT_RUN = { ...RUN, batchSize: 1, stop: { steps: 24 } };

/** Within one epoch, more steps lower the loss. These conversations last for the steps. */
const SCALING = {
  full: { size: { ...FULL, train: 600 }, steps: 64, batchSize: 8, islands: [2, 4] },
  short: { size: { ...SHORT, train: 36 }, steps: 32, batchSize: 1, islands: [2] },
};
const SHARES_ALONE = [1, 1 / 2, 1 / 4];

/** Trains in a process of its own, whose CPU time is then that of one run. */
function trainApart(arm: Arm): Promise<Outcome> {
  return new Promise((resolve, reject) => {
    fork(path.join(import.meta.dirname, 'arm.ts'), [JSON.stringify(arm)])
      .once('message', (outcome) => resolve(outcome as Outcome))
      .once('close', (status) => reject(new Error(`the run in ${arm.work} exited with ${status}`)));
  });
}

export async function flagship(options: BenchOptions): Promise<boolean> {
  const python = findPyTorch();
  if (python === undefined || process.platform !== 'linux') {
    console.error('This benchmark needs Linux, and transformers for its data: run `npm run pytorch`.');
    return false;
  }
  // The package ships the dashboard. A source checkout would build it during the timed run.
  execFileSync(process.execPath, [path.join(PACKAGE_FOLDER, 'scripts/build/build-web.mjs')]);
  const version = sourceVersion();
  const run = (name: string, runFile: object, data: string, scenario: Arm['scenario']) => {
    console.error(`${name} …`);
    return stored(`flagship-${name}`, [version, runFile, data], (work) =>
      trainApart({ runFile, data, scenario, work }),
    );
  };

  const handOver = async ({ short }: BenchOptions) => {
    const { data } = await conversations(python, short ? SHORT : FULL);
    const runFile = short ? SHORT_RUN : RUN;
    // One-time costs, such as downloading and hashing the base on the host, must burden neither run.
    await run('warm-up', { ...SHORT_RUN, ...UNSAMPLED, stop: { steps: 1 }, evaluation: { tokens: 1 } }, data, 1);
    // Both run at once, and so under the same load of the machine.
    const [alone, passed] = await Promise.all([
      run('alone', runFile, data, 1),
      run('hand-overs', runFile, data, 'hand-overs'),
    ]);
    return handOverFigures(alone, passed, !short);
  };

  const scalingEfficiency = async ({ short }: BenchOptions) => {
    const { size, steps, batchSize, islands } = SCALING[short ? 'short' : 'full'];
    const { data } = await conversations(python, size);
    const runFileOf = (share: number) => ({ ...RUN, ...UNSAMPLED, batchSize, stop: { steps: share * steps } });
    const [alone, figures]: [Outcome[], Figure[]] = [[], []];
    for (const share of SHARES_ALONE) alone.push(await run('alone', runFileOf(share), data, 1));
    for (const count of islands)
      figures.push(efficiencyFigure(alone, await run(`${count}-islands`, runFileOf(1), data, count), count));
    return figures;
  };

  const sections = [
    { id: 'hand-over', figures: handOver },
    { id: 'scaling-efficiency', figures: scalingEfficiency },
  ];
  return runSections('flagship', sections, options);
}
