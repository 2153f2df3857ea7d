import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { freePort } from '../../test/services/ports.ts';
import { type Figure, publish } from '../common/figures.ts';
import { findPyTorch } from '../common/pytorch.ts';
import type { BenchOptions } from '../common/sections.ts';
import { dealDigits, filesOf } from './mnist.ts';
import { federate, heliotrope } from './processes.ts';
import { type ResourceUse, watchResourceUse } from './resource-use.ts';

/** Holds MNIST and the virtual environments of the other frameworks. */
const CACHE = path.resolve(import.meta.dirname, '../../.heliotrope/peers');
const PACKAGES = { flower: 'flwr==1.42.0', nvflare: 'nvflare==2.9.0' } as const;

/** Settings for all frameworks: FedAvg with plain SGD and full participation. */
const PLAN = { sites: 10, rounds: 20, steps: 50, batch: 32, rate: 0.1, mean: 0.1307, deviation: 0.3081 };
const ALPHA = 0.5;

interface Trained {
  /** Test accuracy. */
  readonly accuracy: number;
}

/**
 * Compares Heliotrope, Flower and NVFLARE on the same model and data, with ten site processes each. A further `--only`
 * selects one framework.
 */
export async function frameworks({ short, json, only }: BenchOptions): Promise<boolean> {
  const startedAt = new Date();
  const plan = { ...PLAN, rounds: short ? 3 : PLAN.rounds };
  const names = Array.from({ length: plan.sites }, (_, i) => `site-${i}`);
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-frameworks-'));
  const figures: Figure[] = [];
  try {
    dealDigits(folder, names, { alpha: ALPHA, seed: 1, cache: path.join(CACHE, 'mnist') });
    writeFileSync(path.join(folder, 'plan.json'), JSON.stringify(plan));
    const contenders = {
      heliotrope: () => ours(folder, names, plan, {}),
      'heliotrope-secure': () => ours(folder, names, plan, { secureAggregation: { minSites: 3 } }),
      flower: () => flower(folder, names),
      nvflare: () => nvflare(folder),
    };
    const named = Object.entries(contenders).filter(([name]) => only.includes(name));
    for (const [name, train] of named.length > 0 ? named : Object.entries(contenders)) {
      console.error(`${name} …`);
      const measured = await measure(train);
      if (measured !== undefined) figures.push(...figuresOf(name, measured, plan));
    }
  } finally {
    rmSync(folder, { recursive: true, force: true, maxRetries: 5, retryDelay: 200 });
  }
  publish('frameworks', startedAt, figures, json);
  return true;
}

type Measured = Trained & ResourceUse & { readonly wallS: number };

async function measure(train: () => Promise<(() => Promise<Trained>) | undefined>): Promise<Measured | undefined> {
  const start = await train();
  if (start === undefined) return undefined;
  const watch = watchResourceUse((command) => SITE.test(command));
  const beganMs = performance.now();
  const trained = await start();
  return { ...trained, wallS: (performance.now() - beganMs) / 1_000, ...watch.end() };
}

/** Matches a site's command line in any of the frameworks. */
const SITE = / join |flower_site|simulator_worker/;

type Plan = typeof PLAN;

async function ours(folder: string, names: readonly string[], plan: Plan, secure: object) {
  const name = 'secureAggregation' in secure ? 'secure' : 'plain';
  const [images, labels] = filesOf('examples');
  const steps = plan.rounds * plan.steps;
  const run = {
    name,
    model: { architecture: 'mlp', hidden: [200, 200] },
    data: { images, labels, private: true },
    islands: plan.sites,
    batch: plan.batch,
    inner: {
      optimizer: 'sgd',
      rate: plan.rate,
      sgdMomentum: 0,
      weightDecay: 0,
      schedule: 'constant',
      warmUpSteps: 1,
      clipNorm: 1_000,
    },
    outer: { strategy: 'fedavg', innerSteps: plan.steps, ...secure },
    evaluation: { everyMerges: plan.rounds },
    stop: { steps },
  };
  writeFileSync(path.join(folder, `${name}.yaml`), JSON.stringify(run));
  const sites = names.map((site) => ({ name: site, data: filesOf(path.join(folder, site)) }));
  return async (): Promise<Trained> => {
    await federate(`${name}.yaml`, sites, folder, ['--no-evaluate']);
    const test = filesOf(path.join(folder, 'test')).flatMap((file) => ['--data', file]);
    return heliotrope<Trained>(['eval', name, ...test], folder);
  };
}

async function flower(folder: string, names: readonly string[]) {
  const python = install('flower');
  if (python === undefined) return undefined;
  return async (): Promise<Trained> => {
    const address = `127.0.0.1:${await freePort()}`;
    const server = program(python, 'flower_server.py', [folder, address]);
    const sites = names.map((name) => program(python, 'flower_site.py', [folder, address, name]));
    const [trained] = await allOf([server, ...sites]);
    return lastLine(trained!);
  };
}

async function nvflare(folder: string) {
  const python = install('nvflare');
  if (python === undefined) return undefined;
  return async (): Promise<Trained> => {
    const [trained] = await allOf([program(python, 'nvflare_job.py', [folder])]);
    return lastLine(trained!);
  };
}

const lastLine = (stdout: string): Trained => JSON.parse(stdout.trimEnd().split('\n').at(-1)!) as Trained;

/**
 * Installs a framework into its own virtual environment, which reuses our PyTorch installation.
 * @returns the Python executable, or undefined after printing why installation failed
 */
export function install(peer: keyof typeof PACKAGES): string | undefined {
  const torch = findPyTorch();
  if (torch === undefined) {
    console.error(`${peer}: skipped because PyTorch is missing. Install it: npm run pytorch`);
    return undefined;
  }
  const folder = path.join(CACHE, peer);
  const python = path.join(folder, 'bin/python');
  const imported = peer === 'flower' ? 'flwr' : 'nvflare';
  if (existsSync(python) && spawnSync(python, ['-c', `import torch, ${imported}`]).status === 0) return python;
  mkdirSync(CACHE, { recursive: true });
  console.error(`${peer}: installing ${PACKAGES[peer]} …`);
  const locateTorch = `import sysconfig, torch, pathlib; print(pathlib.Path(torch.__file__).parents[1])`;
  const where = spawnSync(torch, ['-c', locateTorch], { encoding: 'utf8' }).stdout.trim();
  const link = `import sysconfig, pathlib; pathlib.Path(sysconfig.get_path("purelib"), "torch.pth").write_text(${JSON.stringify(where)})`;
  for (const [command, ...args] of [
    [torch, '-m', 'venv', '--clear', folder],
    [python, '-m', 'pip', 'install', '--quiet', PACKAGES[peer]],
    [python, '-c', link],
    [python, '-c', `import torch, ${imported}`],
  ] as const) {
    const { status, stderr } = spawnSync(command, args, { encoding: 'utf8' });
    if (status === 0) continue;
    console.error(`${peer} skipped because installation failed: ${stderr.trim().slice(-1_000)}`);
    return undefined;
  }
  return python;
}

const program = (python: string, name: string, args: readonly string[]): ChildProcess =>
  spawn(python, [path.join(import.meta.dirname, name), ...args], {
    // Thread synchronization makes small steps much slower.
    env: { ...process.env, OMP_NUM_THREADS: '1', FLWR_TELEMETRY_ENABLED: '0' },
    stdio: ['ignore', 'pipe', 'pipe'],
  });

/**
 * Waits for all programs, and leaves none running.
 * @returns each program's stdout
 * @throws Error with the end of stderr if one fails
 */
async function allOf(programs: readonly ChildProcess[]): Promise<readonly string[]> {
  const ended = programs.map(async (child) => {
    const closed = new Promise((resolve) => child.once('close', resolve));
    const [stdout, errors, code] = await Promise.all([text(child.stdout!), text(child.stderr!), closed]);
    if (code !== 0) throw new Error(`${child.spawnargs[1]} exited with ${code}: ${errors.trim().slice(-3_000)}`);
    return stdout;
  });
  try {
    return await Promise.all(ended);
  } finally {
    for (const child of programs) child.kill('SIGKILL');
  }
}

function figuresOf(name: string, measured: Measured, { rounds }: Plan): readonly Figure[] {
  const figure = (id: string, value: number, unit: string, note: string): Figure => ({
    id: `peers.${name}.${id}`,
    value,
    unit,
    target: null,
    met: null,
    note,
  });
  return [
    figure('accuracy', 100 * measured.accuracy, '%', `test accuracy after ${rounds} rounds`),
    figure('wall', measured.wallS, 's', 'wall time from first start to last exit'),
    figure('processor', measured.processorS, 's', 'total CPU time of all processes'),
    figure('sent', measured.sentBytesPerSite / 1e6, 'MB', 'upload per site'),
    figure('site-memory', measured.siteMemoryBytes / 1e6, 'MB', 'peak memory per site'),
    figure('host-memory', measured.hostMemoryBytes / 1e6, 'MB', 'peak memory of the server processes'),
  ];
}
