/** Chooses what a new classifier trains beside its head: adapters, all weights, or nothing. */
import { isDeepStrictEqual } from 'node:util';
import type { Classifier } from '../../../exchange/protocol/run-file/classifier.ts';
import { modelSchema } from '../../../exchange/protocol/run-file/model.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { tensorsIn } from '../../../ml/models/classifier.ts';
import { moduleNameOf } from '../../../ml/models/lora.ts';
import { elementsOf } from '../../../ml/tensor/parameters.ts';
import { ModelSettingError } from '../../../util/setting-error.ts';
import { requireKnown } from './lora-settings.ts';

type Trained = Pick<Job['model'], 'lora' | 'headOnly'> & { readonly notices: readonly string[] };

/** What `model: NAME` stands for. It leaves the choice to the run. */
const DEFAULT_LORA = modelSchema.parse({ base: 'any', lora: {} }).lora;

/** @throws HelioError HELIO-1002 for LoRA settings that would have no effect */
export function trainedLayersOf({ model: { lora, headOnly }, inner, outer }: Job, model: Classifier): Trained {
  const isOpen = isDeepStrictEqual(lora, DEFAULT_LORA);
  if (headOnly === true && lora !== undefined && !isOpen)
    throw new ModelSettingError(['model.headOnly'], 'model.headOnly leaves no layer for model.lora.', 'Remove one.');
  if (headOnly === true) return { headOnly, notices: [] };
  if (lora === undefined) return { notices: [] };
  if (isOpen && headOnly === undefined && (inner.differentialPrivacy ?? outer.differentialPrivacy) !== undefined)
    return {
      headOnly: true,
      notices: [
        'Only the head is trained, because the noise of differential privacy grows with the trained parameters. To train more, set model.headOnly: false.',
      ],
    };

  const linear = [...tensorsIn(model, 'linear'), ...tensorsIn(model, 'transposed')];
  const size = (tensors: Readonly<typeof linear>): number =>
    tensors.reduce((sum, [, shape]) => sum + elementsOf({ shape }), 0);
  if (isOpen && size(linear) < size(tensorsIn(model, 'kernel')))
    return { notices: ['All weights are trained, because LoRA adapts linear layers and this model is convolutional.'] };
  const { rank, alpha, targets, ...others } = lora;
  const unused = Object.keys(others)[0] ?? (linear.length === 0 ? 'rank' : undefined);
  if (unused !== undefined)
    throw new ModelSettingError(
      [`model.lora.${unused}`],
      `model.lora.${unused} does not apply to this classifier, whose ${linear.length === 0 ? 'backbone has no linear layer' : 'head is always trained'}.`,
      'Remove it. To train all weights, remove model.lora.',
    );
  const known = [...new Set(linear.map(([name]) => moduleNameOf(name)))];
  if (Array.isArray(targets)) requireKnown('targets', targets, known);
  return { lora: { rank, alpha, targets: Array.isArray(targets) ? targets : known }, notices: [] };
}
