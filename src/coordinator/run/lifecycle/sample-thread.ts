/** Generates a finished run's text samples, so that a large model or a slow template does not block the host's other runs. */

import { tokenizerOf } from '../../../data/loading/preparation.ts';
import type { OpenedModel } from '../../../ml/models/hugging-face.ts';
import type { BaseStorage } from '../../../ml/models/quantization.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { joinArrays } from '../../../ml/tensor/tensor-source.ts';
import { answerCalls } from '../../../util/remote-calls.ts';
import { callerPort } from '../../../util/threads.ts';
import { openBase, openModel } from '../../config/model-chain.ts';
import { initialParameters } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import type { Samples } from './embedded-samples.ts';
import { type EngineSampleSettings, engineSamples } from './engine-samples.ts';

export interface SampleRequest extends EngineSampleSettings, Pick<PreparedRun, 'job' | 'dataFolder'> {
  readonly preparation: Parameters<typeof tokenizerOf>[0];
}

export interface TrainedModel {
  /** LoRA adapters, which would lose precision in a merged int8 model, or else the folder of the saved model. */
  readonly weights: ParameterArrays | string;
  readonly mergedInto: BaseStorage;
}

const given = Promise.withResolvers<TrainedModel>();

/** Waits for {@link giveTrained} after the first sample. */
async function sample(request: SampleRequest): Promise<Samples> {
  const { job, dataFolder, model, preparation } = request;
  const base = job.model.base === undefined ? undefined : openBase(job, dataFolder);
  let saved: OpenedModel | undefined;
  try {
    const initial = initialParameters({ model, job, base: base?.parameters, fragments: [] });
    const trained = async () => {
      const { weights, mergedInto } = await given.promise;
      if (typeof weights !== 'string') return { parameters: joinArrays(initial, weights), mergedInto };
      saved = openModel(weights);
      return { parameters: saved.parameters, mergedInto };
    };
    return await engineSamples(tokenizerOf(preparation), initial, trained, request);
  } finally {
    for (const opened of [base, saved]) opened?.close();
  }
}

const giveTrained = (trained: TrainedModel): void => given.resolve(trained);

answerCalls(callerPort(), { sample, giveTrained }, () => [], ['giveTrained']);
