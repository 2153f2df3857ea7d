import { hasBaseFile } from '../../../exchange/protocol/run-file/requirements.ts';
import { parametersOf } from '../../../ml/models/model.ts';
import { asPublished } from '../../../ml/models/published.ts';
import { initializeParameter, type ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { layOutSafetensors, type SafetensorsLayout } from '../../../ml/tensor/safetensors-layout.ts';
import {
  inStoredPrecision,
  joinArrays,
  LazyArrays,
  lazySources,
  type TensorSource,
} from '../../../ml/tensor/tensor-source.ts';
import type { PreparedRun } from './prepare-run.ts';

/** The initial parameters: random, unless the base or an external model has them. Created or read lazily. */
export function initialParameters({
  model,
  job,
  base,
  fragments,
}: Pick<PreparedRun, 'model' | 'job' | 'base' | 'fragments'>): ParameterArrays {
  const lazy = lazySources();
  const fresh = (model === null ? [] : parametersOf(model)).map(
    (spec, index) => [spec.name, lazy(spec.shape, () => initializeParameter(spec, index, job.seed))] as const,
  );
  const momentum = (fragments[job.outer.fragments]?.tensors ?? []).map(
    ({ name, elements }) => [name, lazy([elements], () => new Float32Array(elements))] as const,
  );
  return new LazyArrays(new Map([...fresh, ...momentum, ...(base?.sources ?? [])]));
}

/** Adds the base model's frozen tensors or, with `model.personal`, the initial last layer to the trained ones. */
export function withTrained(prepared: PreparedRun, trained: ParameterArrays): ParameterArrays {
  if (prepared.job.model.personal !== undefined) return joinArrays(initialParameters(prepared), trained);
  return prepared.base === undefined ? trained : joinArrays(prepared.base, trained);
}

/**
 * The frozen weights as a safetensors file for islands, or null if they expect none. DPO gets the whole base, which is
 * its reference model. The bytes are read lazily from the base model's files. 16-bit tensors keep their type, which
 * every released island reads.
 */
export function frozenFile(prepared: PreparedRun): SafetensorsLayout | null {
  const tensors = frozenTensors(prepared);
  return tensors && layOutSafetensors(new Map([...tensors].map(([name, each]) => [name, inStoredPrecision(each)])));
}

/** Like {@link frozenFile}, but a checkpoint of four or eight bits keeps them. Null unless the run has such a base. */
export function publishedFile(
  prepared: PreparedRun,
): (SafetensorsLayout & { readonly tensors: ReadonlyMap<string, TensorSource> }) | null {
  const frozen = prepared.job.model.published && frozenTensors(prepared);
  if (!frozen) return null;
  const { tensors, metadata } = asPublished(frozen);
  return { ...layOutSafetensors(tensors, metadata), tensors };
}

export function frozenTensors({ model, base, job }: PreparedRun): ReadonlyMap<string, TensorSource> | null {
  const specs = model === null ? [] : parametersOf(model);
  const frozen = specs.filter((spec) => spec.frozen === true || (job.dpo !== undefined && base?.has(spec.name)));
  if (!hasBaseFile(job) || base === undefined) return null;
  return new Map(frozen.map(({ name }) => [name, base.sources.get(name)!]));
}
