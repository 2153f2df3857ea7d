import { HelioError } from '../../util/errors.ts';
import { foreignCode } from '../../util/foreign-errors.ts';
import type { Graph } from './graph.ts';
import type { Dialect } from './ir/ir.ts';
import { isDynamic, sizeOf } from './ir/shape.ts';
import { requireMemory } from './machine-memory.ts';
import { onnxBackends, onnxRuntime } from './native-library.ts';
import { createSession, type NativeSession } from './native-session.ts';
import { toOnnx } from './onnx.ts';
import { COPY_STOPPER, untilCopying, withCopyStopper } from './output-copies.ts';
import {
  type CompileOptions,
  floatsOf,
  floatTensor,
  type Provider,
  type Runtime,
  type Session,
  type Tensor,
} from './session.ts';
import { WebGpuMemory } from './webgpu-memory.ts';

/**
 * ONNX Runtime in Node.
 *
 * Idle worker threads sleep instead of spinning, because islands share machines. On a busy machine, spinning cost up to
 * two thirds of the throughput.
 *
 * @throws HelioError HELIO-2003 if the execution provider is not installed
 */
export function nodeRuntime(provider: Provider = 'cpu'): Runtime {
  requireProvider(provider);
  disableTelemetry();
  if (provider === 'cpu') return { provider, sharedMemory: true, compile: compileForCpu, requireMemory };
  const memory = new WebGpuMemory((graph, name, options) => openSession('webgpu', graph, name, options));
  return {
    provider,
    sharedMemory: false,
    compile: (graph, name, options) => memory.compile(graph, name, options),
    requireMemory,
  };
}

/**
 * ONNX Runtime's npm builds store telemetry for Microsoft in the home folder and leave a log in the temporary folder.
 * This variable, read at the first session, disables that; a value set by the user is kept. A worker thread must share
 * its environment for it to apply (`threads.ts`).
 */
function disableTelemetry(): void {
  process.env.ORT_DISABLE_TELEMETRY ??= '1';
}

/**
 * The execution providers that can train: `cpu`, and `webgpu` where the binary has it. The npm build has no CUDA
 * provider, CoreML runs no product of two variable matrices, and DirectML leaves scatters to the CPU.
 */
export function nodeProviders(): readonly Provider[] {
  return onnxBackends().flatMap(({ name, bundled }) =>
    bundled && (name === 'cpu' || name === 'webgpu') ? [name] : [],
  );
}

/** @throws HelioError HELIO-2003 if the execution provider is not installed */
export function requireProvider(provider: Provider): void {
  const installed = nodeProviders();
  if (installed.includes(provider)) return;
  throw new HelioError(
    'HELIO-2003',
    `device ${provider} is not installed here: ONNX Runtime has ${installed.join(', ')}.`,
    'Omit --device to use the fastest device that works.',
  );
}

type NodeProvider = 'cpu' | 'webgpu';

const dialectOf = (provider: NodeProvider, threads: number): Dialect => ({
  fusedMatMul: provider === 'cpu',
  gemmThreads: provider === 'cpu' ? threads : 0,
  fastGelu: true,
  atomicScatter: provider === 'webgpu',
  fusedKernels: provider === 'cpu',
  // The operators of one tile are too short to share between threads.
  tiles: provider === 'cpu' && threads === 1,
});

async function openSession(
  provider: NodeProvider,
  graph: Graph,
  name: string,
  options: CompileOptions,
  amend = (model: Uint8Array): Uint8Array => model,
): Promise<NativeSession> {
  const resident = provider === 'webgpu' ? (options.resident ?? []) : [];
  try {
    return await createSession(amend(toOnnx(graph, name, dialectOf(provider, options.threads))), {
      ...(resident.length === 0
        ? {}
        : { preferredOutputLocation: Object.fromEntries(resident.map((output) => [output, 'gpu-buffer'] as const)) }),
      executionProviders: provider === 'cpu' ? ['cpu'] : [provider, 'cpu'],
      graphOptimizationLevel: options.asBuilt === true ? 'disabled' : 'all',
      intraOpNumThreads: options.threads,
      interOpNumThreads: 1,
      executionMode: 'sequential',
      // Memory patterns use 50% more memory for no measurable speedup.
      enableMemPattern: false,
      enableCpuMemArena: options.savesMemory !== true,
      logSeverityLevel: 3,
      ...(options.profile === undefined ? {} : { enableProfiling: true, profileFilePrefix: options.profile }),
      extra: {
        session: { intra_op: { allow_spinning: '0' }, set_denormal_as_zero: '1' },
        // These fusions would undo the transposes that `transposedInMemory` inserts (operators/linear.ts).
        optimization: { disable_specified_optimizers: 'GemmTransposeFusion;MatmulTransposeFusion' },
      },
    });
  } catch (error) {
    const detail = error instanceof Error ? error.message : String(error);
    if (foreignCode('onnxruntime', detail) === 'no-webgpu-adapter')
      throw new HelioError(
        'HELIO-2003',
        `WebGPU finds no adapter${process.platform === 'linux' ? '; it needs a Vulkan driver and libvulkan.so.1' : ''}.`,
        'Update the graphics driver, or choose --device cpu.',
        { cause: error },
      );
    throw new HelioError(
      'HELIO-2001',
      `ONNX Runtime rejected the graph ${name} on ${provider}: ${detail}.`,
      provider === 'cpu'
        ? 'Run `heliotrope doctor`, and report this with its output.'
        : 'Update the graphics driver, or choose --device cpu.',
      { cause: error },
    );
  }
}

/** Below this many elements of outputs that are written in place, their copies cost less than an exception. */
const MIN_UNCOPIED_ELEMENTS = 2 ** 18;

/** Whether to skip the binding's copies (`output-copies.ts`). That copies the model once, so its constants must be few. */
function hasLargeOutputs({ outputs, constants }: Graph, { resident = [] }: CompileOptions): boolean {
  const names = new Set(resident);
  const kept = outputs.filter(({ name }) => names.has(name)).map(({ value }) => value.shape);
  const elements = kept.reduce((sum, shape) => sum + (isDynamic(shape) ? Number.POSITIVE_INFINITY : sizeOf(shape)), 0);
  const constantBytes = constants.reduce((sum, { data }) => sum + data.byteLength, 0);
  const areFloats = outputs.every(({ value }) => value.dtype === 'float32');
  return areFloats && elements >= MIN_UNCOPIED_ELEMENTS && constantBytes <= 4 * elements;
}

async function compileForCpu(graph: Graph, name: string, options: CompileOptions): Promise<Session> {
  const { Tensor: NodeTensor } = onnxRuntime();
  const skipsCopies = hasLargeOutputs(graph, options);
  const session = await openSession('cpu', graph, name, options, skipsCopies ? withCopyStopper : undefined);
  // The session must not keep the whole graph alive.
  const { outputs } = graph;
  // onnxruntime-node writes only into its own Tensor class, so wrap our buffers without copying.
  const wrappers = new WeakMap<Tensor, Tensor>();
  const wrapped = (tensor: Tensor): Tensor => {
    const known = wrappers.get(tensor) ?? new NodeTensor('float32', floatsOf(tensor), tensor.dims);
    wrappers.set(tensor, known);
    return known;
  };
  return {
    async run(feeds, into) {
      if (skipsCopies) {
        const results = outputs.map(({ name: output, value: { shape } }) => {
          return [output, into?.[output] ?? floatTensor(new Float32Array(sizeOf(shape)), shape)] as const;
        });
        const targets = Object.fromEntries(results.map(([output, tensor]) => [output, wrapped(tensor)]));
        await untilCopying(session.run(feeds, { [COPY_STOPPER]: null, ...targets }));
        return Object.fromEntries(results);
      }
      if (into === undefined) return session.run(feeds);
      const fetches = Object.fromEntries(
        session.outputNames.map((output) => [output, into[output] === undefined ? null : wrapped(into[output])]),
      );
      return { ...(await session.run(feeds, fetches)), ...into };
    },
    release: async () => {
      if (options.profile !== undefined) await session.endProfiling();
      await session.release();
    },
  };
}
