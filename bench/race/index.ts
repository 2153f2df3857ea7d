/**
 * `npm run bench race`: the installed package against what a user would pick instead, as whole commands, in turn.
 * Needs root on Linux, and an otherwise idle machine. Each run is stored as it ends, so the same command resumes.
 *
 * tasks.ts defines what is trained. ours.ts and peers.ts run one side on the machines of machines.ts, and score.ts scores
 * its model. verdict.ts decides which runs a figure needs and computes it. tuning.ts holds the peers' settings.
 */
import { spawnSync } from 'node:child_process';
import { installPyTorch, PYTHON } from '../../scripts/install/pytorch.mjs';
import { type Figure, publish } from '../common/figures.ts';
import { type BenchOptions, chosen } from '../common/sections.ts';
import { runOurs } from './ours.ts';
import { type Peer, runPeer } from './peers.ts';
import { type Side, sideFigures, tables } from './report.ts';
import type { Run } from './runs.ts';
import {
  type Context,
  heldOutPretraining,
  longLora,
  lora,
  noPrefix,
  pretraining,
  readme,
  type Task,
  table,
} from './tasks.ts';
import { tune, tuningOf } from './tuning.ts';
import { EQUAL_TOKENS, figureOf, nextLength, type Rule } from './verdict.ts';
import { installCheckout, installRelease, type Product, productVersion, WORKSPACE } from './workspace.ts';

interface Section extends Rule {
  readonly task: (context: Context) => Promise<Task>;
  readonly peer: Peer | 'release' | 'one-island';
}

const RELEASE = '0.5.0';
const DEFAULT_REPEATS = 3;
const PRETRAINING = { task: pretraining, lossExponent: 0.15 };
const HELD_OUT = { task: heldOutPretraining, lossExponent: 0.055 };
const LONG_LORA = { task: longLora, lossExponent: 0.2 };
/** What a user gains by a second machine, at the loss of the first alone. */
const SECOND_HOME = { peer: 'one-island', kind: 'speedup', target: 1.5, lossTolerance: 0 } as const;
/** The README's run file has no length to change, so its two sections compare only that run. */
const SECTIONS: readonly Section[] = [
  { id: 'speedup', ...PRETRAINING, peer: 'single', kind: 'speedup', target: 1.5, lossTolerance: 0.01 },
  { id: 'torchft', ...PRETRAINING, peer: 'torchft', kind: 'time', target: 0.7, lossTolerance: 0 },
  { id: 'ddp', ...PRETRAINING, peer: 'ddp', kind: 'time', target: 0.3, lossTolerance: 0 },
  { id: 'readme', task: readme, peer: 'trl', kind: 'time', target: 0.5, lossTolerance: 0 },
  { id: 'overhead', task: table, peer: 'release', kind: 'cpu', target: 0.5 },
  { id: 'speedup-lora', task: lora, peer: 'peft', kind: 'speedup', lossTolerance: 0.01, lossExponent: 0.2 },
  { id: 'second-home', ...SECOND_HOME, ...HELD_OUT },
  { id: 'second-home-pytorch', ...SECOND_HOME, ...HELD_OUT, peer: 'single' },
  { id: 'second-home-lora', ...SECOND_HOME, ...LONG_LORA },
  { id: 'second-home-peft', ...SECOND_HOME, ...LONG_LORA, peer: 'peft' },
  { id: 'readme-no-prefix', task: noPrefix, peer: 'trl', kind: 'time', lossTolerance: 0 },
];

const LABELS: Readonly<Record<string, string>> = {
  ...{ pretraining: 'Pretraining', lora: 'LoRA', readme: 'README', 'no-prefix': 'No shared prefix', table: 'Table' },
  ...{ single: 'One PyTorch machine', torchft: 'torchft', ddp: 'DDP', peft: 'One PEFT machine', trl: 'TRL' },
  ...{ 'held-out': 'Held-out pretraining', 'long-lora': 'Long LoRA', 'one-island': 'One island' },
  release: `Heliotrope ${RELEASE}`,
};

export interface RaceOptions extends BenchOptions {
  /** `N` for all sections, or `SECTION=N`. */
  readonly repeats: readonly string[];
  /** Selects tuning trials. */
  readonly row: string | undefined;
}

export async function race(options: RaceOptions): Promise<boolean> {
  const startedAt = new Date();
  const selected = chosen([...SECTIONS, { id: 'tuning' }], options.only);
  const repeats = repeatsBySection(options.repeats, options.short ? 1 : DEFAULT_REPEATS);
  if (selected === undefined || repeats === undefined || !canCreateNamespaces() || !installPyTorch()) return false;
  const context = { python: PYTHON, checkout: productVersion(), short: options.short };
  console.error(`Finished runs are reused. Delete ${WORKSPACE} to measure again.`);
  // Tuning keeps one tokenizer and one split for all its trials, whatever changes in the checkout.
  const trials = options.only.includes('tuning') ? await tune({ ...context, checkout: 'tuning' }, options.row) : [];

  const sections = SECTIONS.filter((section) => selected.includes(section));
  const sides = new Map<string, Side>();
  const figures = new Map<Section, Figure>();
  const failed = new Set<Section>();
  for (let round = 1; sections.some(({ id }) => repeats(id) >= round); round++)
    for (const section of sections.filter((each) => repeats(each.id) >= round && !failed.has(each)))
      try {
        const figure = await compare(context, section, round, sides);
        console.error(`${figure.id}: ${figure.value.toPrecision(3)}; ${figure.note}`);
        figures.set(section, figure);
      } catch (error) {
        console.error(`${section.id} could not be measured:`, error);
        failed.add(section);
      }

  const byTask = [...Map.groupBy(sides.values(), ({ task }) => task).values()].flat();
  publish('race', startedAt, [...trials, ...figures.values(), ...byTask.flatMap(sideFigures)], options.json);
  if (byTask.length > 0) console.log(`\n${tables(byTask)}`);
  return failed.size === 0;
}

/** Runs what a section lacks for this many repeats, and adds each side's runs to `sides`. */
async function compare(context: Context, section: Section, repeats: number, sides: Map<string, Side>): Promise<Figure> {
  const task = await section.task(context);
  const product = await installCheckout(context.checkout);
  const record = (id: string, label: string, runs: readonly Run[]): void => {
    const key = `${task.id}.${id}`;
    if (runs.length <= (sides.get(key)?.runs.length ?? 0)) return;
    sides.set(key, { id: key, task: LABELS[task.id]!, label, runs });
    const { wallS, cpuS, loss } = runs.at(-1)!;
    const scored = loss === undefined ? '' : `, test loss ${loss.toFixed(3)}`;
    console.error(`  ${key}, run ${runs.length}: ${wallS.toFixed(1)} s, ${cpuS.toFixed(1)} CPU s${scored}`);
  };
  const runCold = (installed: Product): Promise<Run> =>
    runOurs(context, task, installed, task.isLong ? 0.01 : 1, 'cold');
  const ours = new Map<number, readonly Run[]>();
  const addOurs = async (length: number): Promise<void> => {
    const earlier = ours.get(length) ?? [];
    const runs = [...earlier, await runOurs(context, task, product, length / EQUAL_TOKENS, earlier.length)];
    ours.set(length, runs);
    if (length === EQUAL_TOKENS) record('heliotrope', 'Heliotrope', runs);
    else record(`heliotrope-${length}`, `Heliotrope, ${length} % of the tokens`, runs);
  };
  const runOther = async (repeat: number): Promise<Run> => {
    const { peer } = section;
    if (peer === 'one-island') return runOurs(context, task, product, 1, repeat, true);
    if (peer !== 'release')
      return runPeer(context, task, { peer, hyperparameters: tuningOf(peer).hyperparameters, split: 'test', repeat });
    const release = await installRelease(RELEASE);
    await runCold(release);
    return runOurs(context, task, release, 1, repeat);
  };

  const cold = await runCold(product);
  if (!task.isLong) record('heliotrope-cold', 'Heliotrope, empty caches', [cold]);
  const rule = context.short ? { ...section, lossExponent: undefined } : section;
  const peer: Run[] = [];
  while (peer.length < repeats) {
    await addOurs(EQUAL_TOKENS);
    peer.push(await runOther(peer.length));
    record(section.peer, LABELS[section.peer]!, [...peer]);
    for (let length = nextLength(rule, ours, peer); length !== undefined; length = nextLength(rule, ours, peer))
      await addOurs(length);
  }
  const figure = figureOf(rule, ours, peer);
  return section.peer === 'release' || section.peer === 'one-island'
    ? figure
    : { ...figure, note: `${figure.note}; ${tuningOf(section.peer).note}` };
}

/** @returns undefined after printing an error */
function repeatsBySection(given: readonly string[], fallback: number): ((section: string) => number) | undefined {
  const counts = new Map<string | undefined, number>();
  for (const text of given) {
    const [, section, count] = /^(?:(.+)=)?([1-9]\d*)$/.exec(text) ?? [];
    if (count === undefined || (section !== undefined && !SECTIONS.some(({ id }) => id === section))) {
      console.error(`--repeats takes a count or SECTION=COUNT, such as ddp=1, but not ${text}.`);
      return undefined;
    }
    counts.set(section, Number(count));
  }
  return (section) => counts.get(section) ?? counts.get(undefined) ?? fallback;
}

function canCreateNamespaces(): boolean {
  if (process.getuid?.() === 0 && spawnSync('tc', ['-V']).status === 0) return true;
  console.error('This benchmark creates network namespaces, and needs Linux, root, and `ip` and `tc` (iproute2).');
  return false;
}
