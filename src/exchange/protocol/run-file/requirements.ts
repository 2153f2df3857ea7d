/**
 * The capabilities that a run requires of its islands. Islands ignore job keys that they do not know, so the host must
 * check.
 */
import type { Capability } from '../versions.ts';
import type { Job } from './run-file.ts';

export interface Requirement {
  readonly capability: Capability;
  /** Completes the sentence "The run uses …". */
  readonly feature: string;
  /** Whether the embedded engine lacks the feature. */
  readonly needsPyTorch: boolean;
  readonly isUsedBy: (job: Job) => boolean;
}

export const REQUIREMENTS: readonly Requirement[] = [
  {
    capability: 'transformers',
    feature: 'a model architecture from the transformers library',
    needsPyTorch: true,
    isUsedBy: ({ model }) => model.tensors !== undefined,
  },
  {
    capability: 'classifiers',
    feature: 'a pretrained classifier',
    needsPyTorch: true,
    isUsedBy: ({ model }) => model.classifier !== undefined,
  },
  {
    capability: 'nf4',
    feature: 'a 4-bit base (model.quantization: nf4)',
    needsPyTorch: true,
    isUsedBy: ({ model }) => model.quantization === 'nf4',
  },
  {
    capability: 'dpo',
    feature: 'preference pairs (DPO)',
    needsPyTorch: true,
    isUsedBy: ({ dpo }) => dpo !== undefined,
  },
  {
    capability: 'expert-lora',
    feature: 'LoRA on routed experts (model.lora.expertRank)',
    needsPyTorch: true,
    isUsedBy: ({ model }) => model.lora?.experts !== undefined,
  },
  {
    capability: 'modules-to-save',
    feature: 'fully trained modules beside LoRA (model.lora.modulesToSave)',
    needsPyTorch: false,
    isUsedBy: ({ model }) => model.lora?.modulesToSave !== undefined,
  },
  {
    capability: 'token-rows',
    feature: 'trained embedding rows beside LoRA (model.lora.trainableTokens)',
    needsPyTorch: false,
    isUsedBy: ({ model }) => model.lora?.tokenRows !== undefined,
  },
  {
    capability: 'prompt-fields',
    feature: 'named prompt and answer fields (data.promptField)',
    needsPyTorch: false,
    isUsedBy: ({ data }) => 'promptField' in data && data.promptField !== undefined,
  },
  {
    capability: 'attn-factor',
    feature: 'a base model with rope_scaling.attn_factor',
    needsPyTorch: false,
    isUsedBy: ({ model }) => Object.hasOwn(Object(model.config?.rope_scaling), 'attn_factor'),
  },
  {
    capability: 'router-loss',
    feature: "the router's load-balancing loss (output_router_logits in config.json)",
    needsPyTorch: true,
    isUsedBy: ({ model }) => model.tensors !== undefined && model.config?.output_router_logits === true,
  },
];

export const requirementsOf = (job: Job): readonly Requirement[] =>
  REQUIREMENTS.filter(({ isUsedBy }) => isUsedBy(job));

/** The capabilities without which an island would train the job wrongly. */
export const requiredCapabilities = (job: Job): readonly Capability[] =>
  requirementsOf(job).map(({ capability }) => capability);

/** Why only the PyTorch engine can train a prepared job, as a clause; undefined if the embedded engine can too. */
export function pyTorchReason(job: Job): string | undefined {
  const requirement = requirementsOf(job).find(({ needsPyTorch }) => needsPyTorch);
  return requirement && `the run uses ${requirement.feature}`;
}

/** Whether the host sends a base file: frozen weights, buffers, or the reference model of DPO. It may hold no tensor. */
export const hasBaseFile = ({ model, dpo }: Job): boolean =>
  (model.lora ?? model.tensors ?? model.classifier ?? dpo) !== undefined;
