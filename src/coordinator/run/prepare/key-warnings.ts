import { parametersOf } from '../../../ml/models/model.ts';
import { trainable } from '../../../ml/tensor/parameters.ts';
import type { YamlText } from '../../../util/formats/yaml-document.ts';
import { ignoredKeyWarnings, type RunFacts } from '../../config/ignored-keys.ts';
import type { BuiltinRun, PreparedRun } from './prepare-run.ts';

/** A run as far as it is prepared. One that awaits its model has only a job. */
type KnownRun = Pick<PreparedRun, 'job'> & Partial<Pick<PreparedRun, 'model'> & Pick<BuiltinRun, 'targets'>>;

/** Plain data, which can be sent to another process. */
export const knownRunOf = ({ job, model = null, targets }: KnownRun): KnownRun => ({
  job,
  model,
  ...(targets && { targets }),
});

/** Warns of the keys in the run file's text, `source`, that have no effect on the run that was prepared from it. */
export function keyWarnings(
  source: string | YamlText,
  { job, model, targets }: KnownRun,
  place?: RunFacts['place'],
): readonly string[] {
  const trainedRoles = model ? new Set(trainable(parametersOf(model)).map(({ role }) => role)) : undefined;
  return ignoredKeyWarnings(source, job, { place, trainedRoles, targetsPerStep: targets?.perStep });
}
