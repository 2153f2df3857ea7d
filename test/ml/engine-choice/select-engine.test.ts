import { describe, expect, it } from 'vitest';
import { countsOf } from '../../../src/coordinator/config/checks/memory-checks.ts';
import { readRunFile, resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { measureSelection } from '../../../src/coordinator/run/market/measure-machine.ts';
import type { Gpu } from '../../../src/ml/accelerator/gpus/gpu.ts';
import { chooseBuilds, thisMachine } from '../../../src/ml/accelerator/install/builds.ts';
import { findPytorch } from '../../../src/ml/accelerator/install/environment.ts';
import { countLocalDevices } from '../../../src/ml/engine-choice/local-devices.ts';
import type { EngineOptions } from '../../../src/ml/engine-choice/options.ts';
import type { ProbeResult } from '../../../src/ml/engine-choice/probe.ts';
import { runWithFallback } from '../../../src/ml/engine-choice/run-with-fallback.ts';
import {
  type KnownRun,
  MACHINE,
  type SelectionContext,
  selectEngine,
} from '../../../src/ml/engine-choice/select-engine.ts';
import { describeSelection, readSelection, selectionArguments } from '../../../src/ml/engine-choice/selection.ts';
import { HelioError } from '../../../src/util/errors.ts';
import { largeJob } from '../../island/large-job.ts';

const rtx = (selector: string): Gpu => ({
  vendor: 'nvidia',
  name: 'NVIDIA GeForce RTX 4090',
  memoryBytes: 24_564 * 2 ** 20,
  integrated: false,
  driver: '580.95.05',
  computeCapability: 8.9,
  selector,
});
const ON_GPU = 'PyTorch on NVIDIA GeForce RTX 4090';
const WEBGPU = 'WebGPU on NVIDIA GeForce RTX 4090';
const ON_CPU = 'PyTorch on the CPU';
const EMBEDDED = 'the embedded engine on the CPU';
const WRONG = { failure: "its loss at step 2 is NaN, but the CPU's is 5.210" };

const knownRun = ({ job, folder }: ReturnType<typeof readRunFile>): KnownRun => ({
  job,
  counts: countsOf(job, folder),
});
const runOf = (more: object): KnownRun => {
  const file = { data: 'a.txt', model: { architecture: 'llama', layers: 12, width: 768, heads: 12 }, ...more };
  return knownRun({ job: resolveRunFile(JSON.stringify(file), 'run.yaml', '.'), folder: '.' });
};
const QUICKSTART = knownRun(readRunFile('examples/quickstart.yaml'));

interface Setup extends Partial<SelectionContext> {
  readonly gpus?: readonly Gpu[];
  readonly isInstalled?: boolean;
  /** The AMD GPUs that PyTorch lists. */
  readonly hipTargets?: readonly string[];
  /** Self-test results by engine; others pass. */
  readonly results?: Readonly<Record<string, ProbeResult>>;
}

async function select(
  options: EngineOptions,
  { gpus = [], isInstalled = false, results = {}, hipTargets, ...context }: Setup = {},
) {
  const [said, tested]: [string[], string[]] = [[], []];
  const own = { source: 'own', python: '/python' } as const;
  let downloads = 0;
  const selections = await selectEngine(
    options,
    { environment: {}, threads: 2, say: (sentence) => said.push(sentence), ...context },
    {
      gpus: async () => gpus,
      builds: (found) => chooseBuilds(found, { ...thisMachine(), platform: 'linux', arch: 'x64', glibc: '2.36' }),
      hasWebGpu: () => true,
      hipTargets: async () => hipTargets ?? expect.unreachable('PyTorch is started needlessly'),
      findPytorch: () => (isInstalled ? own : undefined),
      async obtainPytorch(_, { confirm }) {
        if (!isInstalled && !(await confirm?.('Download?'))) return { kind: 'unavailable', reason: 'Not installed.' };
        if (!isInstalled) downloads++;
        isInstalled = true;
        return { kind: 'ready', pytorch: own };
      },
      async selfTest({ task, selection }) {
        tested.push(describeSelection(selection));
        const isExperimental = selection.pytorch?.env.TORCH_ROCM_AOTRITON_ENABLE_EXPERIMENTAL === '1';
        return results[isExperimental ? 'experimental' : tested.at(-1)!] ?? (task === 'compare' ? { speedup: 3 } : {});
      },
    },
  );
  return { selections, chosen: selections.map(describeSelection), said, tested, downloads };
}
const confirm = async (): Promise<boolean> => true;
const gpus = [rtx('a')];

/** As Windows reports them: without selectors. */
const RADEON: Gpu = { vendor: 'amd', name: 'AMD Radeon RX 9070 XT', integrated: false, gfxTarget: 'gfx1201' };
const RYZEN: Gpu = { vendor: 'amd', name: 'AMD Radeon(TM) Graphics', integrated: true };

describe('a Radeon card beside Ryzen graphics', () => {
  it.each([
    [['gfx1036', 'gfx1201'], {}, '1'],
    [['gfx1201', 'gfx1036'], {}, '0'],
    [['gfx1201'], { HIP_VISIBLE_DEVICES: '1' }, '1'],
    [[], {}, undefined],
  ])('that HIP lists as %j with %j is made the only visible GPU by %j', async (hipTargets, environment, selector) => {
    const { selections } = await select({}, { gpus: [RYZEN, RADEON], isInstalled: true, hipTargets, environment });
    const { device, env } = selections[0]!.pytorch!;
    expect([device, env.HIP_VISIBLE_DEVICES, env.CUDA_VISIBLE_DEVICES]).toEqual(['cuda', selector, selector]);
  });

  it('gives each of two cards its own island', async () => {
    const setup = { gpus: [RADEON, RYZEN, RADEON], hipTargets: ['gfx1201', 'gfx1036', 'gfx1201'], islands: 2 };
    const { selections } = await select({}, { ...setup, isInstalled: true });
    expect(selections.map(({ pytorch }) => pytorch!.env.HIP_VISIBLE_DEVICES)).toEqual(['0', '2']);
  });

  it('needs no list if the card is alone', async () => {
    expect((await select({}, { gpus: [RADEON], isInstalled: true })).chosen).toEqual([`PyTorch on ${RADEON.name}`]);
  });
});

it.each([
  ['gfx1102', {}, {}, '1'],
  ['gfx1200', {}, { experimental: WRONG }, undefined],
  ['gfx1200', { TORCH_ROCM_AOTRITON_ENABLE_EXPERIMENTAL: '0' }, {}, undefined],
  ['gfx1030', {}, {}, undefined],
])('on %s with %j and the results %j, experimental attention is %j', async (gfxTarget, environment, results, value) => {
  const { selections } = await select(
    {},
    { gpus: [{ ...RADEON, gfxTarget }], isInstalled: true, environment, results },
  );
  expect(selections[0]!.pytorch!.env.TORCH_ROCM_AOTRITON_ENABLE_EXPERIMENTAL).toBe(value);
});

describe("the wheel's PyTorch on Windows", () => {
  const OF_WHEEL = { HELIOTROPE_PYTHON: '/venv', HELIOTROPE_WHEEL_PYTHON: '/venv' };
  const WINDOWS = { platform: 'win32', arch: 'x64', release: '10.0.26100' } as const;
  const CPU_BUILD = 'Torch not compiled with CUDA enabled';

  async function choose({ isInstalled = false, failure = CPU_BUILD, ...context }: Setup & { failure?: string }) {
    const [said, faults]: [string[], string[]] = [[], []];
    const installed = { folder: 'env-a', build: chooseBuilds(gpus, WINDOWS).builds[0]!, packages: [] };
    const managed = { source: 'managed', python: '/managed', installed } as const;
    const find = (environment: NodeJS.ProcessEnv) =>
      environment.HELIOTROPE_PYTHON ? findPytorch(environment) : isInstalled ? managed : undefined;
    const explain = (sentence: string, ok = true): void => void (ok || faults.push(sentence));
    const [selection] = await selectEngine(
      { engine: 'pytorch' },
      { environment: OF_WHEEL, threads: 2, say: (sentence) => said.push(sentence), explain, ...context },
      {
        ...MACHINE,
        gpus: async () => gpus,
        builds: (found) => chooseBuilds(found, WINDOWS),
        findPytorch: find,
        async obtainPytorch(_, { environment, confirm }) {
          const pytorch = find(environment) ?? ((await confirm?.('Download?')) ? managed : undefined);
          return pytorch === undefined ? { kind: 'unavailable', reason: 'Not installed.' } : { kind: 'ready', pytorch };
        },
        selfTest: async ({ selection: { pytorch } }) =>
          failure !== '' && pytorch!.python === '/venv' && pytorch!.device === 'cuda' ? { failure } : {},
      },
    );
    return { chosen: `${selection!.pytorch!.python} ${selection!.pytorch!.device}`, said, faults };
  }
  const FAILED = `${ON_GPU} failed its self-test: ${CPU_BUILD}. It used /venv.`;

  it('is used if it runs on the GPU', async () => {
    expect(await choose({ isInstalled: true, failure: '' })).toMatchObject({ chosen: '/venv cuda', faults: [] });
  });

  it('leads to the offer of the managed install if it is a CPU build', async () => {
    const said = [FAILED, `training with ${ON_GPU}`];
    expect(await choose({ confirm })).toEqual({ chosen: '/managed cuda', said, faults: [] });
  });

  it('yields to an existing managed install without a warning', async () => {
    const said = [`training with ${ON_GPU}`];
    expect(await choose({ isInstalled: true })).toEqual({ chosen: '/managed cuda', said, faults: [] });
  });

  it('trains on the CPU if nobody confirms the download', async () => {
    const said = [`${FAILED} Not installed.`, `training with ${ON_CPU}`];
    expect(await choose({})).toEqual({ chosen: '/venv cpu', said, faults: [FAILED] });
  });

  it('is not replaced if the user has named it', async () => {
    const environment = { ...OF_WHEEL, HELIOTROPE_WHEEL_PYTHON: '/other' };
    expect((await choose({ isInstalled: true, environment })).chosen).toBe('/venv cpu');
  });
});

describe('--device auto', () => {
  it('without a GPU or PyTorch, downloads, tests and says nothing', async () => {
    expect(await select({}, { confirm })).toMatchObject({ chosen: [EMBEDDED], said: [], tested: [], downloads: 0 });
  });

  it.each([
    [{}, ON_GPU],
    [{ [ON_GPU]: WRONG }, WEBGPU],
    [{ [ON_GPU]: WRONG, [WEBGPU]: { speedup: 0.02 } }, ON_CPU],
    [{ [ON_GPU]: WRONG, [WEBGPU]: WRONG, [ON_CPU]: { speedup: 1.05 } }, EMBEDDED],
  ])('with the self-test results %j, chooses %s', async (results, chosen) => {
    expect(await select({}, { gpus, confirm, results })).toMatchObject({ chosen: [chosen], downloads: 1 });
  });

  it('says why it falls back', async () => {
    const { said } = await select({}, { gpus, confirm, results: { [ON_GPU]: WRONG } });
    expect(said).toEqual([`${ON_GPU} failed its self-test: ${WRONG.failure}.`, `training with ${WEBGPU}`]);
  });

  it('names HELIOTROPE_PYTHON when the Python in it fails', async () => {
    const results = { [ON_CPU]: { failure: "No module named 'numpy'" } };
    const { said } = await select({}, { isInstalled: true, results, environment: { HELIOTROPE_PYTHON: '/python' } });
    expect(said).toEqual([expect.stringContaining("'numpy'. It used HELIOTROPE_PYTHON (/python); correct or unset")]);
  });

  it('without consent, uses what is installed and says so', async () => {
    expect((await select({}, { gpus })).said).toEqual(['Not installed.', `training with ${WEBGPU}`]);
  });

  it('leaves a GPU alone that its owner has hidden', async () => {
    const hidden = [{ ...rtx('a'), problem: 'it is hidden by CUDA_VISIBLE_DEVICES', isHidden: true }, rtx('b')];
    expect(await select({}, { gpus: hidden })).toMatchObject({ chosen: [EMBEDDED], tested: [] });
  });

  it.each([
    ['the quickstart', { run: QUICKSTART }],
    ['a small run that the host describes', { fetchRun: async () => QUICKSTART }],
    ['a minute of a small model', { run: runOf({ model: { architecture: 'gpt2' }, stop: { minutes: 1 } }) }],
  ])('proposes no download for %s', async (_, run) => {
    expect(await select({}, { gpus, confirm, ...run })).toMatchObject({ chosen: [EMBEDDED], said: [], downloads: 0 });
  });

  it('keeps a run with DP-SGD on the embedded engine', async () => {
    const { job, counts } = runOf({});
    const run = { job: { ...job, inner: { ...job.inner, differentialPrivacy: {} as never } }, counts };
    const { said, ...rest } = await select({}, { gpus, confirm, run });
    expect(rest).toMatchObject({ chosen: [WEBGPU], downloads: 0 });
    expect(said[0]).toMatch(/^PyTorch is not used, because the run uses DP-SGD/);
  });

  it.each([
    [1, ['a,b,c,d']],
    [2, ['a,b', 'c,d']],
    [3, ['a', 'b', 'c']],
    [6, ['a', 'b', 'c', 'd']],
  ])('deals four GPUs to %i islands', async (islands, visible) => {
    const { selections, downloads } = await select(
      {},
      { gpus: [...'abcd'].map(rtx), confirm, islands, run: runOf({}) },
    );
    expect(selections.map(({ pytorch }) => pytorch!.env.CUDA_VISIBLE_DEVICES)).toEqual(visible);
    expect(selections.map(({ nvidiaUuids }) => nvidiaUuids?.join())).toEqual(visible);
    expect(downloads).toBe(1);
    expect(readSelection(selectionArguments(selections[0]!)[1]!)).toEqual(selections[0]);
  });

  it.each([
    ['a visible card', {}, [{ ...rtx('a'), problem: 'it is hidden', isHidden: true }, rtx('b')], ['b']],
    ['no card for a MIG instance', {}, [{ ...rtx('a'), selector: undefined }], undefined],
    ["WebGPU's only card", { engine: 'embedded' }, [RYZEN, rtx('a')], ['a']],
    ['that card also for --device webgpu', { device: 'webgpu' }, [rtx('a')], ['a']],
    ['no card if WebGPU may pick another', { engine: 'embedded' }, [rtx('a'), RADEON], undefined],
  ] as const)('names %s for the power cap', async (_, options, gpus, uuids) => {
    const { selections, chosen } = await select(options, { gpus, isInstalled: true });
    expect([selections[0]!.nvidiaUuids, chosen[0]]).toEqual([uuids, expect.not.stringContaining('CPU')]);
  });

  it('uses one GPU if two fail together', async () => {
    const results = { 'PyTorch on 2 × NVIDIA GeForce RTX 4090': WRONG };
    expect((await select({}, { gpus: [...'ab'].map(rtx), confirm, results })).chosen).toEqual([ON_GPU]);
  });
});

describe('a named device or engine', () => {
  it.each([
    [{ device: 'cpu' }, EMBEDDED],
    [{ device: 'cuda' }, ON_GPU],
    [{ device: 'dml' }, ON_GPU],
    [{ device: 'cpu', engine: 'pytorch' }, ON_CPU],
    [{ engine: 'pytorch' }, ON_GPU],
    [{ device: 'cuda', engine: 'embedded' }, WEBGPU],
  ] as const)('%j chooses %s even for a small run, and never falls back', async (options, chosen) => {
    const { selections } = await select(options, { gpus, isInstalled: true, run: QUICKSTART });
    expect(selections.map((each) => [describeSelection(each), each.mayFallBack])).toEqual([[chosen, false]]);
  });

  it.each([
    [{ device: 'coreml' }, {}, '--device coreml needs an Apple GPU, but this machine has none'],
    [{ device: 'cuda' }, { results: { [WEBGPU]: WRONG } }, `cannot train here. Not installed. ${WEBGPU} failed`],
    [{ engine: 'pytorch' }, {}, '--engine pytorch cannot train here. Not installed.'],
    [{ device: 'webgpu', engine: 'pytorch' }, {}, '--device webgpu is a device of the embedded engine'],
  ] as const)('%j fails instead of training elsewhere', async (options, setup, message) => {
    await expect(select(options, { gpus, ...setup })).rejects.toThrow(message);
  });
});

it("an offer has the GPUs that passed, and the selected engine's speed", async () => {
  const speeds = [{ flopPerToken: 5.64e6, flopPerS: 1e12 }];
  const offer = async (setup: Setup) =>
    measureSelection((await select({}, setup)).selections[0]!, 2, {}, undefined, async () => ({ speeds }));
  expect(await offer({ gpus: [...'ab'].map(rtx), confirm })).toMatchObject({
    speeds,
    accelerator: 'rtx4090',
    acceleratorDetails: { acceleratorVendor: 'nvidia', acceleratorCount: 2, acceleratorMemoryGB: 25.8 },
  });
  expect((await offer({ gpus, confirm, results: { [ON_GPU]: WRONG, [WEBGPU]: WRONG } })).accelerator).toBeNull();
});

it.each([
  [{}, 'HELIO-2005', ['pytorch', 'cpu']],
  [{}, 'HELIO-4003', ['pytorch']],
  [{ engine: 'pytorch' }, 'HELIO-2005', ['pytorch']],
] as const)('with %j, after %s the island has run on %j', async (options, code, expected) => {
  const [selection] = (await select(options, { gpus, confirm })).selections;
  const [ran, said]: [string[], string[]] = [[], []];
  const island = { signal: new AbortController().signal, log: (sentence: string) => said.push(sentence) };
  const ending = await runWithFallback(selection!, island as never, async ({ engine, device }) => {
    ran.push(engine?.kind ?? device);
    if (engine !== undefined) throw new HelioError(code, 'Python stopped.', 'Try again.');
    return 'finished';
  }).catch((error: HelioError) => error.code);
  expect(ran).toEqual(expected);
  expect([ending, said]).toEqual(
    ran.length === 1 ? [code, []] : ['finished', ['using the embedded engine on the CPU. Python stopped.']],
  );
});

describe('a run that needs PyTorch', () => {
  const job = largeJob({ quantization: 'nf4' });
  const run = { job, counts: { trained: 1, frozen: 1 } };

  it.each([
    [{}, { confirm }, ON_CPU],
    [{ device: 'cpu' }, { gpus, confirm }, ON_CPU],
    [{}, { gpus, confirm }, ON_GPU],
    [{}, { gpus, confirm, results: { [ON_GPU]: WRONG } }, ON_CPU],
  ] as const)('installs it with %j, however small the run is (%#)', async (options, setup, expected) => {
    expect(await select(options, { ...setup, run })).toMatchObject({
      chosen: [expected],
      downloads: 1,
      selections: [{ mayFallBack: false }],
    });
  });

  it.each([
    [{}, 'pytorch install'],
    [{ engine: 'embedded' }, 'Remove --engine embedded'],
    [{ device: 'webgpu' }, 'Remove --device webgpu'],
  ] as const)('never gets the embedded engine with %j', async (options, remedy) => {
    await expect(select(options, { gpus, run })).rejects.toMatchObject({
      what: expect.stringContaining('nf4'),
      remedy: expect.stringContaining(remedy),
    });
  });

  it.each([
    ['switches a CPU island to it', job, {}, true, ['pytorch']],
    ['does not fall back if the model cannot fit', job, { gpus, confirm }, false, ['HELIO-2003']],
    ['unlike other runs', largeJob(), { gpus, confirm }, false, ['embedded']],
  ])('%s', async (_, previewed, setup, fits, expected) => {
    const seen: string[] = [];
    const selectPyTorch = async () => (await select({}, { confirm, run })).selections[0];
    const island = { signal: new AbortController().signal, log() {}, data: { kind: 'delivered' }, selectPyTorch };
    await runWithFallback(
      (await select({}, setup)).selections[0]!,
      island as never,
      async ({ review }) => {
        seen.push((await review?.({ job: previewed }))?.kind ?? 'rejoined');
        return 'finished';
      },
      async () => (fits ? undefined : Promise.reject(new HelioError('HELIO-2003', 'Too large.', 'Use nf4.'))),
    ).catch((error: HelioError) => seen.push(error.code));
    expect(seen).toEqual(expected);
  });
});

it.each([
  [{}, 2],
  [{ device: 'cpu' }, 1],
  [{ engine: 'embedded' }, 1],
] as const)('with %j, two GPUs count as %i local devices', async (options, count) => {
  const linux = { ...thisMachine(), platform: 'linux', arch: 'x64', glibc: '2.36' } as const;
  const machine = { gpus: async () => [rtx('0'), rtx('1')], builds: (all: readonly Gpu[]) => chooseBuilds(all, linux) };
  expect(await countLocalDevices(options, {}, machine)).toBe(count);
});
