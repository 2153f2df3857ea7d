import { Tensor } from 'onnxruntime-common';
import type { Graph } from './graph.ts';

export type { Tensor } from 'onnxruntime-common';
export type Feeds = Readonly<Record<string, Tensor>>;

/** ONNX Runtime execution providers. */
export const PROVIDERS = ['cpu', 'cuda', 'dml', 'coreml', 'webgpu', 'wasm'] as const;
export type Provider = (typeof PROVIDERS)[number];

/** A compiled graph. `run` may block the calling thread, so use it in a worker. */
export interface Session {
  /**
   * Runs the graph with named inputs and returns its named outputs.
   *
   * @param into preallocated output tensors. One may alias an input if the node that writes it is the input's last
   * reader. Afterwards, use the returned tensors instead. Outputs with a dynamic shape must be preallocated.
   */
  run(feeds: Feeds, into?: Feeds): Promise<Feeds>;
  release(): Promise<void>;
}

export interface CompileOptions {
  /** Intra-operator threads. */
  readonly threads: number;
  /** Outputs that are only fed back as inputs, and can stay in device memory. */
  readonly resident?: readonly string[];
  /** Frees intermediates at once instead of keeping them for the next run, which is slower. Default false. */
  readonly savesMemory?: boolean;
  /** Skip ONNX Runtime's graph optimizers, for a large graph in which they find little. */
  readonly asBuilt?: boolean;
  /** File prefix for ONNX Runtime's profile, which is written when the session is released. */
  readonly profile?: string;
}

/** A lower bound on the memory that a task takes. */
export interface MemoryNeed {
  /** The subject of the error message, such as "Training". */
  readonly task: string;
  readonly parameters: number;
  /** Resident memory (pages actually written), summed over all of the task's processes. */
  readonly residentBytes: number;
  /** Address space of the largest process, including arrays that are never written. */
  readonly allocatedBytes: number;
  readonly remedy?: string;
}

export interface Runtime {
  readonly provider: Provider;
  /** Whether tensors are views of CPU memory, so that parameters can share a flat buffer and be updated in place. */
  readonly sharedMemory: boolean;
  /** @throws HelioError HELIO-2001 if ONNX Runtime rejects the graph */
  compile(graph: Graph, name: string, options: CompileOptions): Promise<Session>;
  /** Throws HELIO-2003 if the task cannot fit in memory. Absent where the limits are unknown, as in a browser. */
  requireMemory?(need: MemoryNeed): void;
}

export function floatTensor(data: Float32Array, shape: readonly number[]): Tensor {
  return new Tensor('float32', data, shape);
}

export function intTensor(data: BigInt64Array, shape: readonly number[]): Tensor {
  return new Tensor('int64', data, shape);
}

export const int8Tensor = (data: Int8Array, shape: readonly number[]): Tensor => new Tensor('int8', data, shape);

export const scalarTensor = (x: number): Tensor => floatTensor(Float32Array.of(x), []);

export function floatsOf(tensor: Tensor): Float32Array {
  return tensor.data as Float32Array;
}

/** The data of a tensor, downloaded from the device if necessary. */
export async function fetchFloats(tensor: Tensor): Promise<Float32Array> {
  return (await tensor.getData()) as Float32Array;
}
