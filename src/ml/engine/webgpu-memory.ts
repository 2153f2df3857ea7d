/**
 * Keeps tensors in GPU memory between the WebGPU sessions of ONNX Runtime's Node binding.
 *
 * The binding can leave an output on the GPU and take it as an input, but it has no upload, and its `download` throws
 * "not implemented" (js/node/src/tensor_helper.cc). Both copies are therefore made by running an identity graph.
 */
import { HelioError } from '../../util/errors.ts';
import { Graph } from './graph.ts';
import type { NativeSession } from './native-session.ts';
import type { CompileOptions, Feeds, Session, Tensor } from './session.ts';

type OpenSession = (graph: Graph, name: string, options: CompileOptions) => Promise<NativeSession>;

function failed(cause: Error): never {
  throw new HelioError(
    'HELIO-2001',
    `WebGPU failed: ${cause.message.trim()}.`,
    'Update the graphics driver, or choose --device cpu.',
    { cause },
  );
}

/** The GPU memory of one runtime. Tensors in CPU memory must not change after they have been used as inputs. */
export class WebGpuMemory {
  readonly #open: OpenSession;
  /** ONNX Identity sessions that copy a tensor to or from the GPU, by direction and shape. */
  readonly #copiers = new Map<string, Promise<NativeSession>>();
  /** Every GPU buffer that has not been freed. */
  readonly #buffers = new Set<Tensor>();
  /** The GPU copies of inputs that do not change, such as frozen weights. */
  readonly #uploaded = new WeakMap<Tensor, Tensor>();
  readonly #usedOnce = new WeakSet<Tensor>();
  readonly #unreachable = new FinalizationRegistry<Tensor>((buffer) => this.#free(buffer));
  /** Sessions are closed together, because a buffer must not outlive the allocator of the session that made it. */
  readonly #sessions: NativeSession[] = [];
  #users = 0;

  constructor(open: OpenSession) {
    this.#open = open;
  }

  async compile(graph: Graph, name: string, options: CompileOptions): Promise<Session> {
    const session = await this.#open(graph, name, options);
    this.#sessions.push(session);
    this.#users++;
    // Only training sessions keep their inputs on the GPU; an evaluation needs its inputs only briefly.
    const uploads = options.resident !== undefined;
    return {
      run: async (feeds, into = {}) => {
        const inputs: Record<string, Tensor> = {};
        for (const input of session.inputNames) inputs[input] = await this.#placed(feeds[input]!, uploads);
        const results = await session.run(inputs).catch(failed);
        // The binding cannot write into a given buffer, so the results replace the given tensors.
        for (const replaced of Object.values(into)) if (replaced.location === 'gpu-buffer') replaced.dispose();
        return this.#adopted(results);
      },
      release: async () => {
        if (options.profile !== undefined) await session.endProfiling();
        if (--this.#users === 0) await this.#close();
      },
    };
  }

  /** The tensor to feed. One in CPU memory stays on the GPU from its second use, which a batch never has. */
  async #placed(tensor: Tensor, uploads: boolean): Promise<Tensor> {
    const known = this.#uploaded.get(tensor);
    if (known !== undefined && this.#buffers.has(known)) return known;
    if (!uploads || tensor.location !== 'cpu' || tensor.type !== 'float32' || tensor.dims.length === 0) return tensor;
    if (!this.#usedOnce.has(tensor)) {
      this.#usedOnce.add(tensor);
      return tensor;
    }
    const buffer = await this.#copy(tensor, 'upload');
    this.#buffers.add(buffer);
    this.#uploaded.set(tensor, buffer);
    this.#unreachable.register(tensor, buffer);
    return buffer;
  }

  #adopted(results: Feeds): Feeds {
    for (const tensor of Object.values(results)) {
      if (tensor.location !== 'gpu-buffer') continue;
      const dispose = tensor.dispose.bind(tensor);
      this.#buffers.add(tensor);
      // Unlike the standard method, this one leaves the tensor on the GPU.
      tensor.getData = async () => (await this.#copy(tensor, 'download')).data;
      tensor.dispose = () => {
        if (this.#buffers.delete(tensor)) dispose();
      };
    }
    return results;
  }

  async #copy(tensor: Tensor, direction: 'upload' | 'download'): Promise<Tensor> {
    const key = `${direction} ${tensor.dims.join('×')}`;
    if (!this.#copiers.has(key)) {
      const graph = new Graph();
      graph.output('copy', graph.input('tensor', 'float32', tensor.dims));
      this.#copiers.set(key, this.#open(graph, key, { threads: 1, resident: direction === 'upload' ? ['copy'] : [] }));
    }
    return (await (await this.#copiers.get(key)!).run({ tensor }).catch(failed)).copy!;
  }

  #free(buffer: Tensor): void {
    if (!this.#buffers.has(buffer)) return;
    buffer.dispose();
    this.#buffers.delete(buffer);
  }

  async #close(): Promise<void> {
    for (const buffer of [...this.#buffers]) this.#free(buffer);
    const copiers = await Promise.all(this.#copiers.values());
    this.#copiers.clear();
    for (const session of [...this.#sessions.splice(0), ...copiers]) await session.release();
  }
}
