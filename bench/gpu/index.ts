/**
 * `npm run bench gpu`: the PyTorch engine on an 8 B fine-tune. any-machine.ts compares it with release 0.7.0 and with
 * `transformers`; on-gpu.ts, with TRL and Unsloth. It needs 50 GB of disk. `--short` uses a tiny base and short runs.
 */
import { execFileSync } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import path from 'node:path';
import { installPyTorch, PYTHON } from '../../scripts/install/pytorch.mjs';
import { installWithUv } from '../../scripts/install/uv.mjs';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { hasGpu } from '../common/pytorch.ts';
import { type BenchOptions, runSections, type Section } from '../common/sections.ts';
import { downloadBase, installCheckout, installRelease, kept, productVersion, WORKSPACE } from '../race/workspace.ts';
import { cpu, gradient, graphs, operators, products, SMALL_BASE, startAndEnd } from './any-machine.ts';
import { defaults, eightBit, pretraining, smallCards, tuned } from './on-gpu.ts';
import { runScript, type Setup } from './setup.ts';

/** Unsloth limits the versions of PyTorch and TRL, so each peer has its own environment. */
const PEERS = { trl: ['trl', 'peft', 'bitsandbytes', 'liger-kernel'], unsloth: ['unsloth'] } as const;

async function peerPython(peer: keyof typeof PEERS): Promise<string> {
  const { python } = await kept(`peer-${peer}`, PEERS[peer], (folder) => {
    const inside = path.join(folder, 'environment/bin/python');
    execFileSync(PYTHON, ['-m', 'venv', '--without-pip', path.join(folder, 'environment')]);
    if (!installWithUv(inside, PEERS[peer])) throw new Error(`${peer} could not be installed.`);
    return { python: inside };
  });
  return python;
}

async function inputsOf({ data, short }: BenchOptions): ReturnType<Setup['inputs']> {
  const folder = path.resolve(data ?? path.join(WORKSPACE, short ? 'gpu-short' : 'gpu'));
  mkdirSync(folder, { recursive: true });
  const sources = [await downloadBase(PYTHON, SMALL_BASE), path.join(PACKAGE_FOLDER, 'data/moby-dick/moby-dick.txt')];
  return { folder, tokensPerTarget: await runScript(PYTHON, ['inputs.py', folder, ...sources, short ? 'short' : '']) };
}

export async function gpu(options: BenchOptions): Promise<boolean> {
  if (!installPyTorch()) return false;
  let inputs: ReturnType<Setup['inputs']> | undefined;
  const setup: Setup = {
    ...{ python: PYTHON, short: options.short, peerPython },
    ours: () => installCheckout(productVersion()),
    release: () => installRelease('0.7.0'),
    inputs: () => (inputs ??= inputsOf(options)),
  };
  const sectionsOf = (all: Record<string, (setup: Setup) => ReturnType<Section['figures']>>): readonly Section[] =>
    Object.entries(all).map(([id, measure]) => ({ id, figures: () => measure(setup) }));
  const anywhere = sectionsOf({ gradient, graphs, products, operators, 'start-end': startAndEnd, cpu });
  const onGpu = sectionsOf({
    defaults,
    bfloat16: () => tuned(setup, 'bfloat16'),
    nf4: () => tuned(setup, 'nf4'),
    '8-bit': eightBit,
    'small-cards': smallCards,
    pretraining,
  });
  if (hasGpu(PYTHON)) return runSections('gpu', [...anywhere, ...onGpu], options);
  console.error(`PyTorch has no GPU, so these are not measured: ${onGpu.map(({ id }) => id).join(', ')}.`);
  return runSections('gpu', anywhere, options);
}
