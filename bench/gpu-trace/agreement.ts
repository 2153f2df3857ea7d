/** Compares the PyTorch engine's plan for a case with those of `heliotrope plan` and of the market. */

import { minDeviceBytes, planOn } from '../../src/api/plan/gpu-plan.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { memoryWorkloadOf } from '../../src/island/core/model-cost.ts';
import { memoryOf } from '../../src/market/agents/tenant/memory-requirements.ts';
import { chosenPlan, type GpuPlan } from '../../src/market/core/model/gpu-plans.ts';
import { modelOf } from '../../src/ml/layout/layout.ts';
import { type LanguageConfig, parametersOf } from '../../src/ml/models/model.ts';
import { countParameters } from '../../src/ml/tensor/parameters.ts';
import type { Case, Trace } from './tracer.ts';

/** The default of `Case.hostGB`. */
export const HOST_GB = 64;
/** Python truncates its terms to whole bytes. */
const TOLERANCE_BYTES = 1_000;

export const languageModelOf = (job: Job): LanguageConfig =>
  modelOf(job, { kind: 'text', vocabularySize: 0 }) as LanguageConfig;

/** The plan by which quotes and bids judge the case's machine; undefined if they exclude it. */
export function quotedPlan({ cardGiB, gpus = 1, hostGB = HOST_GB }: Case, job: Job): GpuPlan | undefined {
  const offer = {
    acceleratorCount: gpus,
    acceleratorMemoryGB: Math.round((cardGiB * 2 ** 30) / 1e8) / 10,
    gpuHost: { memoryGB: hostGB, diskGB: 1e6 },
  };
  return chosenPlan(offer, memoryOf(job, countParameters(parametersOf(languageModelOf(job)))));
}

/** @returns one sentence for each difference */
export function disagreements(which: Case, trace: Trace): readonly string[] {
  const { cardGiB, gpus: count = 1, hostGB = HOST_GB } = which;
  const workload = memoryWorkloadOf(languageModelOf(trace.job), trace.job);
  const gpus = { count, memoryBytes: cardGiB * 2 ** 30, hostBytes: (1e9 * hostGB) / count };
  const [minBytes, plan, quoted] = [
    minDeviceBytes(workload, gpus),
    planOn(workload, gpus),
    quotedPlan(which, trace.job),
  ];
  const isAccepted = trace.refusal === undefined;
  const streams = isAccepted && trace.streamedLayers > 0;
  const pairs = {
    'the least memory': [
      trace.minBytes,
      Math.abs(minBytes - trace.minBytes) <= TOLERANCE_BYTES ? trace.minBytes : minBytes,
    ],
    'acceptance by plan': [isAccepted, plan !== undefined],
    'acceptance by the market': [isAccepted, quoted !== undefined],
    'the bits': [trace.bits, plan?.bits],
    'the streamed layers': [trace.streamedLayers, plan?.streamedLayers],
    'the tokens per streamed pass': streams ? [trace.tokens, plan?.passTokens] : [],
    'streaming in the market': [streams, quoted?.streamed !== undefined],
  };
  return Object.entries(pairs).flatMap(([what, [engine, other]]) =>
    engine === other ? [] : [`${what}: ${other}, but ${engine} in the engine`],
  );
}
