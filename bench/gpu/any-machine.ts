/** The sections that need no GPU. Those with a ratio compare with release 0.7.0. */
import { readFileSync, realpathSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { type Figure, median } from '../common/figures.ts';
import { type Case, Tracer, withTestHelpers } from '../gpu-trace/tracer.ts';
import { runOurs } from '../race/ours.ts';
import { pretraining } from '../race/tasks.ts';
import { downloadBase, kept, type Product, productVersion } from '../race/workspace.ts';
import { figure, runScript, type Setup } from './setup.ts';
import { lossOf, type Training, train } from './train.ts';

export const SMALL_BASE = 'HuggingFaceTB/SmolLM2-135M-Instruct';
/** Eight chats of typical lengths, on a card that holds them at once. */
const STEP: Case = {
  ...{ model: 'qwen3-8b', cardGiB: 140, context: 2_048, whole: true, flash: true },
  lengths: [210, 330, 390, 450, 520, 640, 790, 1_240],
};
const CPU_REPEATS = 3;

const check = <T>({ python }: Setup, ...args: readonly string[]): Promise<T> =>
  runScript<T>(python, ['packed.py', ...args], withTestHelpers());

export async function gradient(setup: Setup): Promise<readonly Figure[]> {
  const errors = Object.entries(await check<Record<string, number>>(setup, 'gradient'));
  const [type, error] = errors.toSorted((a, b) => b[1] - a[1])[0]!;
  return [
    figure('gradient', error, '', `relative error; the largest of ${errors.length} types, ${type}`, { max: 1e-5 }),
  ];
}

export const graphs = async (setup: Setup): Promise<readonly Figure[]> => [
  figure('graphs', await check<number>(setup, 'graphs'), '', 'in 200 steps of random lengths', { max: 6 }),
];

/** The loss that 8-bit products cost a real checkpoint. */
export async function products(setup: Setup): Promise<readonly Figure[]> {
  const [base, steps] = [await downloadBase(setup.python, SMALL_BASE), setup.short ? 10 : 150];
  const { folder } = await kept('definitions', [], (empty) => {
    const lines = readFileSync(path.join(PACKAGE_FOLDER, 'data/wordnet/train.jsonl'), 'utf8').trimEnd().split('\n');
    const chats = lines.map((line) => {
      const { prompt, completion } = JSON.parse(line) as Record<string, string>;
      const turns = Object.entries({ user: prompt, assistant: completion });
      return JSON.stringify({ messages: turns.map(([role, content]) => ({ role, content })) });
    });
    writeFileSync(path.join(empty, 'chats.jsonl'), chats.join('\n'));
    return {};
  });
  const args = ['products', base, path.join(folder, 'chats.jsonl'), String(steps)];
  const { plain, ...rounded } = await check<Record<string, number>>(setup, ...args);
  return Object.entries(rounded).map(([format, loss]) => {
    const note = `validation loss ${loss.toFixed(4)} against ${plain!.toFixed(4)}; SmolLM2-135M, ${steps} steps`;
    return figure(`products.${format}`, 100 * (loss / plain! - 1), '%', note, { max: 0.5 });
  });
}

export async function operators({ python, release }: Setup): Promise<readonly Figure[]> {
  const count = async (source?: string): Promise<number> => {
    const tracer = new Tracer(python, source);
    return (await tracer.trace(STEP).finally(() => tracer.close())).operators;
  };
  const entry = realpathSync((await release()).command[1]!);
  const [ours, before] = [await count(), await count(path.resolve(entry, '../../python/src'))];
  return [figure('operators', ours / before, '×', `traced: ${ours} against ${before}`, { max: 0.333 })];
}

/** One step of 16 tokens on an NF4 base, which is all that a CPU can do with this model. */
export async function startAndEnd(setup: Setup): Promise<readonly Figure[]> {
  const { folder } = await setup.inputs();
  const settings = ['model.quantization=nf4', 'sequenceLength=16', 'evaluation.tokens=16', 'sample.tokens=2'];
  const args = [
    ...['--model', path.join(folder, 'base'), '--data', path.join(PACKAGE_FOLDER, 'data/austen/persuasion.txt')],
    ...['--steps', '1', '--batch-size', '1', '--engine', 'pytorch', ...settings.flatMap((each) => ['--set', each])],
  ];
  const run = async (product: Promise<Product>): Promise<Training> => train(await product, setup.python, folder, args);
  const [before, ours] = [await run(setup.release()), await run(setup.ours())];
  return (['start', 'end'] as const).map((id) => {
    const [now, then] = [ours[`${id}S`], before[`${id}S`]];
    return figure(id, now / then, '×', `${now.toFixed(0)} s against ${then.toFixed(0)} s; ${lossOf(ours)}`, {
      max: 0.25,
    });
  });
}

/** Whole commands on the CPU, in turn. The race's task needs root, for its network namespaces. */
export async function cpu(setup: Setup): Promise<readonly Figure[]> {
  const { python, short } = setup;
  const sides = [await setup.ours(), await setup.release()];
  const base = await downloadBase(python, SMALL_BASE);
  const readme = (engine: string) => async (product: Product) => {
    const data = path.join(PACKAGE_FOLDER, 'examples/chats.jsonl');
    const args = ['--model', base, '--data', data, '--device', 'cpu', '--engine', engine];
    const { wallS, summary } = await train(product, python, path.dirname(base), args);
    return { wallS, loss: summary.validationLoss.after };
  };
  const context = { python, checkout: productVersion(), short };
  const task = await pretraining(context);
  const race = async (product: Product, repeat: number) => {
    await runOurs(context, task, product, 0.01, 'cold');
    return runOurs(context, task, product, 1, repeat);
  };
  const figures: Figure[] = [];
  for (const [id, run] of Object.entries({ readme: readme('embedded'), 'readme-pytorch': readme('pytorch'), race })) {
    const runs = sides.map((): Awaited<ReturnType<typeof run>>[] => []);
    for (let repeat = 0; repeat < (short ? 1 : CPU_REPEATS); repeat++)
      for (const [side, product] of sides.entries()) runs[side]!.push(await run(product, repeat));
    const [now, then] = runs.map((own) => median(own.map(({ wallS }) => wallS))) as [number, number];
    const losses = runs.map((own) => median(own.map(({ loss }) => loss!)).toFixed(4)).join(' against ');
    const note = `${now.toFixed(1)} s against ${then.toFixed(1)} s; loss ${losses}`;
    figures.push(figure(`cpu.${id}`, now / then, '×', note, { max: 1 }));
  }
  return figures;
}
