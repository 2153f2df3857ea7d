/** Generates a finished run's text samples, so that loading a large model does not block the host's other runs. */
import { openBase, openModel } from '../../config/model-chain.ts';
import { tokenizerOf } from '../../data-loading/preparation.ts';
import { nodeRuntime } from '../../ml/engine/node-runtime.ts';
import { type GenerateOptions, generateEach } from '../../ml/inference/generate.ts';
import type { LanguageConfig } from '../../ml/models/model.ts';
import type { Quantization } from '../../ml/models/quantization.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { joinArrays } from '../../ml/tensor/tensor-source.ts';
import { answerCalls } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { initialParameters } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

export interface SampleRequest extends Pick<PreparedRun, 'job' | 'dataFolder'> {
  readonly model: LanguageConfig;
  readonly preparation: Parameters<typeof tokenizerOf>[0];
  /** LoRA adapters, which would lose precision in a merged int8 model, or else the folder of the saved model. */
  readonly trained: ParameterArrays | string;
  readonly options: GenerateOptions;
  readonly quantization: Quantization;
}

/** @returns the texts before and after training */
async function sample(request: SampleRequest): Promise<readonly string[]> {
  const { job, dataFolder, model, preparation, trained, options, quantization } = request;
  const base = job.model.base === undefined ? undefined : openBase(job, dataFolder);
  const saved = typeof trained === 'string' ? openModel(trained) : undefined;
  try {
    const before = initialParameters({ model, job, base: base?.parameters, fragments: [] });
    const after = typeof trained === 'string' ? saved!.parameters : joinArrays(before, trained);
    return await generateEach(nodeRuntime(), model, [before, after], tokenizerOf(preparation), options, quantization);
  } finally {
    for (const opened of [base, saved]) opened?.close();
  }
}

answerCalls(callerPort(), { sample }, () => []);
