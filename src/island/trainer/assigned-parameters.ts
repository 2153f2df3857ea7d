import { type Fragment, shapeOf, unpack } from '../../exchange/outer/fragments/fragments.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { momentumFragmentsOf, personalOf } from '../../ml/layout/layout.ts';
import { type ModelConfig, parametersOf } from '../../ml/models/model.ts';
import { initializeParameter, type ParameterArrays, trainable } from '../../ml/tensor/parameters.ts';
import type { Safetensors } from '../../ml/tensor/safetensors.ts';
import { joinArrays, LazyArrays, sourceWithin } from '../../ml/tensor/tensor-source.ts';
import { HelioError } from '../../util/errors.ts';
import { type Floats, isStored } from '../../util/floats.ts';
import type { Assignment } from '../core/trainer-interface.ts';

export interface AssignedParameters {
  /** All parameters of the model. */
  readonly parameters: ParameterArrays;
  /** The parameters that the coordinator sent as fragments. */
  readonly trained: ParameterArrays;
  /** Names of the parameters that never leave this island. */
  readonly personal: readonly string[];
  /** The frozen base. Close it once an engine has read it. */
  readonly base: Safetensors | undefined;
}

/**
 * Joins the coordinator's fragments and the frozen base into a model's parameters.
 * @throws HelioError HELIO-4006 if the fragments do not match the model, HELIO-4004 if a tensor is missing
 */
export function openParameters(
  assignment: Assignment,
  packed: readonly Floats[],
  model: ModelConfig,
  platform: { openBase(base: NonNullable<Assignment['base']>): Safetensors },
): AssignedParameters {
  const { job, fragments } = assignment;
  const personal = personalOf(job, model).map(({ name }) => name);
  requireSame(fragments, job, model, personal);
  const trained = allTensorsOf(fragments, packed);
  const base = assignment.base === null ? undefined : platform.openBase(assignment.base);
  // Base weights are read lazily, one tensor at a time.
  const parameters = joinArrays(
    new LazyArrays(base?.tensors ?? new Map()),
    joinArrays(trained, initialOf(personal, job, model)),
  );
  requireAll(
    parameters,
    parametersOf(model).map((spec) => spec.name),
  );
  return { parameters, trained, personal, base };
}

/** A fragment's tensors by name: views of an array in memory, or lazy arrays of one on disk. */
export function tensorsOf(layout: Fragment, packed: Floats): ParameterArrays {
  if (!isStored(packed)) return unpack(layout, packed);
  let end = 0;
  return new LazyArrays(
    new Map(
      layout.tensors.map((tensor) => {
        end += tensor.elements;
        return [tensor.name, sourceWithin(packed, end - tensor.elements, shapeOf(tensor))];
      }),
    ),
  );
}

/** The tensors of all fragments. They are lazy only if some are on disk. */
function allTensorsOf(fragments: readonly Fragment[], packed: readonly Floats[]): ParameterArrays {
  const parts = fragments.map((fragment, i) => tensorsOf(fragment, packed[i]!));
  return packed.some(isStored) ? parts.reduce(joinArrays) : new Map(parts.flatMap((part) => [...part]));
}

/** Initial values of the personalized parameters, identical on all islands. */
const initialOf = (names: readonly string[], { seed }: Job, model: ModelConfig): ParameterArrays =>
  new Map(
    parametersOf(model).flatMap((spec, index) =>
      names.includes(spec.name) ? [[spec.name, initializeParameter(spec, index, seed)] as const] : [],
    ),
  );

/** Checks that the manifest has the same tensor names and shapes as the local model, in any order. */
function requireSame(fragments: readonly Fragment[], job: Job, model: ModelConfig, personal: readonly string[]): void {
  const exchanged = trainable(parametersOf(model)).filter(({ name }) => !personal.includes(name));
  const own = new Map(exchanged.map((spec) => [spec.name, spec.shape.join(' × ')]));
  for (const { tensors } of momentumFragmentsOf(model, job.outer, job.inner))
    for (const tensor of tensors) own.set(tensor.name, shapeOf(tensor).join(' × '));
  const given = new Map(fragments.flatMap(({ tensors }) => tensors.map((t) => [t.name, shapeOf(t).join(' × ')])));
  const differing = [...new Set([...own.keys(), ...given.keys()])].find((name) => own.get(name) !== given.get(name));
  if (differing === undefined) return;
  const of = (shape: string | undefined): string => (shape === undefined ? 'is missing' : `has shape ${shape}`);
  throw new HelioError(
    'HELIO-4006',
    `Tensor ${differing} ${of(given.get(differing))} in the run's manifest, but ${of(own.get(differing))} in this island's model.`,
    'Install the same version of Heliotrope as the host. External models train only on Python islands.',
  );
}

function requireAll(parameters: ParameterArrays, names: readonly string[]): void {
  const missing = names.filter((name) => !parameters.has(name));
  if (missing.length === 0) return;
  throw new HelioError(
    'HELIO-4004',
    `The coordinator did not send ${missing.slice(0, 5).join(', ')}${missing.length > 5 ? ` and ${missing.length - 5} more` : ''}.`,
    'Both sides must run the same version of Heliotrope.',
  );
}
