/** Quantizes some tensors of a base. `quantize-in-threads.ts` starts it. */
import { expandPublished } from '../../../ml/models/dequantize.ts';
import { quantizeParameter } from '../../../ml/models/quantization.ts';
import { openShards } from '../../../ml/models/shards.ts';
import type { Int8Weights } from '../../../ml/tensor/int8.ts';
import type { ParameterSpec } from '../../../ml/tensor/parameters.ts';
import { LazyArrays } from '../../../ml/tensor/tensor-source.ts';
import { answerCalls } from '../../../util/remote-calls.ts';
import { callerPort } from '../../../util/threads.ts';

function quantize(file: string, specs: readonly ParameterSpec[]): readonly Int8Weights[] {
  const opened = openShards(file);
  try {
    const base = new LazyArrays(expandPublished(opened, 'the base model'));
    return specs.map((spec) => quantizeParameter(spec, base));
  } finally {
    opened.close();
  }
}

answerCalls(callerPort(), { quantize }, (_, weights) =>
  (weights as readonly Int8Weights[]).map(({ codes }) => codes.buffer as ArrayBuffer),
);
