/**
 * `npm run bench rates`: short learning-rate sweeps of `heliotrope train` on published models of several widths.
 * Plain text makes every token a target, which gives the least noise for the CPU time. Each trial is cached.
 *
 * The `wordnet` rows check the higher default of short runs on other data than those on which it was chosen.
 */

import { rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { Summary } from '../../src/report/summary.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { type Figure, publish } from '../common/figures.ts';
import { writeDefinitions } from '../common/wordnet.ts';
import { sourceVersion, stored } from './cache.ts';
import { BASE } from './material.ts';
import { canPinToCore, heliotrope } from './programs.ts';

const BASES = [
  { width: 576, base: 'HuggingFaceTB/SmolLM2-135M-Instruct' },
  { width: 768, base: 'distilbert/distilgpt2' },
  { width: 960, base: 'HuggingFaceTB/SmolLM2-360M-Instruct' },
  { width: 2_048, base: 'HuggingFaceTB/SmolLM2-1.7B-Instruct' },
] as const;

const SWEEPS = [
  { kind: 'lora', optimizer: 'muon', rates: [0.0015, 0.005, 0.015], maxWidth: 2_048 },
  { kind: 'lora', optimizer: 'adamw', rates: [0.0002, 0.002], maxWidth: 2_048 },
  // All weights of the widest model need 27 GB with AdamW.
  { kind: 'full', optimizer: 'adamw', rates: [0.00002, 0.0001, 0.0003], maxWidth: 960 },
] as const;

const SWEPT = BASES.flatMap(({ width, base }) =>
  SWEEPS.filter(({ maxWidth }) => width <= maxWidth).flatMap(({ kind, optimizer, rates }) =>
    rates.map((rate) => ({
      id: `rates.${width}.${kind}.${optimizer}.${rate}`,
      model: kind === 'lora' ? { base, lora: {} } : { base },
      inner: { optimizer, rate, warmUpSteps: 2 },
    })),
  ),
);

const STEPS = 12;
const COMMON = {
  data: path.join(PACKAGE_FOLDER, 'data/austen/persuasion.txt'),
  islands: 1,
  batch: 2,
  context: 32,
  stop: { steps: STEPS },
  outer: { innerSteps: STEPS },
  evaluation: { tokens: 384 },
  checkpoints: { keepBest: false },
  sample: { tokens: 1 },
};

/** A default run of 18 steps, at the learning rates of long and of short runs. */
const WORDNET = { data: { paths: 'train.jsonl', validation: 'validation.jsonl' }, model: BASE, sample: { tokens: 1 } };

const TRIALS = [
  ...SWEPT.map(({ id, ...settings }) => ({ id, base: settings.model.base, runFile: { ...COMMON, ...settings } })),
  ...[0.005, 0.01].map((rate) => ({
    id: `rates.wordnet.${rate}`,
    base: BASE,
    runFile: { ...WORDNET, inner: { rate } },
  })),
];

export async function rates(options: {
  readonly short: boolean;
  readonly json: string | undefined;
  readonly row: string | undefined;
}): Promise<boolean> {
  const startedAt = new Date();
  if (!canPinToCore()) return false;
  const pattern = new RegExp(options.row ?? (options.short ? '576.lora.muon' : ''));
  const trials = TRIALS.filter(({ id }) => pattern.test(id));
  if (trials.length === 0) {
    console.error(`--row ${options.row} matches none of ${TRIALS.map(({ id }) => id).join(', ')}.`);
    return false;
  }
  const version = sourceVersion();
  const figures: Figure[] = [];
  for (const { id, base, runFile } of trials) {
    const { before, after } = await stored('rate', [version, runFile], (folder) => train(runFile, folder));
    const note = `validation loss of ${base}, from ${before!.toFixed(3)}`;
    console.error(`${id}: ${after!.toFixed(3)}, ${note}`);
    figures.push({ id, value: after!, unit: 'nats/token', target: null, met: null, note });
  }
  publish('rates', startedAt, figures, options.json);
  return true;
}

async function train(runFile: object, folder: string): Promise<Summary['validationLoss']> {
  writeFileSync(path.join(folder, 'trial.yaml'), JSON.stringify(runFile));
  writeDefinitions(path.join(folder, WORDNET.data.paths), [0, 48]);
  writeDefinitions(path.join(folder, WORDNET.data.validation), [200, 264]);
  try {
    return (await heliotrope<Summary>(folder, 'train', 'trial.yaml', '--engine', 'embedded', '--device', 'cpu'))
      .validationLoss;
  } finally {
    for (const large of ['runs', 'home']) rmSync(path.join(folder, large), { recursive: true, force: true });
  }
}
