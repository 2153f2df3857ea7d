import { createHash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import type { RlRecord } from '../../src/coordinator/core/feature-state/rl-state.ts';
import { fetchHubModel, placeOfModel, resolveModelName } from '../../src/data/hub/model.ts';
import { writeFileAtomic } from '../../src/util/files.ts';
import { FigureCache } from '../common/figure-cache.ts';
import { type Figure, publish } from '../common/figures.ts';
import { type BenchOptions, chosen } from '../common/sections.ts';
import { type CheckResult, checkCheaters, KINDS } from './cheaters.ts';
import { measureGeneration } from './generation.ts';
import { type IslandsResult, LINK, trainOnIslands } from './islands.ts';
import { endPrograms, heliotrope, outputOf, pythonWithTrl, script } from './programs.ts';
import { BATCH, CACHE, FULL, MAX_TOKENS, runFileOf, type Settings, trlSettingsOf } from './settings.ts';
import { prompts, writePrompts } from './task.ts';
import { prepareTinyBase, TINY, trainWithStaleness } from './tiny.ts';

/**
 * `npm run bench rl`: GRPO on islands against TRL on one machine, with the same settings and as many rollouts.
 * Results are kept by settings in `.heliotrope/rl`, so an interrupted benchmark resumes. Delete them to measure again.
 */

const PARTS = ['trl', 'islands', 'cheaters', 'staleness', 'generation'] as const;
const STALENESS_BOUNDS = [0, 2, 8];
const CHECKED_PROMPTS = 16;

export async function rl({ short, json, only }: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  if (
    chosen(
      PARTS.map((id) => ({ id })),
      only,
    ) === undefined
  )
    return false;
  const wants = (part: (typeof PARTS)[number]): boolean => only.length === 0 || only.includes(part);
  process.once('exit', endPrograms);
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1));
  const python = await pythonWithTrl();
  if (python === undefined) {
    console.error('This benchmark needs PyTorch. Install it: npm run pytorch');
    return false;
  }
  if (short || wants('staleness')) await prepareTinyBase();
  const comparison = new Comparison(short ? TINY : FULL, python);
  console.error(`keeping results in ${comparison.folder}`);
  const figures: Figure[] = [];
  if (wants('trl')) figures.push(await comparison.trl());
  if (wants('islands')) figures.push(...(await comparison.onIslands()));
  if (wants('trl') && wants('islands')) figures.push(await comparison.gap());
  if (wants('cheaters')) figures.push(...(await comparison.cheaters()).map(checkFigure));
  if (wants('staleness')) for (const bound of STALENESS_BOUNDS) figures.push(await stalenessFigure(bound));
  if (wants('generation')) figures.push(...(await generationFigures(short)));
  // The targets are for the real model.
  publish('rl', startedAt, short ? figures.map((each) => ({ ...each, target: null, met: null })) : figures, json);
  return true;
}

/** Both sides' runs for one choice of settings. One program scores all their models on the test prompts. */
class Comparison {
  readonly folder: string;
  readonly #settings: Settings;
  readonly #python: string;

  constructor(settings: Settings, python: string) {
    this.folder = folderOf(settings);
    this.#settings = settings;
    this.#python = python;
    writePrompts(this.folder);
  }

  async trl(): Promise<Figure> {
    const { folder } = this;
    const result = path.join(folder, 'result.json');
    writeFileSync(path.join(folder, 'settings.json'), JSON.stringify(trlSettingsOf(this.#settings)));
    if (!existsSync(result)) await outputOf(script(this.#python, 'trl_baseline.py', folder));
    const { validation } = JSON.parse(readFileSync(result, 'utf8')) as { validation: [number, number][] };
    const note = `${this.#settings.steps * BATCH} rollouts; validation ${curve(validation)}`;
    return figure('reward.trl', await this.#test('adapter'), '%', note);
  }

  async onIslands(): Promise<readonly Figure[]> {
    const { summary, records, goneAt, pausedAt, bytesPerVersion } = await this.#islands();
    const [before, after] = [await this.#test(), await this.#test('islands-adapter')];
    const { accepted, rejected, stale } = summary.rl!.groups;
    const validation = validationsIn(records).map(({ runStep, reward }) => [runStep, reward] as const);
    const failures = Number(goneAt !== null) + Number(pausedAt !== null);
    const traffic = `downloaded behind ${LINK.bitsPerS / 1e6} Mbit/s; uploaded: ${Math.round(bytesPerVersion?.up ?? 0)} B`;
    return [
      figure('reward.base', before, '%', `${prompts().test.length} test prompts, greedy`),
      figure(
        'reward.islands',
        after,
        '%',
        `${accepted} groups trained, ${stale} dropped; validation ${curve(validation)}`,
      ),
      figure('reward-gain', after - before, 'points', '', ['≥ 30', after - before >= 30]),
      figure('staleness.mean', meanStaleness(records), 'versions', 'of the rollouts that the islands trained on'),
      figure('failures-survived', failures, 'islands', `killed at step ${goneAt}, paused at step ${pausedAt}`, [
        '2',
        failures === 2,
      ]),
      figure('honest-groups-rejected', rejected, 'groups', `of ${accepted + rejected} in the run`, [
        '0',
        rejected === 0,
      ]),
      ...(bytesPerVersion === null ? [] : [figure('bytes-per-version', bytesPerVersion.down / 1e6, 'MB', traffic)]),
    ];
  }

  async gap(): Promise<Figure> {
    const gap = (await this.#test('adapter')) - (await this.#test('islands-adapter'));
    return figure('gap-to-trl', gap, 'points', 'TRL minus islands; one seed each', ['≤ 3', gap <= 3]);
  }

  cheaters(): Promise<readonly CheckResult[]> {
    return cached(path.join(this.folder, 'cheaters.json'), async () => {
      await this.#islands();
      const base = resolveModelName(this.#settings.base, '');
      await fetchHubModel(base);
      const rows = prompts().test.slice(0, CHECKED_PROMPTS);
      return checkCheaters(placeOfModel(base, ''), path.join(this.folder, 'islands-adapter'), rows);
    });
  }

  async #islands(): Promise<IslandsResult> {
    const { folder } = this;
    const result = await cached(path.join(folder, 'islands.json'), () => trainOnIslands(this.#settings, folder));
    const out = path.join(folder, 'islands-adapter');
    if (!existsSync(out))
      await outputOf(heliotrope('export', 'rl', '--runs', path.join(folder, 'runs'), '--format', 'peft', '--out', out));
    return result;
  }

  /** Test reward in percent, of the base or of the adapter in a subfolder. */
  #test(adapter?: string): Promise<number> {
    const inFolder = (name: string): string => path.join(this.folder, name);
    const args = [
      inFolder('test.jsonl'),
      `${MAX_TOKENS}`,
      this.#settings.base,
      ...(adapter ? [inFolder(adapter)] : []),
    ];
    return cached(
      inFolder(`test-${adapter ?? 'base'}.json`),
      async () => 100 * Number(await outputOf(script(this.#python, 'greedy_reward.py', ...args))),
    );
  }
}

function checkFigure({ kind, groups, rejected, rejectedAsQuantized, maxError }: CheckResult): Figure {
  const isHonest = kind.startsWith('honest');
  const value = kind.includes('int8') ? rejectedAsQuantized : rejected;
  const more = isHonest ? `largest error ${maxError.toPrecision(2)} nats` : `${rejectedAsQuantized} if it claims int8`;
  const note = `of ${groups}: ${KINDS[kind]}; ${more}`;
  return figure(`rejected.${kind}`, value, 'groups', note, isHonest ? ['0', value === 0] : undefined);
}

async function stalenessFigure(bound: number): Promise<Figure> {
  const name = path.join(folderOf(TINY), `staleness-${bound}`);
  const records = await cached(`${name}.json`, () => trainWithStaleness(bound, name));
  const [first, last] = [validationsIn(records)[0]!, validationsIn(records).at(-1)!];
  const note = `tiny model, from ${Math.round(100 * first.reward)}%; mean staleness ${meanStaleness(records).toFixed(1)}`;
  return figure(`reward.max-staleness-${bound}`, 100 * last.reward, '%', note);
}

/** Speed belongs to one commit and machine, which `FigureCache` tells apart. */
const generationFigures = (short: boolean): Promise<readonly Figure[]> =>
  new FigureCache(path.join(CACHE, 'generation.jsonl')).of(`generation${short ? ', short' : ''}`, () =>
    measureGeneration(short),
  );

function folderOf(settings: Settings): string {
  const hash = createHash('sha256').update(JSON.stringify([runFileOf(settings), prompts()]));
  return path.join(CACHE, hash.digest('hex').slice(0, 12));
}

async function cached<T>(file: string, measure: () => Promise<T>): Promise<T> {
  if (!existsSync(file)) writeFileAtomic(file, JSON.stringify(await measure()));
  return JSON.parse(readFileSync(file, 'utf8')) as T;
}

const validationsIn = (records: readonly RlRecord[]) => records.filter((record) => record.kind === 'rl-validation');

function meanStaleness(records: readonly RlRecord[]): number {
  const steps = records.filter((record) => record.kind === 'rl-step');
  return steps.reduce((sum, { staleness }) => sum + staleness, 0) / steps.length;
}

const curve = (points: readonly (readonly [step: number, reward: number])[]): string =>
  points.map(([step, reward]) => `${Math.round(100 * reward)}% at ${step}`).join(', ');

function figure(id: string, value: number, unit: string, note: string, goal?: readonly [string, boolean]): Figure {
  return { id: `rl.${id}`, value, unit, target: goal?.[0] ?? null, met: goal?.[1] ?? null, note };
}
