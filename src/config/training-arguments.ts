/**
 * The settings of transformers, TRL and PEFT, and the run-file keys that correspond to them. They are suggested for
 * unknown keys and listed in docs/reference/training-arguments.md. They are not aliases: many differ in unit or meaning.
 */
import { foldKey } from '../formats/unknown-key.ts';

export interface ForeignSetting {
  readonly name: string;
  /** The run-file key, in standard names. Absent if there is none. */
  readonly key?: string;
  /** How the two differ, or what to do instead, in full sentences. */
  readonly note?: string;
}

const MERGES = 'It counts merges, each of outer.innerSteps steps.';
const OWN_LOOP = 'For that, join the run from your own training loop (docs/guides/pytorch.md).';

/** By the class that declares the setting. The TRL classes inherit those of `TrainingArguments`. */
export const FOREIGN_SETTINGS: Readonly<Record<string, readonly ForeignSetting[]>> = {
  'transformers.TrainingArguments': [
    {
      name: 'learning_rate',
      key: 'inner.learningRate',
      note: 'With plain LoRA, a rate of up to 0.001 also selects AdamW.',
    },
    { name: 'per_device_train_batch_size', key: 'batchSize', note: 'It is the batch of one island in one step.' },
    {
      name: 'gradient_accumulation_steps',
      key: 'inner.microBatches',
      note: 'It divides the batch, so multiply batchSize by the same number.',
    },
    { name: 'num_train_epochs', key: 'stop.epochs', note: 'It counts passes by all islands together.' },
    { name: 'max_steps', key: 'stop.steps', note: 'It counts the steps of each island.' },
    { name: 'optim', key: 'inner.optimizer', note: 'The values are adamw, muon and sgd.' },
    {
      name: 'lr_scheduler_type',
      key: 'inner.schedule',
      note: 'The values are cosine, constant, wsd and inverse-time. For linear, use wsd with inner.decayRatio 1 and inner.minLrRatio 0.',
    },
    { name: 'lr_scheduler_kwargs', key: 'inner.minLrRatio', note: 'See also inner.decayRatio and inner.holdSteps.' },
    { name: 'warmup_steps', key: 'inner.warmupSteps', note: 'It is a number of steps, never a ratio.' },
    { name: 'weight_decay', key: 'inner.weightDecay' },
    { name: 'adam_beta1', key: 'inner.betas', note: 'It is the first of the two values.' },
    { name: 'adam_beta2', key: 'inner.betas', note: 'It is the second of the two values.' },
    { name: 'adam_epsilon', key: 'inner.epsilon' },
    { name: 'max_grad_norm', key: 'inner.clipNorm' },
    { name: 'label_smoothing_factor', key: 'inner.labelSmoothing' },
    { name: 'bf16', key: 'inner.precision', note: 'Set it to bfloat16.' },
    { name: 'fp16', key: 'inner.precision', note: 'Set it to float16.' },
    { name: 'gradient_checkpointing', key: 'inner.gradientCheckpointing' },
    { name: 'activation_checkpointing', key: 'inner.gradientCheckpointing' },
    { name: 'eval_steps', key: 'evaluation.everyMerges', note: MERGES },
    { name: 'eval_strategy', key: 'evaluation.everyMerges', note: MERGES },
    { name: 'save_steps', key: 'checkpoints.everyMerges', note: MERGES },
    { name: 'save_strategy', key: 'checkpoints.everyMerges', note: MERGES },
    { name: 'save_total_limit', key: 'checkpoints.keep' },
    { name: 'load_best_model_at_end', key: 'checkpoints.keepBest' },
    { name: 'run_name', key: 'name' },
    { name: 'output_dir', key: 'name', note: 'The run is saved in runs/NAME; --runs sets another parent folder.' },
    { name: 'seed', key: 'seed' },
    { name: 'data_seed', key: 'seed' },
    { name: 'per_device_eval_batch_size', note: 'To set the size of a validation, use evaluation.tokens.' },
    { name: 'report_to', key: 'reportTo', note: 'The values are tensorboard, mlflow and none.' },
    { name: 'logging_steps', note: 'Every merge is logged in metrics.jsonl, and to the trackers of reportTo.' },
    { name: 'resume_from_checkpoint', note: 'Use `heliotrope train --resume NAME`.' },
    {
      name: 'push_to_hub',
      key: 'publish.hub.repo',
      note: 'It names the repository. See also `heliotrope export --push`.',
    },
    {
      name: 'fsdp',
      note: 'An island shards a model that does not fit one GPU by itself (docs/guides/gpus.md#several-gpus).',
    },
  ],
  'trl.SFTConfig': [
    { name: 'max_length', key: 'sequenceLength' },
    {
      name: 'packing',
      note: 'Records stay whole, and padding is not computed. data.packing is different: it cuts records into windows.',
    },
    { name: 'dataset_text_field', key: 'data.field' },
    { name: 'completion_only_loss', note: 'Records with a prompt and a completion are trained on the completion.' },
    { name: 'assistant_only_loss', note: "Conversations are trained on the assistant's turns." },
  ],
  'trl.DPOConfig': [
    { name: 'beta', key: 'dpo.beta' },
    { name: 'max_length', key: 'sequenceLength' },
  ],
  'trl.GRPOConfig': [
    { name: 'num_generations', key: 'rl.groupSize' },
    { name: 'max_completion_length', key: 'rl.maxTokens' },
    { name: 'temperature', key: 'rl.temperature' },
    { name: 'beta', key: 'rl.klWeight' },
    { name: 'epsilon', key: 'rl.clip' },
    { name: 'epsilon_high', key: 'rl.clip', note: 'It sets both bounds.' },
    { name: 'top_p', note: 'Completions are sampled from the full distribution.' },
    { name: 'top_k', note: 'Completions are sampled from the full distribution.' },
    { name: 'use_vllm', note: 'The islands that are not among rl.learners generate the completions.' },
  ],
  'trl.ModelConfig': [
    { name: 'model_name_or_path', key: 'model.base' },
    { name: 'use_peft', key: 'model.lora' },
    { name: 'lora_r', key: 'model.lora.rank' },
    { name: 'lora_target_modules', key: 'model.lora.targets' },
    { name: 'load_in_4bit', key: 'model.quantization', note: 'Set it to nf4.' },
    { name: 'load_in_8bit', key: 'model.quantization', note: 'Set it to int8.' },
  ],
  'peft.LoraConfig': [
    { name: 'r', key: 'model.lora.rank' },
    { name: 'lora_alpha', key: 'model.lora.alpha' },
    { name: 'target_modules', key: 'model.lora.targets' },
    { name: 'modules_to_save', key: 'model.lora.modulesToSave' },
    { name: 'lora_dropout', note: 'Adapters have no dropout of their own; inner.dropout applies to the model.' },
    { name: 'use_rslora', note: 'For the same scale, multiply model.lora.alpha by the square root of the rank.' },
    { name: 'use_dora', note: OWN_LOOP },
    { name: 'bias', note: 'Biases stay frozen.' },
    { name: 'task_type', note: 'Adapters are for causal language models.' },
  ],
};

/** Names from training scripts, other tools and earlier versions of these libraries. */
export const CUSTOMARY_SETTINGS: readonly ForeignSetting[] = [
  { name: 'lr', key: 'inner.learningRate' },
  { name: 'batch_size', key: 'batchSize' },
  { name: 'epochs', key: 'stop.epochs' },
  { name: 'num_epochs', key: 'stop.epochs' },
  { name: 'max_seq_length', key: 'sequenceLength' },
  { name: 'seq_len', key: 'sequenceLength' },
  { name: 'block_size', key: 'sequenceLength' },
  { name: 'warmup_ratio', key: 'inner.warmupSteps', note: 'Multiply the ratio by stop.steps.' },
  {
    name: 'logging_dir',
    key: 'reportTo',
    note: 'With tensorboard, event files go to runs/NAME/tensorboard, or under TENSORBOARD_LOGGING_DIR.',
  },
  { name: 'base_model', key: 'model.base' },
  { name: 'dataset_name', key: 'data.paths', note: 'Write a Hub data set as hf://datasets/OWNER/NAME.' },
  { name: 'eval_dataset', key: 'data.validation' },
  { name: 'validation_file', key: 'data.validation' },
  { name: 'val_set_size', key: 'data.validationFraction' },
  { name: 'num_hidden_layers', key: 'model.layers' },
  { name: 'num_attention_heads', key: 'model.heads' },
  { name: 'num_key_value_heads', key: 'model.keyValueHeads' },
  { name: 'tie_word_embeddings', key: 'model.tieEmbeddings' },
];

const ALL_SETTINGS = [...Object.values(FOREIGN_SETTINGS).flat(), ...CUSTOMARY_SETTINGS];
const MAX_EXPLAINED = 5;

function adviceFor(given: string, section: PropertyKey | undefined): string | undefined {
  if (section === 'outer' && foldKey(given) === 'lr') return `For ${given}, use outer.learningRate.`;
  const named = ALL_SETTINGS.filter(({ name }) => foldKey(name) === foldKey(given));
  const inSection = named.filter(({ key }) => key?.split('.')[0] === section);
  const meant = section !== undefined && inSection.length > 0 ? inSection : named;
  if (meant.length === 0) return undefined;
  const keys = [...new Set(meant.flatMap(({ key }) => key ?? []))];
  const advice = keys.length === 0 ? `${given} has no equivalent.` : `For ${given}, use ${keys.join(' or ')}.`;
  return [advice, meant[0]!.note ?? []].flat().join(' ');
}

/** These names are also run-file keys with other meanings, so they are GRPO's only under `rl`. */
const AMBIGUOUS = ['epsilon', 'temperature'];

/**
 * Advice for an unknown key of a run file, if it is another library's setting or a section of such settings.
 * @param path the key's path, including its name
 */
export function foreignKeyAdvice(path: readonly PropertyKey[], value: unknown): string | undefined {
  const given = String(path.at(-1));
  const section = path.length > 1 ? path[0] : undefined;
  if (AMBIGUOUS.includes(given) && section !== 'rl') return undefined;
  const own = adviceFor(given, section);
  const keys = typeof value === 'object' && value !== null ? Object.keys(value) : [];
  const nested = section === 'rl' || /grpo/i.test(given) ? keys : keys.filter((key) => !AMBIGUOUS.includes(key));
  const advice = own === undefined ? nested.flatMap((key) => adviceFor(key, section) ?? []) : [own];
  if (advice.length === 0) return undefined;
  return `${advice.slice(0, MAX_EXPLAINED).join(' ')} See docs/reference/training-arguments.md.`;
}

/** How another library's setting `given` differs from the run-file key `meant`, whose name is the same but for its case. */
export const foreignKeyNote = (given: string, meant: string): string | undefined =>
  ALL_SETTINGS.find(({ name, key }) => key === meant && foldKey(name) === foldKey(given))?.note;
