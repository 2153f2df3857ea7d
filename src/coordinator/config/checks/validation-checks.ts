import {
  hasReferenceSet,
  hasValidationData,
  heldOutShare,
  holdsOutOwn,
  validationSources,
} from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { SettingError } from '../../../util/setting-error.ts';

/** @throws HelioError HELIO-1001 if the job needs validation data and has none, or names them twice */
export function checkValidation(job: Job): void {
  const { data, stop, checkpoints, rl } = job;
  if (rl?.heldOut !== undefined && validationSources(job).length > 0)
    throw new SettingError(
      ['data.validation'],
      'data.validation and rl.validationFile are both set.',
      'Remove one of them.',
    );
  if (hasReferenceSet(job) && job.model.personal !== undefined)
    throw new SettingError(
      ['data.validation'],
      'data.validation is set, but with model.personal only the sites have a complete model.',
      'Remove one of them.',
    );
  if ((holdsOutOwn(job) ? heldOutShare(job) > 0 : hasValidationData(job)) || rl?.heldOut !== undefined) return;
  const refuse = (what: string, remedy: string): never => {
    throw new SettingError(['data.validationFraction'], `data.validationFraction is 0, but ${what}.`, remedy);
  };
  if (rl !== undefined)
    refuse('reinforcement learning reports its held-out reward', 'To train on every prompt, set data.validation.');
  if (data.private && !('paths' in data))
    refuse(
      'the sites of a federation hold out their own examples',
      'Remove it. A site trains on all of its examples with `heliotrope join --no-evaluate`.',
    );
  const needing = Object.entries({
    'checkpoints.keepBest': checkpoints.keepBest === true,
    'stop.loss': stop.loss !== undefined,
    'stop.patience': stop.patience !== undefined,
  }).find(([, isSet]) => isSet)?.[0];
  if (needing !== undefined)
    refuse(
      `${needing} needs a validation loss`,
      `Remove ${needing}, or set data.validation or raise data.validationFraction.`,
    );
}

export const validationNotices = (job: Job): readonly string[] =>
  hasValidationData(job) || job.rl !== undefined
    ? []
    : ['Validation is off: the result is the last model, and neither overfitting nor divergence is detected.'];
