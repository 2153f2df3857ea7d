import { cutIntoFragments } from '../../../exchange/outer/fragments/fragments.ts';
import { measuresOf, numbersIn } from '../../../exchange/privacy/federated-analytics/measures.ts';
import type { AnalyticsJob } from '../../../exchange/protocol/run-file/job.ts';
import { LazyArrays, lazySources } from '../../../ml/tensor/tensor-source.ts';
import { checkOuter } from '../../config/checks/outer-checks.ts';
import type { PreparedRun } from './prepare-run.ts';

/** The tensor in which the sites' statistics are summed. Each number is encoded as a pair of elements. */
export const NUMBERS = 'numbers';

/** Prepares a federated query with all sums at zero. @throws HelioError HELIO-1001 for too few or too many sites */
export function prepareQuestion(job: AnalyticsJob, folder: string): PreparedRun {
  checkOuter(job);
  const count = numbersIn(measuresOf(job.question));
  const shape = [count, 2];
  const elements = 2 * count;
  return {
    job,
    dataFolder: folder,
    model: null,
    preparation: { kind: 'external' },
    tokenizer: undefined,
    base: new LazyArrays(new Map([[NUMBERS, lazySources()(shape, () => new Float32Array(elements))]])),
    fragments: cutIntoFragments([{ name: NUMBERS, shape, elements, role: 'other' }], 1, 'balanced'),
    parameterCount: count,
    trainedCount: count,
    trainingTokens: 0,
    heldOutTokens: 0,
    notices: [],
  };
}
