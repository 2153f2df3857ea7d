/** Tunes and trains the one-machine baseline (baseline.py). Every trial is cached, so an interrupted search resumes. */

import { spawn, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { validationLines } from '../common/record-split.ts';

const SCRIPT = path.join(import.meta.dirname, 'baseline.py');
export const FIRST_RATE = 0.002;
const MAX_TRIALS = 6;

export interface BaselineSettings {
  readonly base: string;
  /** JSON Lines of prompts and completions, which are split as a run splits them. */
  readonly data: string;
  readonly heldOut: number;
  readonly rank: number;
  readonly alpha: number;
  readonly batch: number;
  readonly steps: number;
  readonly seed: number;
  readonly threads: number;
}

export interface Trial {
  readonly rate: number;
  /** Holds the adapters. */
  readonly folder: string;
  readonly validationLoss: number;
  /** Of the training steps alone. */
  readonly wallS: number;
  readonly cpuS: number;
  /** The number of trainable parameters. */
  readonly trained: number;
  readonly versions: string;
}

/**
 * Halves or doubles the learning rate until both neighbors of the best one have a higher validation loss.
 * @returns all trials, best first
 */
export async function searchRate<T extends Pick<Trial, 'rate' | 'validationLoss'>>(
  train: (rate: number) => Promise<T>,
): Promise<readonly T[]> {
  const trials: T[] = [];
  for (let rate: number | undefined = FIRST_RATE; rate !== undefined; ) {
    if (trials.length === MAX_TRIALS) throw new Error(`no best learning rate was found in ${MAX_TRIALS} trials`);
    trials.push(await train(rate));
    const best = trials.sort((a, b) => a.validationLoss - b.validationLoss)[0]!.rate;
    rate = [best / 2, best * 2].find((next) => !trials.some((trial) => trial.rate === next));
  }
  return trials;
}

/** Trains with one learning rate, unless `cache` has the result for these settings, data and script. */
export async function trainBaseline(
  python: string,
  { data, heldOut, ...rest }: BaselineSettings,
  rate: number,
  cache: string,
): Promise<Trial> {
  const text = readFileSync(data, 'utf8');
  const held = await validationLines(rest.base, data, heldOut);
  const key = JSON.stringify([readFileSync(SCRIPT, 'utf8'), text, held, rate, Object.entries(rest).toSorted()]);
  const folder = path.join(cache, `baseline-${createHash('sha256').update(key).digest('hex').slice(0, 12)}`);
  const result = path.join(folder, 'result.json');
  if (!existsSync(result)) {
    mkdirSync(folder, { recursive: true });
    const files = { train: path.join(folder, 'train.jsonl'), validation: path.join(folder, 'validation.jsonl') };
    const lines = text.trimEnd().split('\n');
    writeFileSync(files.train, lines.filter((_, i) => !held.includes(i)).join('\n'));
    writeFileSync(files.validation, lines.filter((_, i) => held.includes(i)).join('\n'));
    await run(python, 'train', JSON.stringify({ ...rest, ...files, rate }), folder);
  }
  const trial = { rate, folder, ...JSON.parse(readFileSync(result, 'utf8')) } as Trial;
  console.error(
    `PEFT, ${rest.steps} steps at learning rate ${rate}: validation loss ${trial.validationLoss.toFixed(4)}`,
  );
  return trial;
}

/** Whether `python` has PEFT, which depends on transformers. */
export const hasPeft = (python: string): boolean =>
  spawnSync(python, ['-c', 'import importlib.metadata as m; m.version("peft")'], { stdio: 'ignore' }).status === 0;

/** Writes a trial's model in the Hugging Face layout. */
export const mergeBaseline = (python: string, trial: Trial, folder: string): Promise<void> =>
  run(python, 'merge', trial.folder, folder);

async function run(python: string, ...args: readonly string[]): Promise<void> {
  const child = spawn(python, [SCRIPT, ...args], { stdio: ['ignore', 'ignore', 'inherit'] });
  const kill = (): void => void child.kill();
  process.once('exit', kill);
  const [status] = await once(child, 'close');
  process.off('exit', kill);
  if (status !== 0) throw new Error(`the PEFT baseline exited with ${status}; see its error above`);
}
