import { execFile } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { type Random, seededRandom } from '../../src/util/random.ts';
import type { Figure } from '../common/figures.ts';
import { FAULTY_ISLAND, MAIN, Processes, type Setup } from './processes.ts';

/** Runs with one island that really trains wrongly, and runs whose honest islands differ in speed and data. */

export const MAX_LOSS_GAP_PERCENT = 2;
const HONEST_ISLANDS = 2;

/** Factors on the learning rates of the faulty island, which joins after the first merge. */
const RATE_FACTORS = [100, 20];
/** The federation's small classifier still learns at those rates. */
const SITE_RATE_FACTOR = 1_000;

/** Stops the first island for half of the time. */
async function slowDown(processes: Processes): Promise<void> {
  while (!processes.over) {
    await sleep(200);
    if (processes.isMerging && processes.members.includes('island-1')) await processes.pauseIsland('island-1', 200);
  }
}

interface Outcome {
  readonly summary: Summary;
  readonly loss: number;
  readonly suspended: readonly string[];
}

/** A federation's own loss depends on which sites validate, so the saved model is measured on common rows. */
async function testLossOf({ folder, runFolder }: Processes): Promise<number> {
  const command = [MAIN, 'eval', runFolder, '--data', path.join(folder, 'test.csv'), '--json'];
  return JSON.parse((await promisify(execFile)(process.execPath, command)).stdout).loss;
}

async function run(setup: Setup, prepare: (folder: string) => void = () => {}): Promise<Outcome> {
  console.error(`${setup.name} …`);
  const processes = new Processes(setup);
  prepare(processes.folder);
  const running = processes.run();
  void slowDown(processes);
  const summary = await running;
  const records = processes.records.map(({ record }) => record);
  const suspended = records.flatMap((record) => (record.kind === 'suspension' ? [record.island] : []));
  const leftOut = records.filter(({ kind }) => kind === 'left-out').length;
  const uploaders = records.flatMap((record) =>
    record.kind === 'merge'
      ? record.contributions.map(({ island }) => island)
      : record.kind === 'left-out'
        ? record.island
        : [],
  );
  if (setup.rateFactor !== undefined && !uploaders.includes(FAULTY_ISLAND))
    throw new Error(`${setup.name}: the faulty island uploaded no update; see ${processes.folder}`);
  const loss = summary.privateData
    ? await testLossOf(processes)
    : (summary.validationLoss.after ?? Number.POSITIVE_INFINITY);
  console.error(
    `  ${setup.name}: ${summary.status}, loss ${loss.toFixed(4)}, ${leftOut} updates left out, ${summary.rollbacks?.length ?? 0} rollbacks, suspended: ${suspended.join(', ') || 'none'}`,
  );
  if (summary.status === 'finished') processes.forget();
  return { summary, loss, suspended };
}

/** Rows whose class depends on two of three columns. A site differs in its rows' number, location and label noise. */
function tableOf(random: Random, rows: number, shift: number, noise: number): string {
  const lines = Array.from({ length: rows }, () => {
    const [a, b, c] = [random.normal() + shift, random.normal() - shift / 2, random.normal()];
    const isPositive = a + b > 0 !== random.uniform() < noise;
    return `${a.toFixed(3)},${b.toFixed(3)},${c.toFixed(3)},${isPositive ? 'yes' : 'no'}`;
  });
  return ['a,b,c,outcome', ...lines, ''].join('\n');
}

const SITES = [
  { rows: 3_000, shift: 0, noise: 0 },
  { rows: 1_000, shift: 0.5, noise: 0 },
  { rows: 200, shift: 3, noise: 0.35 },
];

function federation(seed: number, rateFactor?: number): Promise<Outcome> {
  const settings = {
    ...{ model: undefined, tokenizer: undefined, sequenceLength: undefined },
    data: { table: './example.csv', target: 'outcome', private: true },
    outer: { strategy: 'fedavg', innerSteps: 20 },
    evaluation: { everyMerges: 1 },
    stop: { steps: 600 },
  };
  const joinArguments = (island: string): readonly string[] => ['--data', path.join(island, 'rows.csv')];
  const kind = rateFactor === undefined ? { name: 'federation' } : { name: 'faulty-federation', rateFactor };
  return run({ ...kind, islands: SITES.length, totalSteps: 0, settings, joinArguments }, (folder) => {
    const random = seededRandom(seed);
    writeFileSync(path.join(folder, 'example.csv'), tableOf(random, 200, 0, 0));
    for (const [i, { rows, shift, noise }] of [...SITES, SITES[1]!].entries()) {
      const site = path.join(folder, i < SITES.length ? `island-${i + 1}` : FAULTY_ISLAND);
      mkdirSync(site);
      writeFileSync(path.join(site, 'rows.csv'), tableOf(random, rows, shift, noise));
    }
    writeFileSync(path.join(folder, 'test.csv'), tableOf(random, 5_000, 0, 0));
  });
}

export async function oneFaultyFigures(totalSteps: number, settings: object, seed: number): Promise<readonly Figure[]> {
  const setup = { islands: HONEST_ISLANDS, totalSteps, settings };
  // No figure is a time, so the runs share the machine.
  const [baseline, faulty, federated] = await Promise.all([
    run({ ...setup, name: 'without-faulty' }),
    Promise.all(RATE_FACTORS.map((rateFactor) => run({ ...setup, name: `rate-${rateFactor}`, rateFactor }))),
    Promise.all([federation(seed), federation(seed, SITE_RATE_FACTOR)]),
  ]);
  const all = [baseline, ...faulty, ...federated];
  const withFaulty = [...faulty, federated[1]];
  const finished = withFaulty.filter(({ summary }) => summary.status === 'finished').length;
  const gaps = faulty.map(({ loss }) => 100 * (loss / baseline.loss - 1));
  const siteGap = 100 * (federated[1].loss / federated[0].loss - 1);
  const gap = Math.max(...gaps);
  const honest = all.flatMap(({ suspended }) => suspended).filter((name) => name !== FAULTY_ISLAND).length;
  const caught = withFaulty.filter(({ suspended }) => suspended.includes(FAULTY_ISLAND)).length;
  return [
    {
      ...{ id: 'chaos.one-faulty.finished', value: (100 * finished) / withFaulty.length, unit: '% of runs' },
      ...{ target: '100 %', met: finished === withFaulty.length },
      note: `the faulty island was suspended in ${caught} of ${withFaulty.length} runs`,
    },
    {
      ...{ id: 'chaos.one-faulty.loss-gap', value: gap, unit: '%' },
      ...{ target: `≤ ${MAX_LOSS_GAP_PERCENT} %`, met: gap <= MAX_LOSS_GAP_PERCENT },
      note: `the largest of ${gaps.map((each, i) => `${each.toFixed(1)} % at ${RATE_FACTORS[i]} times the learning rate`).join(', ')}`,
    },
    {
      ...{ id: 'chaos.one-faulty.federation-loss-gap', value: siteGap, unit: '%' },
      ...{ target: `≤ ${MAX_LOSS_GAP_PERCENT} %`, met: siteGap <= MAX_LOSS_GAP_PERCENT },
      note: `on common test rows, with one site at ${SITE_RATE_FACTOR} times the learning rate`,
    },
    {
      ...{ id: 'chaos.honest-suspended', value: honest, unit: 'islands', target: '0', met: honest === 0 },
      note: `in ${all.length} runs with one island at half speed, two of them federations of unequal sites, one with a faulty site`,
    },
  ];
}
