/**
 * `npm run bench flagship`: examples/flagship.yaml on four islands that follow simulated suns behind slow links, one of
 * which is killed, against transformers and PEFT on one machine.
 *
 * 1. The islands train with default settings. The suns decide how many examples that is.
 * 2. Trials of about that length choose PEFT's learning rate on the validation split.
 * 3. PEFT trains on at least as many examples of the same training split.
 * 4. `heliotrope eval --task` scores the base and both results on the test split.
 *
 * Every part is stored in .heliotrope/flagship, so the same command resumes after an interruption.
 */

import { mkdirSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { parse } from 'yaml';
import { readJson, writeFileAtomic } from '../../src/util/files.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { commitOf } from '../common/figure-cache.ts';
import { publish } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import type { BenchOptions } from '../common/sections.ts';
import { type BaselineSettings, FIRST_RATE, hasPeft, mergeBaseline, searchRate, trainBaseline } from './baseline.ts';
import { trainIslands } from './islands.ts';
import { costFigures, qualityFigures } from './report.ts';
import { heliotrope, scoreModel } from './scores.ts';

const EXAMPLES = path.join(PACKAGE_FOLDER, 'examples');
const CACHE = path.join(PACKAGE_FOLDER, '.heliotrope/flagship');
const LINK = { bitsPerS: 20e6, roundTripMs: 80, loss: 0 };
/** About as many examples per step as the islands that are awake have together. */
const BASELINE_BATCH = 16;

const DAY_S = 86_400;
const MIN_DAY_S = 20;
const FULL = { tuningSteps: 60, testItems: undefined };
const SHORT = { tuningSteps: 10, testItems: 100 };

interface Example {
  readonly name: string;
  readonly islands: number;
  readonly model: { readonly base: string; readonly lora: { readonly rank: number; readonly alpha: number } };
  readonly data: { readonly paths: string; readonly validationFraction: number };
  readonly tasks: readonly string[];
}

export async function flagship({ short, json }: BenchOptions) {
  const startedAt = new Date();
  const python = findPyTorch();
  if (python === undefined || !hasPeft(python)) {
    console.error('The baseline needs transformers and PEFT. Run `npm run pytorch`, or set HELIOTROPE_PYTHON.');
    return false;
  }
  const commit = commitOf();
  const work = path.join(CACHE, `${short ? 'short' : 'full'}-${commit?.slice(0, 12) ?? 'uncommitted'}`);
  if (commit === undefined) rmSync(work, { recursive: true, force: true });
  mkdirSync(work, { recursive: true });
  console.error(
    commit === undefined
      ? 'The sources have uncommitted changes, so the islands cannot resume after an interruption.'
      : `Finished parts are reused. Delete ${CACHE} to measure again.`,
  );
  const stored = async <T>(part: string, compute: () => Promise<T>): Promise<T> => {
    const file = path.join(work, `${part}.json`);
    if (readJson(file) === undefined) writeFileAtomic(file, JSON.stringify(await compute()));
    return readJson(file) as T;
  };

  const { tuningSteps, testItems } = short ? SHORT : FULL;
  // The benchmark scores the task itself, because it needs each item's result.
  const { tasks, ...example } = parse(readFileSync(path.join(EXAMPLES, 'flagship.yaml'), 'utf8')) as Example;
  const data = { ...example.data, paths: path.resolve(EXAMPLES, example.data.paths) };
  const base = short ? await stored('tiny-base', () => trainTinyBase(data.paths, work)) : example.model.base;
  const runFile = { ...example, data, model: { ...example.model, base }, ...(short ? { sequenceLength: 32 } : {}) };
  const settings: Omit<BaselineSettings, 'steps'> = {
    ...{ base, data: data.paths, heldOut: data.validationFraction, ...example.model.lora },
    ...{ batch: BASELINE_BATCH, seed: 1, threads: 1 },
  };
  const peft = (steps: number, rate: number) =>
    trainBaseline(python, { ...settings, steps }, rate, short ? work : CACHE);

  const first = await peft(tuningSteps, FIRST_RATE);
  // A simulated day lasts as long as a tuning trial, so that the run spans days on a machine of any speed.
  const speed = Math.round(DAY_S / Math.max(MIN_DAY_S, first.wallS));
  const homesFile = path.join(EXAMPLES, 'homes.yaml');
  const run = await stored('islands', () => trainIslands({ runFile, homesFile, speed, link: LINK }, work));
  rmSync(path.join(work, 'machines'), { recursive: true, force: true });
  const tuning = short ? [first] : await searchRate((rate) => peft(tuningSteps, rate));
  const steps = baselineSteps(run.examples, tuningSteps);
  const baseline = { ...(await peft(steps, tuning[0]!.rate)), examples: steps * BASELINE_BATCH };
  if (baseline.trained !== run.summary.trainedParameters)
    throw new Error(`PEFT trained ${baseline.trained} parameters, and the islands ${run.summary.trainedParameters}`);

  const score = (model: string) => {
    console.error(`scoring ${model} …`);
    return scoreModel(model, path.resolve(EXAMPLES, tasks[0]!), testItems);
  };
  const scores = {
    base: await stored('scores-base', () => score(base)),
    islands: await stored('scores-islands', () => score(run.folder)),
    peft: await stored('scores-peft', async () => {
      const merged = path.join(work, 'peft');
      await mergeBaseline(python, baseline, merged);
      return score(merged).finally(() => rmSync(merged, { recursive: true }));
    }),
  };
  const outcome = { commit: commit ?? 'unknown', run, baseline, tuning, scores };
  const figures = [...qualityFigures(scores, !short), ...costFigures(outcome)];
  publish('flagship', startedAt, figures, json);
  return true;
}

/** A trial with up to a tenth more examples than the islands had saves one more run, and favors the baseline. */
function baselineSteps(examples: number, tuningSteps: number): number {
  const steps = Math.ceil(examples / BASELINE_BATCH);
  return steps <= tuningSteps && tuningSteps <= 1.1 * steps ? tuningSteps : steps;
}

/** A stand-in for the pretrained model, which needs no download. @returns its folder */
async function trainTinyBase(data: string, work: string): Promise<string> {
  const file = path.join(work, 'tiny.yaml');
  const model = { layers: 2, width: 32, heads: 2 };
  writeFileAtomic(file, JSON.stringify({ data, model, context: 64, islands: 1, stop: { steps: 20 } }));
  rmSync(path.join(work, 'tiny'), { recursive: true, force: true });
  await heliotrope('train', file, '--engine', 'embedded', '--runs', work);
  return path.join(work, 'tiny');
}
