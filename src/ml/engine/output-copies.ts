import { foreignCode } from '../../util/foreign-errors.ts';
import { ProtobufWriter } from './protobuf.ts';

/**
 * After a run, onnxruntime-node copies every output into a new array, even one that it has just written into the
 * caller's buffer (`InferenceSessionWrap::Run`). For gradients, that is a whole model to allocate and copy in each step.
 *
 * It copies the outputs in order, and throws at the first that is not a tensor. A model whose first output is an empty
 * sequence therefore runs to its end, and nothing is copied. Every other output must be preallocated. Should a later
 * version accept sequences, the run returns normally and only the saving is lost.
 */

export const COPY_STOPPER = 'copy-stopper';

/** TensorProto.DataType. */
const FLOAT = 1;

/** Adds the sequence as the first output of a serialized ONNX model. Protocol Buffers merges concatenated messages. */
export function withCopyStopper(model: Uint8Array): Uint8Array {
  const floatTensor = (type: ProtobufWriter) => type.message(1, (tensor) => tensor.varint(1, FLOAT));
  const sequence = (type: ProtobufWriter) => type.message(4, (elements) => elements.message(1, floatTensor));
  const prefix = new ProtobufWriter()
    .message(7, (graph) => {
      graph.message(1, (node) => node.string(2, COPY_STOPPER).string(4, 'SequenceEmpty'));
      graph.message(12, (output) => output.string(1, COPY_STOPPER).message(2, sequence));
    })
    .finish();
  const joined = new Uint8Array(prefix.length + model.length);
  joined.set(prefix);
  joined.set(model, prefix.length);
  return joined;
}

/** Awaits a run of such a model. Any error but the binding's refusal of the sequence is rethrown. */
export async function untilCopying(run: Promise<unknown>): Promise<void> {
  try {
    await run;
  } catch (error) {
    if (!(error instanceof Error && foreignCode('onnxruntime', error.message) === 'sequence-output')) throw error;
  }
}
