/**
 * Chooses how an island trains: with PyTorch on the GPU, else with WebGPU, else with the faster engine on the CPU.
 * Every choice but the embedded engine on the CPU must pass a self-test first. A run that only PyTorch can
 * train gets PyTorch or an error.
 */

import { pyTorchReason } from '../../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { ParameterCounts } from '../../island/core/memory-need.ts';
import { embeddedEngineReason } from '../../island/node/trainer/pytorch-engine.ts';
import { HelioError } from '../../util/errors.ts';
import { detectGpus } from '../accelerator/gpus/detect.ts';
import { type Gpu, marketModel, visibleDevices } from '../accelerator/gpus/gpu.ts';
import { hipTargets, inHipOrder } from '../accelerator/gpus/hip-order.ts';
import { systemProbe } from '../accelerator/gpus/probe.ts';
import { type Build, chooseBuilds } from '../accelerator/install/builds.ts';
import { findPytorch, serves, wheelPython } from '../accelerator/install/environment.ts';
import { obtainPytorch } from '../accelerator/install/obtain.ts';
import { nodeProviders, requireProvider } from '../engine/node-runtime.ts';
import type { EngineOptions } from './options.ts';
import type { ProbeRequest } from './probe.ts';
import { describeSelection, EMBEDDED_CPU, isEmbeddedCpu, type Selection } from './selection.ts';
import { type SelfTestContext, selfTest } from './self-test.ts';

export interface KnownRun {
  readonly job: Job;
  /** Undefined if the model's size is not known yet. */
  readonly counts: ParameterCounts | undefined;
  /** Why the base model needs PyTorch, for a job that does not list its tensors yet. */
  readonly baseReason?: string | undefined;
  /** Set if such a job will train a pretrained classifier. */
  readonly isClassifier?: true;
}

export interface SelectionContext extends SelfTestContext {
  /** CPU threads of each island. */
  readonly threads: number;
  /** Islands that share this machine's GPUs. Default 1. */
  readonly islands?: number;
  /** Asks for consent to a download. Without it, only what is installed is used. */
  readonly confirm?: ((question: string) => Promise<boolean>) | undefined;
  readonly run?: KnownRun | undefined;
  /** Asks the host for the run, if `run` is unknown. Called only before a download would be proposed. */
  readonly fetchRun?: () => Promise<KnownRun | undefined>;
  /** Asks for PyTorch on one device, for inference. The clause says why the embedded engine cannot be used. */
  readonly inferenceReason?: string;
  /** Receives every reason for the choice, also those too routine for `say`. `ok` is false for a failed self-test. */
  readonly explain?: (sentence: string, ok?: boolean) => void;
}

/** The probes of the machine that the choice uses. */
export const MACHINE = {
  gpus: (environment: NodeJS.ProcessEnv): Promise<readonly Gpu[]> => detectGpus(systemProbe(environment)),
  builds: (gpus: readonly Gpu[]) => chooseBuilds(gpus),
  hasWebGpu: (): boolean => nodeProviders().includes('webgpu'),
  hipTargets,
  findPytorch,
  obtainPytorch,
  selfTest: (request: ProbeRequest, gpus: readonly Gpu[], context: SelfTestContext) => selfTest(request, gpus, context),
};

/** The GPUs that the names of ONNX Runtime's GPU providers stand for. */
const NAMED_GPUS = {
  cuda: { what: 'an NVIDIA GPU', has: (gpu: Gpu) => gpu.vendor === 'nvidia' },
  coreml: { what: 'an Apple GPU', has: (gpu: Gpu) => gpu.vendor === 'apple' },
  dml: { what: 'an NVIDIA, AMD or Intel GPU', has: (gpu: Gpu) => gpu.vendor !== 'apple' },
} as const;

export const namedGpus = (device: 'auto' | keyof typeof NAMED_GPUS, gpus: readonly Gpu[]): readonly Gpu[] =>
  device === 'auto' ? gpus : gpus.filter(NAMED_GPUS[device].has);

/** Another engine must beat the embedded one on the CPU by more than the noise of the measurement. */
const MIN_SPEEDUP = 1.15;
/** A laptop's CPU finishes this many operations in about ten minutes, less than it takes to set up a GPU. */
const SMALL_RUN_FLOP = 5e13;
const SMALL_RUN_MINUTES = 10;
const SMALL_RUN_PARAMETERS = 1e7;
/** Assumed uses of a convolution's weight per image. */
const USES_PER_KERNEL_WEIGHT = 200;

function isSmall({ job, counts }: KnownRun): boolean {
  if (counts === undefined) return false;
  const { architecture } = job.model;
  const uses = architecture === 'mlp' ? 1 : architecture === 'cnn' ? USES_PER_KERNEL_WEIGHT : job.context;
  const positions = Math.min(job.stop.steps * job.islands * job.batch * uses, job.stop.tokens ?? Infinity);
  const parameters = counts.trained + counts.frozen;
  const isShort = 6 * parameters * positions < SMALL_RUN_FLOP || (job.stop.minutes ?? Infinity) <= SMALL_RUN_MINUTES;
  return parameters < SMALL_RUN_PARAMETERS && isShort;
}

/** @throws HelioError HELIO-1006 for conflicting options */
export function checkEngineOptions({ device, engine }: EngineOptions): void {
  if (device === 'webgpu' && engine === 'pytorch')
    throw new HelioError(
      'HELIO-1006',
      '--device webgpu is a device of the embedded engine.',
      'Remove --engine pytorch, or --device.',
    );
}

/**
 * @returns at least one selection; island `i` uses number `i % length`
 * @throws HelioError HELIO-1006 for conflicting options, HELIO-2003 if a named device or engine does not work; the
 * signal's reason if it aborts
 */
export async function selectEngine(
  options: EngineOptions,
  context: SelectionContext,
  machine = MACHINE,
): Promise<readonly Selection[]> {
  checkEngineOptions(options);
  requireProvider('cpu');
  const selections = await new Selector(options, context, machine).select();
  if (context.inferenceReason !== undefined) return selections;
  for (const text of new Set(selections.filter((each) => !isEmbeddedCpu(each)).map(describeSelection)))
    context.say(`training with ${text}`);
  return selections;
}

/** For a caller that selects again once it knows the run, so that an unchanged choice is reported once. */
export function withoutRepeats(say: SelectionContext['say']): SelectionContext['say'] {
  const said = new Set<string>();
  return (sentence) => {
    if (!said.has(sentence)) say(sentence);
    said.add(sentence);
  };
}

class Selector {
  readonly #device: NonNullable<EngineOptions['device']>;
  readonly #namedEngine: EngineOptions['engine'];
  readonly #context: SelectionContext;
  readonly #machine: typeof MACHINE;
  #run: KnownRun | undefined;
  /** Why each faster path is not used. */
  readonly #obstacles: string[] = [];
  /** Failed self-tests of the wheel's Python. They are no obstacle if the managed install passes. */
  readonly #wheelFailures: string[] = [];

  constructor({ device = 'auto', engine }: EngineOptions, context: SelectionContext, machine: typeof MACHINE) {
    this.#device = device;
    this.#namedEngine = engine;
    this.#context = context;
    this.#machine = machine;
    this.#run = context.run;
  }

  async select(): Promise<readonly Selection[]> {
    const device = this.#device;
    if (this.#pyTorchReason !== undefined && (device === 'webgpu' || this.#namedEngine === 'embedded'))
      throw new HelioError(
        'HELIO-2003',
        `PyTorch is needed, because ${this.#pyTorchReason}.`,
        `Remove ${device === 'webgpu' ? '--device webgpu' : '--engine embedded'}.`,
      );
    if (device === 'webgpu') return this.#namedWebGpu();
    if (device === 'cpu') return this.#engine === 'pytorch' ? this.#onCpu() : [EMBEDDED_CPU];
    if (this.#isSmall) return [EMBEDDED_CPU];
    const gpus = namedGpus(device, await this.#machine.gpus(this.#context.environment));
    const onGpus = (await this.#pytorchOn(gpus)) ?? (this.#isSmall ? [EMBEDDED_CPU] : await this.#webGpuOn(gpus));
    if (onGpus !== undefined) return this.#explained(onGpus);
    if (device === 'auto') return this.#explained(await this.#onCpu());
    throw new HelioError(
      'HELIO-2003',
      gpus.length === 0
        ? `--device ${device} needs ${NAMED_GPUS[device].what}, but this machine has none.`
        : `--device ${device} cannot train here. ${this.#obstacles.join(' ')}`,
      'Omit --device to use the fastest device that works. `heliotrope doctor` shows what was found.',
      { subcode: 'engine-unavailable' },
    );
  }

  get #pyTorchReason(): string | undefined {
    return this.#context.inferenceReason ?? (this.#run && pyTorchReason(this.#run.job)) ?? this.#run?.baseReason;
  }

  get #engine(): EngineOptions['engine'] {
    return this.#pyTorchReason === undefined ? this.#namedEngine : 'pytorch';
  }

  get #isAutomatic(): boolean {
    return this.#device === 'auto' && this.#engine !== 'pytorch';
  }

  get #isSmall(): boolean {
    return this.#isAutomatic && this.#run !== undefined && isSmall(this.#run);
  }

  #blocked(reason: string, ok = true): void {
    if (this.#obstacles.includes(reason)) return;
    this.#obstacles.push(reason);
    this.#context.explain?.(reason, ok);
  }

  #explained(selections: readonly Selection[]): readonly Selection[] {
    const obstacles = this.#obstacles.join(' ');
    if (obstacles === '') return selections;
    const instead = isEmbeddedCpu(selections[0]!) ? ' Training with the embedded engine on the CPU.' : '';
    this.#context.say(`${obstacles}${instead}`);
    return selections;
  }

  async #namedWebGpu(): Promise<readonly Selection[]> {
    requireProvider('webgpu');
    const gpus = await this.#machine.gpus(this.#context.environment);
    const selection: Selection = { device: 'webgpu', ...webGpuUuidsOf(gpus), mayFallBack: false };
    if (await this.#passes('check', selection, gpus)) return [selection];
    throw new HelioError('HELIO-2003', this.#obstacles.join(' '), 'Update the graphics driver, or omit --device.', {
      subcode: 'engine-unavailable',
    });
  }

  async #pytorchOn(found: readonly Gpu[]): Promise<readonly Selection[] | undefined> {
    if (found.length === 0 || this.#engine === 'embedded') return undefined;
    const { gpus: supported, builds, device, reasons } = this.#machine.builds(found);
    // A display adapter that PyTorch does not support is no obstacle beside a GPU that it does.
    if (supported.length > 0 || found.every(({ integrated }) => integrated))
      for (const reason of reasons) this.#context.explain?.(reason);
    else for (const reason of reasons) this.#blocked(reason);
    if (supported.length === 0) return undefined;
    return this.#withPython(builds, async (python) =>
      this.#passingGroups(await this.#withSelectors(supported, found, python), device, python),
    );
  }

  /** The islands' groups of GPUs on which `python` passes the self-test. */
  async #passingGroups(
    gpus: readonly Gpu[],
    device: string,
    python: string,
  ): Promise<readonly Selection[] | undefined> {
    const on = (group: readonly Gpu[], variables: Readonly<Record<string, string>>): Selection => {
      const env = visibleDevices(group);
      // Without a variable that hides the other GPUs, a single one is named by its index.
      const isIndexed = Object.keys(env).length === 0 && group.length < gpus.length;
      return {
        device: 'cpu',
        pytorch: {
          python,
          device: isIndexed ? `${device}:${gpus.indexOf(group[0]!)}` : device,
          gpus: group.length,
          env: { ...env, ...variables },
        },
        gpus: summaryOf(group),
        ...uuidsOf(group),
        mayFallBack: this.#isAutomatic,
      };
    };
    const passed: Selection[] = [];
    const { islands = 1, inferenceReason } = this.#context;
    for (const group of groupsOf(gpus, inferenceReason === undefined ? islands : gpus.length)) {
      // GPUs that cannot work together may still work alone.
      const subsets = group.length === 1 ? [group] : [group, ...group.map((gpu) => [gpu])];
      const variants = kernelVariantsOf(group[0]!, this.#context.environment);
      for (const [tried, selection] of subsets.flatMap((each) =>
        variants.map((env) => [each, on(each, env)] as const),
      )) {
        if (!(await this.#passes('check', selection, tried))) continue;
        passed.push(selection);
        break;
      }
    }
    return passed.length === 0 ? undefined : passed;
  }

  /** Asks PyTorch for the order of AMD GPUs, if there are several and the system has not told it. */
  async #withSelectors(gpus: readonly Gpu[], found: readonly Gpu[], python: string): Promise<readonly Gpu[]> {
    const { vendor, selector } = gpus[0]!;
    if (vendor !== 'amd' || selector !== undefined || found.filter((gpu) => gpu.vendor === 'amd').length === 1)
      return gpus;
    const { environment, signal } = this.#context;
    return inHipOrder(gpus, await this.#machine.hipTargets(python, environment, signal), environment);
  }

  async #webGpuOn(found: readonly Gpu[]): Promise<readonly Selection[] | undefined> {
    const gpus = found.filter(({ problem }) => problem === undefined);
    if (gpus.length === 0 || this.#engine === 'pytorch' || !this.#machine.hasWebGpu()) return undefined;
    // WebGPU picks its own adapter, so it could take a GPU that the owner has hidden.
    if (found.some(({ isHidden }) => isHidden)) return undefined;
    // ONNX Runtime asks for the high-performance adapter, but does not tell which one it gets. Only its speed shows that
    // it is not a software adapter.
    const gpu = gpus.find(({ integrated }) => !integrated) ?? gpus[0]!;
    const selection: Selection = {
      device: 'webgpu',
      gpus: summaryOf([gpu]),
      ...webGpuUuidsOf(found),
      mayFallBack: this.#isAutomatic,
    };
    return (await this.#passes('compare', selection, gpus)) ? [selection] : undefined;
  }

  async #onCpu(): Promise<readonly Selection[]> {
    const isRequired = this.#engine === 'pytorch';
    const isInstalled = this.#machine.findPytorch(this.#context.environment) !== undefined;
    if (!isRequired && (this.#engine === 'embedded' || !isInstalled)) return [EMBEDDED_CPU];
    const passed = await this.#withPython(this.#machine.builds([]).builds, async (python) => {
      const pytorch = { python, device: 'cpu', gpus: 1, env: {} };
      const selection: Selection = { device: 'cpu', pytorch, mayFallBack: !isRequired };
      // The self-test compares training steps, and a CPU has no driver to distrust.
      if (this.#context.inferenceReason !== undefined) return [selection];
      return (await this.#passes(isRequired ? 'check' : 'compare', selection, [])) ? [selection] : undefined;
    });
    if (passed !== undefined) return passed;
    if (!isRequired) return [EMBEDDED_CPU];
    if (this.#pyTorchReason !== undefined)
      throw new HelioError(
        'HELIO-2003',
        `PyTorch is needed, because ${this.#pyTorchReason}. ${this.#obstacles.join(' ')}`,
        'Run `heliotrope pytorch install`, or set HELIOTROPE_PYTHON to a Python with torch, transformers and peft.',
      );
    throw new HelioError(
      'HELIO-2003',
      `--engine pytorch cannot train here. ${this.#obstacles.join(' ')}`,
      'Omit --engine to use the fastest engine that works. `heliotrope doctor` shows what was found.',
      { subcode: 'engine-unavailable' },
    );
  }

  /** Calls `attempt` with a Python that has one of `builds`, and again with the managed one if the wheel's fails. */
  async #withPython(
    builds: readonly Build[],
    attempt: (python: string) => Promise<readonly Selection[] | undefined>,
  ): Promise<readonly Selection[] | undefined> {
    const { environment, explain } = this.#context;
    const first = await this.#python(builds, environment);
    if (first === undefined) return undefined;
    const passed = await attempt(first);
    const failures = this.#wheelFailures.splice(0);
    const [failure] = failures;
    const reportFailures = (): void => {
      for (const each of failures) this.#blocked(each, false);
    };
    // A download that only the CPU would use is not worth a question, unless the run needs PyTorch.
    const isOptional = builds[0]?.device === 'cpu' && this.#engine !== 'pytorch';
    const withoutWheel = { ...environment, HELIOTROPE_PYTHON: '' };
    const found = this.#machine.findPytorch(withoutWheel)?.installed;
    const isInstalled = found !== undefined && serves(found, builds);
    if (passed !== undefined || failure === undefined || (isOptional && !isInstalled)) {
      reportFailures();
      return passed;
    }
    // The user reads why before being asked for the download.
    if (!isInstalled && this.#context.confirm !== undefined) this.#context.say(failure);
    else if (!isInstalled) reportFailures();
    const managed = await this.#python(builds, withoutWheel);
    const replaced = managed === undefined ? undefined : await attempt(managed);
    if (replaced === undefined) reportFailures();
    else explain?.(`${failure} The managed install is used instead.`);
    return replaced;
  }

  /** A Python with one of `builds`, installed now if the run is worth it and the user agrees. */
  async #python(builds: readonly Build[], environment: NodeJS.ProcessEnv): Promise<string | undefined> {
    const { confirm, fetchRun, say, signal } = this.#context;
    const found = this.#machine.findPytorch(environment);
    const isInstalled = found !== undefined && (found.installed === undefined || serves(found.installed, builds));
    if (!isInstalled && confirm !== undefined && this.#isAutomatic) this.#run ??= await fetchRun?.();
    signal?.throwIfAborted();
    if (this.#isSmall) return undefined;
    const reason = this.#run && embeddedEngineReason(this.#run.job, this.#run.isClassifier);
    if (!isInstalled && confirm !== undefined && this.#pyTorchReason !== undefined)
      say(`PyTorch is needed, because ${this.#pyTorchReason}.`);
    try {
      const obtained =
        reason === undefined
          ? await this.#machine.obtainPytorch(builds, { environment, say, confirm, signal, upgrades: true })
          : ({ kind: 'unavailable', reason: `PyTorch is not used, because ${reason}.` } as const);
      if (obtained.kind === 'ready') return obtained.pytorch.python;
      this.#blocked(obtained.reason);
    } catch (error) {
      signal?.throwIfAborted();
      if (!(error instanceof HelioError) || this.#engine === 'pytorch') throw error;
      this.#blocked(`${error.what} ${error.remedy}`);
    }
    return undefined;
  }

  async #passes(task: 'check' | 'compare', selection: Selection, gpus: readonly Gpu[]): Promise<boolean> {
    const { threads, explain, environment } = this.#context;
    const { failure, speedup } = await this.#machine.selfTest({ task, selection, threads }, gpus, this.#context);
    const subject = describeSelection(selection);
    if (failure !== undefined) {
      const [failed, python] = [`${subject} failed its self-test: ${failure}.`, selection.pytorch?.python];
      if (python === undefined || python !== environment.HELIOTROPE_PYTHON) this.#blocked(failed, false);
      else if (python === wheelPython(environment)) this.#wheelFailures.push(`${failed} It used ${python}.`);
      else this.#blocked(`${failed} It used HELIOTROPE_PYTHON (${python}); correct or unset that variable.`, false);
      return false;
    }
    const speed =
      speedup === undefined ? '' : `, at ${speedup.toPrecision(2)} times the embedded engine's speed on the CPU`;
    const isFaster = speedup === undefined || speedup >= MIN_SPEEDUP;
    if (isFaster || this.#device === 'auto') explain?.(`${subject} passed its self-test${speed}.`);
    else this.#blocked(`${subject} is not faster than the CPU.`);
    return isFaster;
  }
}

/**
 * Variables to try in turn. On many RDNA 3 and 4 cards, PyTorch's fused attention is experimental and off by default.
 * Which cards depends on the version. Without it, attention is slower, and its memory is quadratic in the sequence length.
 */
function kernelVariantsOf(
  { gfxTarget = '' }: Gpu,
  environment: NodeJS.ProcessEnv,
): readonly Readonly<Record<string, string>>[] {
  const isOpen = /^gfx1[12]/.test(gfxTarget) && environment.TORCH_ROCM_AOTRITON_ENABLE_EXPERIMENTAL === undefined;
  return isOpen ? [{ TORCH_ROCM_AOTRITON_ENABLE_EXPERIMENTAL: '1' }, {}] : [{}];
}

/** Deals the GPUs to at most `islands` groups of equal size. */
function groupsOf(gpus: readonly Gpu[], islands: number): readonly (readonly Gpu[])[] {
  const canHide = Object.keys(visibleDevices(gpus)).length > 0;
  const size = islands === 1 || canHide ? Math.max(1, Math.floor(gpus.length / islands)) : 1;
  return Array.from({ length: Math.min(islands, gpus.length) }, (_, i) => gpus.slice(i * size, (i + 1) * size));
}

function summaryOf(gpus: readonly Gpu[]): Selection['gpus'] {
  const { name, vendor, memoryBytes } = gpus[0]!;
  return { name, model: marketModel(gpus[0]!), vendor, count: gpus.length, memoryBytes };
}

function uuidsOf(gpus: readonly Gpu[]): Pick<Selection, 'nvidiaUuids'> {
  const nvidiaUuids = gpus.flatMap(({ vendor, selector }) => (vendor === 'nvidia' ? (selector ?? []) : []));
  return nvidiaUuids.length === 0 ? {} : { nvidiaUuids };
}

/** WebGPU takes a high-performance adapter, which is known only if the machine has a single one. */
function webGpuUuidsOf(gpus: readonly Gpu[]): Pick<Selection, 'nvidiaUuids'> {
  const discrete = gpus.filter(({ integrated }) => !integrated);
  return uuidsOf(discrete.length === 1 ? discrete : []);
}
