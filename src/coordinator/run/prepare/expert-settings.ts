/** Chooses the experts that a LoRA run adapts, and their rank. */

import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { expertSpecs, expertStacksOf } from '../../../ml/models/expert-lora.ts';
import { countParameters, type ParameterSpec } from '../../../ml/tensor/parameters.ts';
import { integer } from '../../../util/format.ts';
import { ModelSettingError } from '../../../util/setting-error.ts';

type LoraSettings = NonNullable<Job['model']['lora']>;

/** Above this, a run is not verified and islands do not hand over their optimizer state. */
const MAX_TRAINED_PARAMETERS = 150e6;
/** Left free for token rows, which are chosen later. */
const RESERVED_PARAMETERS = 1e6;

/** The names by which `targets` selects a stacked parameter: its own, or all those of the layers that it fuses. */
const SPELLINGS: Readonly<Record<string, readonly (readonly string[])[]>> = {
  gate_up_proj: [['gate_up_proj'], ['gate_proj', 'up_proj'], ['w1', 'w3']],
  up_proj: [['up_proj']],
  down_proj: [['down_proj'], ['w2']],
};

const projectionsOf = (specs: readonly ParameterSpec[]): readonly string[] => [
  ...new Set([...expertStacksOf(specs).values()].map(({ projection }) => projection)),
];

/** The names that `model.lora.targets` may use for the experts of this model. */
export const expertTargetsOf = (specs: readonly ParameterSpec[]): readonly string[] =>
  projectionsOf(specs).flatMap((projection) => SPELLINGS[projection]!.flat());

/**
 * @param specs of the base model
 * @param linear the names of its linear layers
 * @param otherParameters the number of parameters that the run trains besides the experts' adapters
 * @throws HelioError HELIO-1002 if a setting would have no effect
 */
export function resolveExperts(
  { targets: given, modulesToSave = [], rank: linearRank, expertRank, experts: earlier }: LoraSettings,
  specs: readonly ParameterSpec[],
  linear: readonly string[],
  otherParameters: number,
): { readonly experts?: NonNullable<LoraSettings['experts']>; readonly notices: readonly string[] } {
  const projections = projectionsOf(specs);
  const isNamed = (projection: string): boolean =>
    !Array.isArray(given) ||
    // The stored settings of an earlier run list the linear layers and the experts separately.
    earlier?.targets.includes(projection) === true ||
    SPELLINGS[projection]!.some((names) => names.every((name) => given.includes(name)));
  const isWhole = modulesToSave.includes('experts');
  const targets = isWhole || expertRank === 0 ? [] : projections.filter(isNamed);
  const used = [...linear, ...targets.flatMap((projection) => SPELLINGS[projection]!.flat())];
  const idle = expertTargetsOf(specs).filter(
    (name) => Array.isArray(given) && given.includes(name) && !used.includes(name),
  );
  if (idle.length > 0)
    throw new ModelSettingError(
      ['model.lora.targets'],
      `model.lora.targets ${idle.join(', ')} would adapt nothing: ${isWhole ? 'modulesToSave trains the experts in full' : expertRank === 0 ? 'expertRank is 0' : 'the experts of this model fuse their gate and up projections'}.`,
      isWhole || expertRank === 0 ? 'Remove one of the two settings.' : 'List both gate_proj and up_proj, or neither.',
    );
  if (targets.length === 0) {
    if (expertRank !== undefined && expertRank > 0)
      throw new ModelSettingError(
        ['model.lora.expertRank'],
        `model.lora.expertRank is set, but ${projections.length === 0 ? 'the base model has no routed experts' : 'the run adapts no experts'}.`,
        `Remove it${projections.length === 0 || isWhole ? '' : ', or add gate_proj, up_proj and down_proj to model.lora.targets'}.`,
      );
    const isUnasked = projections.length > 0 && !isWhole && expertRank === undefined;
    return { notices: isUnasked ? ['model.lora.targets does not name the routed experts, so they stay frozen.'] : [] };
  }

  const perRank = countParameters(expertSpecs(specs, { rank: 1, targets }));
  const fitting = Math.max(0, Math.floor((MAX_TRAINED_PARAMETERS - RESERVED_PARAMETERS - otherParameters) / perRank));
  const rank = expertRank ?? earlier?.rank ?? (given === undefined ? Math.min(linearRank, fitting) : linearRank);
  const size = (of: number): string => `${integer(of * perRank)} parameters`;
  const limit = 'verification and optimizer hand-over stop at 150 million trained parameters';
  if (rank === 0)
    return {
      notices: [
        `The routed experts stay frozen: even at rank 1 their adapters have ${size(1)}, and ${limit}. To adapt them, set model.lora.expertRank.`,
      ],
    };
  const remark =
    otherParameters + rank * perRank > MAX_TRAINED_PARAMETERS
      ? ` This run exceeds a limit: ${limit}. To stay below it, set model.lora.expertRank to ${fitting}.`
      : rank < linearRank && expertRank === undefined
        ? ` Rank ${linearRank} would take ${size(linearRank)}, and ${limit}; model.lora.expertRank overrides this.`
        : '';
  return {
    experts: { rank, targets },
    notices: [`LoRA adapts each routed expert at rank ${rank} (${size(rank)}); the router stays frozen.${remark}`],
  };
}
