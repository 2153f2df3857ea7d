import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { Findings } from '../../src/coordinator/run/verification/findings-file.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { LazyArrays } from '../../src/ml/tensor/tensor-source.ts';
import { ROOT, run, scratch, start, startWarm, tinyRun, trainInOneProcess } from '../e2e/command.ts';
import { ALWAYS, openedMarket, type Trained } from '../e2e/on-market.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { firstVariants, IS_SOAK } from '../soak.ts';
import { engineProcesses, forkedPython, isRunning, PYTHON } from './python.ts';
import { selectedCpu } from './selected-cpu.ts';

/** Islands that train with PyTorch, started by the real commands. */

if (PYTHON !== undefined) process.env.HELIOTROPE_PYTHON = forkedPython();
const LINK = /heliotrope join '(https?:[^']+)'/;
const PYTORCH = ['--engine', 'pytorch', '--device', 'cpu'];
const EMBEDDED = ['--engine', 'embedded', '--device', 'cpu'];

/** A stand-in for one GPU's power limit, which may be 50 to 100 W. It does not exercise a driver. */
const NVIDIA_SMI = `#!/bin/sh
case "$*" in
  *--power-limit=*) echo "\${2#*=}" > "$0.limit" ;;
  *power.min_limit*) echo "GPU-0, 0, 50.00, 100.00, $(cat "$0.limit"), Enabled" ;;
  *) exit 1 ;;
esac
`;
const SITE = `location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }
machine: { idleW: 40, trainW: 200, minTrainW: 80, gpuPowerLimit: true }
policy: { mode: always, powerCapW: 100 }
`;

interface Span {
  readonly name: string;
  readonly tid: number;
  readonly ts: number;
  readonly dur: number;
}

const spansIn = (file: string): readonly Span[] => JSON.parse(`${readFileSync(file, 'utf8')}{}]`);
const median = (values: readonly number[]): number => values.toSorted((a, b) => a - b)[values.length >> 1]!;

describe.skipIf(PYTHON === undefined)('an island with the PyTorch engine', () => {
  it('follows its home’s policy beside an embedded island, and counts its Python process', async () => {
    const folder = scratch();
    const [site, trace, smi] = ['site.yaml', 'trace.json', 'bin/nvidia-smi'].map((name) => path.join(folder, name)) as [
      string,
      string,
      string,
    ];
    writeFileSync(site, SITE);
    mkdirSync(path.dirname(smi));
    writeFileSync(smi, NVIDIA_SMI, { mode: 0o755 });
    writeFileSync(`${smi}.limit`, '100');
    const limitW = (): number => Number(readFileSync(`${smi}.limit`, 'utf8'));

    const file = tinyRun(folder, 'sunny', {
      islands: 2,
      stop: { steps: 100_000 },
      outer: { innerSteps: 40, graceS: 20 },
    });
    const serving = startWarm(['serve', file, '--port', '0'], folder);
    await serving.said(LINK);
    const join = (name: string, more: readonly string[], env = {}) =>
      start(
        [
          'join',
          LINK.exec(serving.stderr())![1]!,
          '--name',
          name,
          '--threads',
          '1',
          '--state',
          path.join(folder, name),
          ...more,
        ],
        folder,
        env,
      );
    const home = join('attic', [...PYTORCH, '--site', site, '--trace', trace], {
      PATH: `${path.dirname(smi)}:${process.env.PATH}`,
    });
    const lab = join('lab', EMBEDDED, SLOW_STEPS);
    onTestFinished(() => {
      for (const { child } of [home, lab, serving]) child.kill('SIGKILL');
    });
    const attic = async (): Promise<{ readonly status: string; readonly tokens: number }> =>
      JSON.parse((await run(['status', 'sunny', '--json'], folder)).stdout).islands.find(
        ({ island }: { island: string }) => island === 'attic',
      );
    const trainsBeyond = (tokens: number) =>
      expect.poll(async () => (await attic()).tokens, { interval: 500 }).toBeGreaterThan(tokens);

    await serving.said('attic is ready');
    // Three rounds of 40 steps with 256 tokens each.
    await trainsBeyond(3 * 40 * 256);
    expect(engineProcesses(home.child.pid!)).toHaveLength(1);
    // The island trains on the CPU, so the GPU is left alone.
    await home.said('No NVIDIA GPU with a power limit is known to train');
    expect(limitW()).toBe(100);

    await run(['pause', '--for', '2h'], folder);
    await home.said('not training: Paused by you until');
    const pausedMicros = 1000 * Date.now();
    await expect.poll(async () => (await attic()).status, { interval: 300 }).toBe('away');
    await home.said("the engine's memory is free");
    expect(engineProcesses(home.child.pid!)).toEqual([]);
    const { tokens } = await attic();
    const resumedMicros = 1000 * Date.now();
    await run(['resume'], folder);
    // At most one round is left from before the pause.
    await trainsBeyond(tokens + 40 * 256);
    const [python] = engineProcesses(home.child.pid!) as [number];

    // A terminal sends Ctrl-C to both processes. The island still needs Python for its last upload.
    process.kill(python, 'SIGINT');
    home.child.kill('SIGINT');
    const { stderr } = await home.done;
    expect(stderr).toMatch(/the host signed \d+ receipts/);
    expect(stderr).not.toContain('HELIO-');
    expect(isRunning(python)).toBe(false);

    const spans = spansIn(trace);
    const steps = spans.filter(({ name }) => name === 'step');
    expect(steps.filter(({ ts }) => ts > pausedMicros && ts < resumedMicros).length).toBeLessThanOrEqual(1);
    // 100 W between an idle 40 W and a full 200 W is a duty cycle of 0.375.
    expect(median(steps.slice(1).map(({ ts }, i) => steps[i]!.dur / (ts - steps[i]!.ts)))).toBeLessThan(0.43);
  });

  it.runIf(IS_SOAK)('is rented beside an embedded island, passes verification and is paid [soak]', async () => {
    const { folder, mine, provide, fund, train } = await openedMarket();
    const homes = { attic: PYTORCH, barn: EMBEDDED };
    await Promise.all(
      Object.entries(homes).map(([name, engine]) =>
        provide(name, '--price', '1', '--grace-period', '1s', '--name', name, ...ALWAYS, ...engine),
      ),
    );
    await fund('tenant', '5');
    const file = tinyRun(folder, 'rented', { islands: 2, inner: { rate: 0.03, dropout: 0.1 }, stop: { steps: 200 } });
    const trained = await train('tenant', file, '--budget', '2').done;
    expect(trained, trained.stderr).toMatchObject({ status: 0 });
    const { checks, islandDetails } = JSON.parse(trained.stdout) as Trained & { readonly checks: Findings };
    for (const name of Object.keys(homes)) {
      const finding = Object.values(checks.islands).find(({ island }) => island.startsWith(name))!;
      expect(finding.refuted).toBeNull();
      expect(finding.stood).toBeGreaterThan(0);
      await expect.poll(async () => (await mine(name)).funds.availableMicro).toBeGreaterThan(0);
      const { funds, leases } = await mine(name);
      expect(funds.availableMicro).toBe(leases[0]!.billedMicro);
    }
    // Importing PyTorch alone takes over a second and 200 MB.
    const [attic, barn] = Object.keys(homes).map(
      (name) => islandDetails.find(({ island }) => island.startsWith(name))!,
    );
    expect(attic!.cpuS).toBeGreaterThan(barn!.cpuS + 1);
    expect(attic!.peakMemoryBytes).toBeGreaterThan(barn!.peakMemoryBytes + 100e6);
  });

  const IRIS = {
    model: { architecture: 'mlp', hidden: [8] },
    data: { table: path.join(ROOT, 'data/iris/iris.csv'), target: 'species' },
    tokenizer: undefined,
    context: undefined,
    evaluation: undefined,
  };
  it.runIf(IS_SOAK)('keeps a personalized last layer on the site [soak]', async () => {
    const folder = scratch();
    const file = tinyRun(folder, 'personal', {
      ...IRIS,
      model: { ...IRIS.model, personal: 'head' },
      data: { ...IRIS.data, private: true },
      ...{
        islands: 1,
        batch: 32,
        inner: { optimizer: 'adamw', rate: 0.02 },
        outer: { strategy: 'fedavg', innerSteps: 50 },
      },
    });
    const serving = start(['serve', file, '--port', '0'], folder);
    await serving.said(LINK);
    const site = await start(
      ['join', LINK.exec(serving.stderr())![1]!, '--threads', '1', '--data', IRIS.data.table, ...PYTORCH],
      folder,
    ).done;
    expect(site).toMatchObject({ status: 0, stderr: expect.stringContaining('PyTorch uses float32') });
    const { stdout } = await run(['eval', /personalized model.*?: (\S+)/.exec(site.stderr)![1]!, '--json'], folder);
    // Guessing gives one third.
    expect(JSON.parse(stdout).accuracy).toBeGreaterThan(0.8);
    expect((await serving.done).status).toBe(0);
  });

  const FEATURES = [
    {
      name: 'shared momentum',
      more: { outer: { innerSteps: 5, shareMomentumEvery: 1, upCodec: 'f32', downCodec: 'f32' } },
    },
    {
      name: 'secure aggregation',
      more: {
        ...IRIS,
        islands: 3,
        inner: { optimizer: 'adamw' },
        outer: { strategy: 'fedavg', innerSteps: 5, secureAggregation: { range: 4 } },
      },
    },
    {
      name: 'SCAFFOLD',
      more: { ...IRIS, inner: { optimizer: 'sgd' }, outer: { strategy: 'scaffold', innerSteps: 5 } },
    },
  ];
  it.each(firstVariants(1, FEATURES))('trains the same model as the embedded engine with $name', async ({ more }) => {
    const folder = scratch();
    const trained = async (name: 'embedded' | 'pytorch') => {
      const file = tinyRun(folder, name, {
        islands: 2,
        stop: { steps: 15 },
        ...more,
        outer: { schedule: 'fixed', graceS: 600, ...more.outer },
      });
      const engine = name === 'embedded' ? EMBEDDED : ['--selected', selectedCpu(forkedPython())];
      const { status, stdout, stderr } = await trainInOneProcess(file, folder, engine);
      expect(status, stdout + stderr).toBe(0);
      const weights = openSafetensors(path.join(folder, 'runs', name, 'model.safetensors'));
      const values = [...new LazyArrays(weights.tensors).values()].flatMap((data) => [...data]);
      weights.close();
      return values;
    };
    const [expected, found] = [await trained('embedded'), await trained('pytorch')];
    const difference = found.reduce((max, x, i) => Math.max(max, Math.abs(x - expected[i]!)), 0);
    expect(difference).toBeLessThan(1e-3);
    // Identical bits would mean that the embedded engine trained both.
    expect(difference).toBeGreaterThan(0);
  });
});
