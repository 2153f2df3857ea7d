/**
 * `npm run bench flagship`: default LoRA runs of SmolLM2-135M-Instruct on changing islands, each against one island.
 *
 * - `hand-over`: the run passes over five islands, with the conversations of bench/sft/conversations.py.
 * - `two-join`: in 18 steps on WordNet definitions, two islands join after the first round.
 * - `join-and-kill`: in 102 steps on such definitions, one of three islands joins late, and one is killed.
 * - `two-join-epochs`, `join-and-kill-epochs`: the same steps in the default three epochs, keeping the best model.
 *
 * Every run is cached, so the same command resumes after an interruption.
 */

import { fork } from 'node:child_process';
import path from 'node:path';
import { findPyTorch } from '../common/pytorch.ts';
import { buildDashboard } from '../common/run-folder.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { type Definition, writeDefinitions } from '../common/wordnet.ts';
import { sourceVersion, stored } from '../sft/cache.ts';
import { BASE, conversations, FULL, SHORT } from '../sft/material.ts';
import type { Arm } from './arm.ts';
import type { Outcome } from './islands.ts';
import { changingFigure, handOverFigures } from './report.ts';

const DEFAULT_RUN = { model: { base: BASE, lora: {} } };
/** The last model is compared, because the best one depends on when a run happens to validate. */
const RUN = { ...DEFAULT_RUN, checkpoints: { keepBest: false } };
/** Further epochs overfit. Their last model favors slow learning, and their best one can precede the changes. */
const ONE_EPOCH = { ...RUN, stop: { epochs: 1 } };
const UNSAMPLED = { sample: { tokens: 1 } };
const SHORT_RUN = { ...RUN, batchSize: 1, stop: { steps: 24 } };

const FILES = { paths: 'train.jsonl', validation: 'validation.jsonl' };
const HELD_OUT = [1_000, 1_128] as const;

/** The definition is the answer, because a category would give each conversation only a few target tokens. */
const conversationOf = ({ prompt, completion }: Definition): object => ({
  messages: [
    { role: 'user', content: `Define a noun of the category${completion}.` },
    { role: 'assistant', content: prompt.replace(/ Category:$/, '') },
  ],
});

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
  buildDashboard();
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

  const changing = (
    id: string,
    scenario: Arm['scenario'],
    settings: object,
    count: number,
    seeds: readonly number[],
  ) => ({
    id,
    async figures() {
      const { folder } = await stored('flagship-definitions', [version, count], (out) => {
        writeDefinitions(path.join(out, FILES.paths), [0, count], conversationOf);
        writeDefinitions(path.join(out, FILES.validation), HELD_OUT, conversationOf);
        return {};
      });
      const data = path.join(folder, FILES.paths);
      const pairs: (readonly [Outcome, Outcome])[] = [];
      for (const seed of seeds) {
        const runFile = { ...settings, data: FILES, seed, ...UNSAMPLED };
        pairs.push(await Promise.all([run('alone', runFile, data, 'alone'), run(scenario, runFile, data, scenario)]));
      }
      return [changingFigure(id, pairs)];
    },
  });

  const sections = [
    { id: 'hand-over', figures: handOver },
    changing('two-join', 'two-join', ONE_EPOCH, 144, [1, 2]),
    changing('join-and-kill', 'join-and-kill', ONE_EPOCH, 816, [1]),
    // The learning rate of longer runs. At the higher default of so short a run, the best model can precede the joins.
    changing('two-join-epochs', 'two-join', { ...DEFAULT_RUN, inner: { learningRate: 0.005 } }, 48, [1, 2]),
    changing('join-and-kill-epochs', 'join-and-kill', DEFAULT_RUN, 272, [1]),
  ];
  // Only the hand-over has a short form.
  const only = options.short && options.only.length === 0 ? ['hand-over'] : options.only;
  return runSections('flagship', sections, { ...options, only });
}
