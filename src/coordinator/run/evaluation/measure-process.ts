/** Low-priority child process that validates the models which a run could save, or has saved. `host-validation.ts` starts it. */

import { availableParallelism } from 'node:os';
import { spareMemoryBytes } from '../../../ml/engine/machine-memory.ts';
import { hasPyTorchGpu, requireEngineFor } from '../../../ml/engine-choice/open-inference.ts';
import { mergedParameters } from '../../../ml/models/dequantized-base.ts';
import { withoutLora } from '../../../ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf } from '../../../ml/models/model.ts';
import { loadFolderTokenizer } from '../../../ml/models/tokenizer-files.ts';
import { countParameters } from '../../../ml/tensor/parameters.ts';
import { joinArrays } from '../../../ml/tensor/tensor-source.ts';
import { HelioError } from '../../../util/errors.ts';
import { duration } from '../../../util/format.ts';
import { lowerBackgroundPriority } from '../../../util/priority.ts';
import { openBase, openModel } from '../../config/model-chain.ts';
import { storedJobOf } from '../../config/run-file.ts';
import { initialParameters } from '../prepare/parameters.ts';
import { evaluateText } from './evaluate-text.ts';
import { heldOutText } from './evaluation-text.ts';
import { MAX_PASS_S, type Measured, type MeasureReply, type MeasureRequest } from './host-validation.ts';

/** Assumed float32 speed of one CPU core. */
const CORE_FLOPS = 25e9;
/** The embedded engine holds about this much of a larger model at a time. */
const MAX_WORKING_BYTES = 2 ** 30;
/** After this time, a pass's progress predicts its duration. */
const PREDICTABLE_S = 60;

const tooSlow = (seconds: number): Error => new Error(`it would take about ${duration(seconds)} on this host`);

/** @throws unless this machine can validate the model in reasonable time */
async function openValidation(folder: string, model: LanguageConfig) {
  requireEngineFor(model);
  const parameterCount = countParameters(parametersOf(model));
  if (spareMemoryBytes() < Math.min(4 * parameterCount, MAX_WORKING_BYTES))
    throw new Error('this host lacks the memory');
  const job = storedJobOf(folder);
  const text = await heldOutText(job, folder, loadFolderTokenizer(folder).tokenizer);
  let tokens = 0;
  for (const item of text.items()) for (const { length } of item) tokens += length;
  // DPO also runs the reference model.
  const cpuS = ((job.dpo === undefined ? 2 : 4) * parameterCount * tokens) / (CORE_FLOPS * availableParallelism());
  if (cpuS > MAX_PASS_S && !(await hasPyTorchGpu())) throw tooSlow(cpuS);
  const base = job.model.base === undefined ? undefined : openBase(job, folder).parameters;
  return { folder, job, text, model, initial: () => initialParameters({ model, job, base, fragments: [] }) };
}

async function measure(
  { folder, job, text, model, initial }: Awaited<ReturnType<typeof openValidation>>,
  { trained, base }: MeasureRequest & { readonly kind: 'measure' },
): Promise<Measured> {
  const parameters =
    trained === 'saved'
      ? openModel(folder).parameters
      : trained === undefined
        ? initial()
        : base === 'unmerged'
          ? joinArrays(initial(), trained)
          : mergedParameters(model, joinArrays(initial(), trained), base);
  const beganMs = performance.now();
  const onProgress = (share: number): void => {
    const elapsedS = (performance.now() - beganMs) / 1000;
    if (elapsedS > PREDICTABLE_S && share > 0.02 && elapsedS / share > 2 * MAX_PASS_S) throw tooSlow(elapsedS / share);
  };
  const options = { notify: () => {}, onProgress, mayQuantize: false, mayRound: true };
  const used = base === 'unmerged' ? model : withoutLora(model);
  const scores = await evaluateText({ model: used, parameters }, text, job, folder, options);
  if (job.dpo === undefined) return { loss: scores.loss, tokens: scores.tokens, sourceLosses: scores.sourceLosses };
  const { dpoLoss, pairs, rewardAccuracy } = scores.preferences!;
  if (dpoLoss === undefined) throw new Error('the reference model could not be run');
  return { loss: dpoLoss, tokens: pairs, accuracy: rewardAccuracy };
}

let validation: Awaited<ReturnType<typeof openValidation>> | undefined;

async function answer(request: MeasureRequest): Promise<MeasureReply> {
  if (request.kind === 'measure') return { measured: await measure(validation!, request) };
  validation = await openValidation(request.folder, request.model);
  return {};
}

// The channel closes when the host ends, and nobody would read the result.
process.once('disconnect', () => process.exit());
lowerBackgroundPriority();
process.on('message', (request: MeasureRequest) => {
  void answer(request)
    .catch((error: unknown) => ({
      failure: error instanceof Error ? error.message : String(error),
      isNotFinite: error instanceof HelioError && error.code === 'HELIO-2002',
    }))
    .then((reply) => process.send!(reply));
});
