/**
 * `npm run bench flagship`: LoRA on SmolLM2-135M-Instruct, with the conversations of `npm run bench sft`.
 *
 * A default run that passes over five islands is compared with the same run on one.
 *
 * Every run is cached, so the same command resumes after an interruption.
 */

import { execFileSync, fork } from 'node:child_process';
import path from 'node:path';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { sourceVersion, stored } from '../sft/cache.ts';
import { BASE, conversations, FULL, SHORT } from '../sft/material.ts';
import type { Arm } from './arm.ts';
import type { Outcome } from './islands.ts';
import { handOverFigures } from './report.ts';

/** The last model is compared, because the best one depends on when a run happens to validate. */
const RUN = { model: { base: BASE, lora: {} }, checkpoints: { keepBest: false } };
const UNSAMPLED = { sample: { tokens: 1 } };
const SHORT_RUN = { ...RUN, batchSize: 1, stop: { steps: 24 } };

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
    // The run holds out its own validation split, which leaves whole batches.
    const size = short ? { ...SHORT, train: 17 } : { ...FULL, train: 53 };
    const data = (await conversations(python, size)).files.train;
    const runFile = short ? SHORT_RUN : RUN;
    // One-time costs, such as downloading and hashing the base on the host, must burden neither run.
    await run('warm-up', { ...SHORT_RUN, ...UNSAMPLED, stop: { steps: 1 }, evaluation: { tokens: 1 } }, data, 'alone');
    // Both run at once, and so under the same load of the machine.
    const [alone, passed] = await Promise.all([
      run('alone', runFile, data, 'alone'),
      run('hand-overs', runFile, data, 'hand-overs'),
    ]);
    return handOverFigures(alone, passed, !short);
  };

  return runSections('flagship', [{ id: 'hand-over', figures: handOver }], options);
}
