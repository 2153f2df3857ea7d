/** Generates a finished run's text samples, so that loading a large model does not block the host's other runs. */
import { openBase, openModel } from '../../config/model-chain.ts';
import { tokenizerOf } from '../../data-loading/preparation.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import { joinArrays } from '../../ml/tensor/tensor-source.ts';
import { answerCalls } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { initialParameters } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { embeddedSamples, type SampleSettings, type Samples } from './embedded-samples.ts';

export interface SampleRequest extends SampleSettings, Pick<PreparedRun, 'job' | 'dataFolder'> {
  readonly preparation: Parameters<typeof tokenizerOf>[0];
  /** LoRA adapters, which would lose precision in a merged int8 model, or else the folder of the saved model. */
  readonly trained: ParameterArrays | string;
}

async function sample(request: SampleRequest): Promise<Samples> {
  const { job, dataFolder, model, preparation, trained } = request;
  const base = job.model.base === undefined ? undefined : openBase(job, dataFolder);
  const saved = typeof trained === 'string' ? openModel(trained) : undefined;
  try {
    const before = initialParameters({ model, job, base: base?.parameters, fragments: [] });
    const after = typeof trained === 'string' ? saved!.parameters : joinArrays(before, trained);
    return await embeddedSamples(tokenizerOf(preparation), before, after, request);
  } finally {
    for (const opened of [base, saved]) opened?.close();
  }
}

answerCalls(callerPort(), { sample }, () => []);
