import { checkTrafficCap } from '../../config/checks/traffic-checks.ts';
import { fragmentsOf, momentumFragmentsOf, personalOf } from '../../island/core/layout.ts';
import { type ModelConfig, parametersOf } from '../../ml/models/model.ts';
import { countParameters, trainable } from '../../ml/tensor/parameters.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import type { PreparedRun } from './prepared-run.ts';

/** What islands exchange of a built-in model. @throws HelioError HELIO-1001 if `outer.maxTrafficGB` is too low for it */
export function exchangeLayoutOf(
  job: Job,
  model: ModelConfig,
): Pick<PreparedRun, 'fragments' | 'parameterCount' | 'trainedCount'> {
  const [specs, personal] = [parametersOf(model), personalOf(job, model)];
  const fragments = [...fragmentsOf(model, job.outer, personal), ...momentumFragmentsOf(model, job.outer, job.inner)];
  checkTrafficCap(job, fragments);
  const trainedCount = countParameters(trainable(specs)) - countParameters(personal);
  return { fragments, parameterCount: countParameters(specs), trainedCount };
}
