/**
 * `npm run bench classifiers`: pretrained classifiers with default settings, against tuned peers. Reuters headlines and
 * Fashion-MNIST are reported. Defaults were chosen on WordNet and digits, with `--only tuning`. Needs Linux.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { installPyTorch } from '../../scripts/install/pytorch.mjs';
import type { Figure } from '../common/figures.ts';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { install } from '../federated/frameworks.ts';
import { type Member, type Run, runOurs } from './ours.ts';
import { accuraciesOf, kept, python, type Task, taskOf, WORKSPACE } from './workspace.ts';

const TRAINER_RATES = { reuters: [1e-4, 2e-4, 4e-4, 8e-4], fashion: [1e-4, 3e-4, 1e-3] } as const;
const FLOWER_RATES = [1e-4, 3e-4, 9e-4];
/** Flower sends all weights in float32, so these rounds already cost many times our traffic. */
const FLOWER_ROUNDS = 30;
/** Each site's steps. The sites together take about twice the steps of the run on pooled data. */
const SITE_STEPS = 150;
const SITES = [1, 2, 3, 4, 5];
const FLOWER_ADDRESS = '127.0.0.1:18921';

const figure = (
  id: string,
  value: number,
  unit: string,
  note: string,
  target?: readonly ['≥' | '≤', number],
): Figure => ({
  ...{ id: `classifiers.${id}`, value, unit, note },
  target: target?.join(' ') ?? null,
  met: target === undefined ? null : target[0] === '≥' ? value >= target[1] : value <= target[1],
});

/** Our accuracy less the other's, in points. */
const difference = (id: string, ours: number, other: number, of: string, min: number): Figure =>
  figure(id, ours - other, 'points', `${ours.toFixed(1)} % against ${other.toFixed(1)} % of ${of}; one seed`, [
    '≥',
    min,
  ]);

const alone = ({ id, base, training }: Task, settings: object = {}): Promise<Run> =>
  runOurs(id, { model: base, data: training, ...settings });

interface Trial {
  readonly accuracy: number;
  readonly loss: number;
  readonly rate: number;
  readonly wallS: number;
  readonly folder: string;
}

/** The learning rate with the best validation accuracy, and among those the lowest loss. */
async function tuned(
  id: string,
  inputs: unknown,
  rates: readonly number[],
  train: (rate: number, out: string) => Promise<object>,
) {
  const trials: Trial[] = [];
  for (const rate of rates)
    trials.push(
      await kept(id, [inputs, rate], async (folder) => {
        const beganMs = performance.now();
        return { ...((await train(rate, folder)) as Trial), rate, wallS: (performance.now() - beganMs) / 1_000 };
      }),
    );
  const best = trials.toSorted((a, b) => b.accuracy - a.accuracy || a.loss - b.loss)[0]!;
  return { ...best, note: `at ${best.rate}, the best of ${rates.join(', ')}` };
}

async function againstTrainer(id: string, name: keyof typeof TRAINER_RATES): Promise<readonly Figure[]> {
  const task = await taskOf(name);
  const peer = await tuned('trainer', task, TRAINER_RATES[name], (rate, out) =>
    python('peer_trainer.py', [task.base, task.training, String(rate), out]),
  );
  // Fills the caches that only a user's first run on a model lacks.
  await alone(task, { stop: { steps: 1 }, evaluation: { tokens: 1 } });
  const ours = await alone(task);
  const [[own], [other]] = [await accuraciesOf(task, [ours.model]), await accuraciesOf(task, [peer.folder])];
  const times = `${ours.wallS.toFixed(0)} s against ${peer.wallS.toFixed(0)} s; whole commands, one run`;
  return [
    difference(id, own!, other!, `Trainer ${peer.note}`, -1),
    figure(`${id}.time`, ours.wallS / peer.wallS, '×', times, ['≤', 1]),
  ];
}

/** One island has a core, and two share the other at a ratio of about two to one. */
const UNEQUAL: readonly Member[] = [
  { flags: [], wrapper: ['taskset', '--cpu-list', '0'] },
  { flags: [], wrapper: ['taskset', '--cpu-list', '1'], isKilledAfter: 4 },
  { flags: [], wrapper: ['taskset', '--cpu-list', '1', 'nice', '-n', '3'] },
];

async function islands(task: Task, id = 'islands'): Promise<readonly Figure[]> {
  const three = await runOurs('islands', { model: task.base, data: task.training, islands: 3 }, { members: UNEQUAL });
  const [[own], [one]] = [
    await accuraciesOf(task, [three.model]),
    await accuraciesOf(task, [(await alone(task)).model]),
  ];
  return [difference(id, own!, one!, 'one island', -1)];
}

const siteFiles = ({ folder }: Task): string[] => SITES.map((site) => path.join(folder, `site-${site}.csv`));

/** A site with one class cannot train a classifier alone. */
const hasSeveralClasses = (file: string): boolean =>
  new Set(
    readFileSync(file, 'utf8')
      .match(/(?<=,)[\w-]+$/gm)!
      .slice(1),
  ).size > 1;

/** @param lateMerges after which the largest site joins */
function federate(task: Task, settings: object = {}, lateMerges = 0): Promise<Run> {
  const files = siteFiles(task);
  const largest = files.toSorted((a, b) => readFileSync(b).length - readFileSync(a).length)[0];
  const members = files.map((file) => ({ flags: ['--data', file], joinsAfter: file === largest ? lateMerges : 0 }));
  const data = { table: path.join(task.folder, 'examples.csv'), target: 'label', private: true };
  const islands = files.length - Number(lateMerges > 0);
  return runOurs(
    'federation',
    { model: task.base, data, islands, stop: { steps: SITE_STEPS }, ...settings },
    { members },
  );
}

async function flower(task: Task, rounds = FLOWER_ROUNDS) {
  const program = install('flower');
  if (program === undefined) throw new Error('Flower could not be installed.');
  const sites = siteFiles(task);
  const common = { base: task.base, examples: path.join(task.folder, 'examples.csv'), sites, address: FLOWER_ADDRESS };
  return tuned('flower', [task, rounds, SITE_STEPS], FLOWER_RATES, async (rate, out) => {
    const plan = JSON.stringify({ ...common, rate, out, rounds, roundSteps: Math.ceil(SITE_STEPS / rounds) });
    const all = [[plan], ...sites.map((site) => [plan, site])].map((args) =>
      python<object>('peer_flower.py', args, program),
    );
    return (await Promise.all(all))[0]!;
  });
}

async function federation(): Promise<readonly Figure[]> {
  const task = await taskOf('reuters');
  const together = await federate(task);
  const { merges } = together.summary;
  const [late, pooled, peer] = [
    await federate(task, {}, Math.round(merges / 3)),
    await alone(task),
    await flower(task),
  ];
  const own: string[] = [];
  for (const training of siteFiles(task).filter(hasSeveralClasses))
    own.push((await alone({ ...task, training })).model);
  const models = [together.model, late.model, pooled.model, peer.folder, ...own];
  const [ours, withLate, ofPooled, ofFlower, ...ofSites] = (await accuraciesOf(task, models)) as [
    number,
    number,
    number,
    number,
  ];
  return [
    difference('federation', ours, ofPooled, 'pooled data', -3),
    difference('federation.late-site', withLate, ofPooled, 'pooled data; the largest site misses a third', -3),
    difference('federation.alone', ours, Math.max(...ofSites), 'the best site alone', 0),
    difference('federation.flower', ours, ofFlower, `Flower's FedAvg ${peer.note}`, 0),
  ];
}

async function memory(): Promise<readonly Figure[]> {
  const { base, folder } = await taskOf('fashion');
  const peakOf = async (name: string): Promise<number> => {
    const runFile = { model: base, data: path.join(folder, name), stop: { steps: 4 }, evaluation: { tokens: 16 } };
    return (await runOurs('memory', runFile, { measuresMemory: true })).peakBytes;
  };
  const [few, many] = [await peakOf('train'), await peakOf('ten-times')];
  const note = `${(many / 1e9).toFixed(2)} GB for 4,000 images against ${(few / 1e9).toFixed(2)} GB for 400; all processes`;
  return [figure('memory', many / few, '×', note, ['≤', 1.2])];
}

/** Runs the tuning tasks with the defaults, or with other settings. */
async function tuning(row: string | undefined, set: readonly string[]): Promise<readonly Figure[]> {
  const figures: Figure[] = [];
  const [text, images] = [await taskOf('wordnet'), await taskOf('digits')];
  const trials = {
    text: [text, (settings: object) => alone(text, settings)],
    images: [images, (settings: object) => alone(images, settings)],
    federation: [text, (settings: object) => federate(text, settings)],
  } as const;
  for (const [id, [task, run]] of Object.entries(trials).filter(([id]) => new RegExp(row ?? '').test(id)))
    for (const settings of set.length > 0 ? set : ['{}']) {
      const { model, wallS } = await run(JSON.parse(settings));
      figures.push(
        figure(`tuning.${id}`, (await accuraciesOf(task, [model]))[0]!, '%', `${settings}; ${wallS.toFixed(0)} s`),
      );
    }
  return new RegExp(row ?? '').test('islands') ? [...figures, ...(await islands(text, 'tuning.islands'))] : figures;
}

const SECTIONS: readonly Section[] = [
  { id: 'text', figures: () => againstTrainer('text', 'reuters') },
  { id: 'images', figures: () => againstTrainer('images', 'fashion') },
  { id: 'islands', figures: async () => islands(await taskOf('reuters')) },
  { id: 'federation', figures: federation },
  { id: 'memory', figures: memory },
];

export async function classifiers(
  options: BenchOptions & { row: string | undefined; set: readonly string[] },
): Promise<boolean> {
  if (!installPyTorch()) return false;
  console.error(`Finished runs are reused. Delete ${WORKSPACE} to measure again.`);
  const trials = { id: 'tuning', figures: () => tuning(options.row, options.set) };
  return runSections('classifiers', options.only.includes('tuning') ? [...SECTIONS, trials] : SECTIONS, options);
}
