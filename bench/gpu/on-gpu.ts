/** The sections that need an NVIDIA GPU, which nothing else may use meanwhile. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { gpuNumber, gpuQuery, gpuRows, runNvidiaSmi } from '../../src/util/nvidia-smi.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import type { Figure } from '../common/figures.ts';
import { figure, runScript, type Setup } from './setup.ts';
import { lossOf, onChats, type Training, train, warmUpOf } from './train.ts';

/** The output of peer.py, with one entry for each step. */
interface PeerRun {
  readonly startsS: readonly number[];
  readonly tokens: readonly number[];
  readonly losses: readonly number[];
  readonly totalS: number;
}

interface Speed {
  readonly tokensPerS: number;
  readonly wallS: number;
  readonly note: string;
}

const stepsOf = ({ short }: Setup): number => (short ? 12 : 500);
/** The tuned peers are at their full speed after a few steps. */
const PEER_STEPS = 40;
const SAMPLE_MS = 200;
/** The dense bfloat16 rates of the datasheets, in FLOP/s. */
const PEAKS: readonly (readonly [RegExp, number])[] = [
  [/H200|H100 80GB HBM3/, 989e12],
  [/A100/, 312e12],
  [/RTX 4090/, 165e12],
];

const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);
const query = async (field: string): Promise<string> => gpuRows(await runNvidiaSmi(gpuQuery(field)))[0]![0]!;

async function peerSpeed(setup: Setup, peer: string, steps: number, ...format: readonly string[]): Promise<Speed> {
  const python = await setup.peerPython(peer === 'unsloth' ? peer : 'trl');
  const { folder } = await setup.inputs();
  const options = { cwd: folder, env: { ...process.env, USE_HUB_KERNELS: '0' } };
  const run = await runScript<PeerRun>(python, ['peer.py', folder, peer, String(steps), ...format], options);
  const first = warmUpOf(steps);
  return {
    tokensPerS: sum(run.tokens.slice(first, -1)) / (run.startsS.at(-1)! - run.startsS[first]!),
    wallS: run.totalS,
    note: `${peer}; training loss ${run.losses[0]!.toFixed(3)} → ${run.losses.at(-1)!.toFixed(3)} in ${steps} steps`,
  };
}

export async function ourSpeed(setup: Setup, steps: number, ...settings: string[]): Promise<Speed & Training> {
  const { folder, tokensPerTarget } = await setup.inputs();
  const run = await train(await setup.ours(), setup.python, folder, onChats(folder, steps, ...settings));
  const products = /frozen base in (\w+)/.exec(run.printed)?.[1] ?? '16-bit';
  const note = `${products} products; ${lossOf(run)} in ${steps} steps`;
  return { ...run, tokensPerS: run.targetsPerS * tokensPerTarget, note };
}

/** @param onH200 the target, if this is that GPU */
async function speedFigure(id: string, { tokensPerS, note }: Speed, onH200?: number): Promise<Figure> {
  const bound = onH200 !== undefined && /H200/.test(await query('name')) ? { min: onH200 } : undefined;
  return figure(id, tokensPerS, 'tokens/s', note, bound);
}

async function compared(id: string, ours: Speed, peers: readonly Speed[], min: number, onH200?: number) {
  const best = Math.max(...peers.map(({ tokensPerS }) => tokensPerS));
  return [
    await speedFigure(id, ours, onH200),
    ...peers.map(({ tokensPerS, note }) => figure(`${id}.${note.split(';')[0]}`, tokensPerS, 'tokens/s', note)),
    figure(`${id}.ratio`, ours.tokensPerS / best, '×', 'to the faster peer', { min }),
  ];
}

/** Both sides keep their defaults. */
export async function defaults(setup: Setup): Promise<readonly Figure[]> {
  const [ours, trl] = [await ourSpeed(setup, stepsOf(setup)), await peerSpeed(setup, 'trl', stepsOf(setup))];
  const times = `${ours.wallS.toFixed(0)} s against ${trl.wallS.toFixed(0)} s`;
  return [
    ...(await compared('defaults', ours, [trl], 2)),
    figure('command', ours.wallS / trl.wallS, '×', `${times}; only ours validates and merges`, { max: 0.5 }),
    figure('validation', (100 * ours.summary.evaluateS) / ours.wallS, '%', 'of the whole command', { max: 5 }),
  ];
}

export async function tuned(setup: Setup, id: 'bfloat16' | 'nf4'): Promise<readonly Figure[]> {
  const quantization = `model.quantization=${id === 'nf4' ? id : 'none'}`;
  const ours = await ourSpeed(setup, stepsOf(setup), quantization);
  const steps = Math.min(PEER_STEPS, stepsOf(setup));
  const peers = [await peerSpeed(setup, 'trl-tuned', steps, id), await peerSpeed(setup, 'unsloth', steps, id)];
  return compared(id, ours, peers, 1, id === 'nf4' ? undefined : 16_000);
}

export const eightBit = async (setup: Setup): Promise<readonly Figure[]> => [
  await speedFigure('8-bit', await ourSpeed(setup, stepsOf(setup), 'inner.eightBitProducts=true'), 25_000),
];

const HOLD_MEMORY = `import sys, torch
held = torch.empty(max(0, torch.cuda.mem_get_info()[0] - int(sys.argv[1])), dtype=torch.uint8, device="cuda")
print(flush=True)
sys.stdin.read()`;

/** Another process holds the rest of the GPU's memory. */
export async function smallCards(setup: Setup): Promise<readonly Figure[]> {
  const figures: Figure[] = [];
  for (const freeGB of [8, 12, 24]) {
    const args = ['-c', HOLD_MEMORY, String(freeGB * 1e9)];
    const holder = spawn(setup.python, args, { stdio: ['pipe', 'pipe', 'inherit'] });
    const ended = once(holder, 'exit');
    await Promise.race([once(holder.stdout, 'data'), ended]);
    if (holder.exitCode !== null) throw new Error("PyTorch could not take the GPU's memory.");
    const { tokensPerS, note } = await ourSpeed(setup, PEER_STEPS).finally(() => holder.stdin.end());
    await ended;
    figures.push(figure(`free-${freeGB}gb`, tokensPerS, 'tokens/s', note));
  }
  return figures;
}

/** A new model of 150 M parameters on two islands that share the GPU. */
export async function pretraining(setup: Setup): Promise<readonly Figure[]> {
  const [layers, width, heads, context] = setup.short ? [2, 64, 2, 64] : [12, 1_024, 16, 1_024];
  const settings = {
    ...{ 'model.layers': layers, 'model.width': width, 'model.heads': heads },
    ...{ sequenceLength: context, batchSize: 32, 'stop.steps': setup.short ? 12 : 300 },
  };
  const args = [
    ...['--data', path.join(PACKAGE_FOLDER, 'data/austen/*.txt'), '--islands', '2', '--engine', 'pytorch'],
    ...Object.entries(settings).flatMap((each) => ['--set', each.join('=')]),
  ];
  const [product, { folder }, name] = [await setup.ours(), await setup.inputs(), await query('name')];
  const samples: { readonly atMs: number; readonly busy: number }[] = [];
  const sample = async () => samples.push({ busy: gpuNumber(await query('utilization.gpu')) ?? 0, atMs: Date.now() });
  const timer = setInterval(sample, SAMPLE_MS);
  const run = await train(product, setup.python, folder, args).finally(() => clearInterval(timer));
  const steady = samples.filter(({ atMs }) => atMs >= run.steadyMs[0] && atMs <= run.steadyMs[1]);
  // As in the PaLM paper, appendix B.
  const flops = run.targetsPerS * (6 * run.summary.parameters + 12 * layers * width * context);
  const peak = PEAKS.find(([pattern]) => pattern.test(name))?.[1];
  return [
    figure('pretraining', run.targetsPerS, 'tokens/s', `${run.summary.parameters} parameters; ${lossOf(run)}`),
    ...(peak === undefined ? [] : [figure('pretraining.mfu', (100 * flops) / peak, '%', name, { min: 35 })]),
    figure('pretraining.busy', sum(steady.map(({ busy }) => busy)) / steady.length, '%', 'by nvidia-smi', { min: 90 }),
  ];
}
