/**
 * `npm run bench sft`: `heliotrope train` with default settings beside TRL's SFTTrainer, on one CPU thread.
 *
 * 1. conversations.py writes the training, validation and test files.
 * 2. baseline.py trains with TRL in the faster precision, until the best learning rate on the validation file is found.
 * 3. our-run.ts trains on the same files.
 * 4. score.py scores the base and both results with transformers.
 *
 * The section `effects` changes one setting at a time, and scores each result on the validation file.
 * Every part is cached, so the same command resumes after an interruption.
 */

import { spawnSync } from 'node:child_process';
import path from 'node:path';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { fastestCpuPrecision } from '../common/cpu-precision.ts';
import { type Figure, median } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import { searchRate } from '../common/search-rate.ts';
import { type BenchOptions, runSections } from '../common/sections.ts';
import { pythonWithTrl } from '../rl/programs.ts';
import { sourceVersion, stored } from './cache.ts';
import { BASE, conversations, type Files, FULL, SHORT } from './material.ts';
import { trainAndExport } from './our-run.ts';
import { canPinToCore, script } from './programs.ts';
import {
  bestOf,
  figure,
  lossChange,
  lossGap,
  meanLoss,
  type Scores,
  sum,
  type Training,
  timeToLoss,
} from './report.ts';

/** Heliotrope's defaults, which TRL is given. */
const SHARED = { rank: 8, alpha: 16, epochs: 3, batch: 8 };
/** TRL's first learning rate. */
const FIRST_RATE = 0.002;

/** The learning rate of longer runs, with which the other settings were chosen. */
const REFERENCE = { inner: { learningRate: 0.005 } };
/** Run files that differ from the reference in one setting. */
const EFFECTS: Readonly<Record<string, object>> = {
  'double-rate': { inner: { learningRate: 0.01 } },
  adamw: { inner: { optimizer: 'adamw' } },
  'no-warm-up': { inner: { ...REFERENCE.inner, warmupSteps: 0 } },
  'half-batch': { ...REFERENCE, batchSize: 4 },
  'float32-base': { ...REFERENCE, model: { base: BASE, lora: {}, quantization: 'none' } },
};

interface Setup {
  /** A Python with TRL. */
  readonly python: string;
  readonly version: string;
  readonly files: Files;
  /** The tokens of each training conversation. */
  readonly lengths: readonly number[];
}

export async function sft(options: BenchOptions): Promise<boolean> {
  const python = canPinToCore() ? await installTrl() : undefined;
  if (python === undefined) return false;
  const setup = { python, version: sourceVersion(), ...(await conversations(python, options.short ? SHORT : FULL)) };
  console.error(`The conversations are in ${path.dirname(setup.files.train)}.`);
  const sections = [
    { id: 'trl', figures: () => compareWithTrl(setup, options.short) },
    { id: 'effects', figures: () => separateEffects(setup, options.short) },
  ];
  return runSections('sft', sections, options);
}

async function compareWithTrl(setup: Setup, short: boolean): Promise<readonly Figure[]> {
  const { python, files, lengths } = setup;
  const { train, validation, test } = files;
  const { precision, note } = await stored('precision', BASE, () => fastestCpuPrecision(python, BASE));
  const trial = async (rate: number) => {
    console.error(`TRL at learning rate ${rate} …`);
    const settings = { base: BASE, train, validation, precision, ...SHARED, rate };
    const run = await script<Training>(python, 'baseline', settings);
    return { ...run, rate, validationLoss: bestOf(run).loss };
  };
  const trials = short ? [await trial(FIRST_RATE)] : await searchRate(FIRST_RATE, trial);
  const trl = trials[0]!;
  const ours = await trainAndValidate(setup, 'defaults', {});
  if (ours.trained !== trl.trained)
    throw new Error(`TRL trained ${trl.trained} parameters, and Heliotrope ${ours.trained}`);
  if (bestOf(ours).tokens !== bestOf(trl).tokens)
    throw new Error(`TRL validated on ${bestOf(trl).tokens} tokens, and Heliotrope on ${bestOf(ours).tokens}`);

  console.error('scoring …');
  const baseScores = await script<Scores>(python, 'score', { base: BASE, data: test });
  const trlScores = await script<Scores>(python, 'score', { base: BASE, data: test, adapter: trl.folder });
  const ourScores = await script<Scores>(python, 'score', { base: ours.model, data: test });
  // Validation during training uses the quantized base. The delivered files exist when the command ends.
  const delivered = { ...bestOf(ours), loss: meanLoss(ours.validation), cpuS: ours.cpuS };
  const spread = `${Math.min(...lengths)} to ${Math.max(...lengths)}, median ${median(lengths)}`;
  return [
    lossGap(ourScores, trlScores),
    timeToLoss({ ...ours, curve: [...ours.curve, delivered] }, trl),
    figure('time.ratio', ours.cpuS / trl.cpuS, '×', 'whole commands, without tuning'),
    figure('cpu', ours.cpuS, 's', `${ours.curve.at(-1)!.step} steps`),
    figure('trl.cpu', trl.cpuS, 's', `${trl.curve.at(-1)!.step} steps; ${note}`),
    figure('test-loss', meanLoss(ourScores), 'nats/token', ours.note),
    figure('trl.test-loss', meanLoss(trlScores), 'nats/token', trl.note),
    figure('base.test-loss', meanLoss(baseScores), 'nats/token', `${sum(baseScores.targets)} target tokens`),
    figure('validation-loss', delivered.loss, 'nats/token', `${delivered.tokens} target tokens`),
    ...trials.map(({ rate, validationLoss }) => figure(`trl.validation-loss.${rate}`, validationLoss, 'nats/token')),
    figure('tokens', sum(lengths), 'tokens', `${lengths.length} conversations of ${spread}`),
  ];
}

async function separateEffects(setup: Setup, short: boolean): Promise<readonly Figure[]> {
  const reference = await trainAndValidate(setup, 'reference', REFERENCE);
  const figures: Figure[] = [];
  for (const [name, changes] of Object.entries(EFFECTS).slice(0, short ? 1 : undefined)) {
    const { validation } = await trainAndValidate(setup, name, changes);
    figures.push(lossChange(`effect.${name}`, validation, reference.validation));
  }
  return figures;
}

/** Trains with Heliotrope, and lets transformers score the exported model on the validation file. */
async function trainAndValidate({ python, version, files }: Setup, name: string, changes: object) {
  console.error(`Heliotrope, ${name} …`);
  const run = await stored('heliotrope', [version, files, changes], (folder) => trainAndExport(files, changes, folder));
  const model = path.join(run.folder, 'model');
  const validation = await script<Scores>(python, 'score', { base: model, data: files.validation });
  console.error(`  validation loss ${meanLoss(validation).toFixed(4)}; the run is in ${run.folder}`);
  return { ...run, model, validation };
}

/** @returns a Python with TRL, or undefined after the installer has printed an error */
function installTrl(): Promise<string | undefined> {
  if (findPyTorch() === undefined)
    spawnSync(process.execPath, [path.join(PACKAGE_FOLDER, 'scripts/install/pytorch.mjs')], { stdio: 'inherit' });
  return pythonWithTrl();
}
