/**
 * The settings of transformers, TRL and PEFT, and the run-file keys that correspond to them. They are suggested for
 * unknown keys and listed in docs/reference/training-arguments.md. In a run file they are not aliases: many differ in
 * unit or meaning. The commands translate them (src/cli/common/foreign-settings.ts), and so do the Python functions, by
 * a copy that `npm run generate` writes.
 */

import { foldKey } from '../../util/formats/unknown-key.ts';
import { UNSUPPORTED_SETTINGS } from './unsupported-settings.ts';

type KeysByValue = Readonly<Record<string, Readonly<Record<string, unknown>>>>;

/** What the commands and the Python functions do with a setting. Without a rule, they refuse it. */
export interface Rule {
  /** Any value is that of the key. */
  readonly isSame?: true;
  /** The accepted values, as text or else JSON, and the keys that each sets. */
  readonly values?: KeysByValue;
  /** Further values, accepted with a warning, by the first pattern that matches in full. `others` names them. */
  readonly approximate?: { readonly patterns: KeysByValue; readonly others: string; readonly warning: string };
  /** Further keys in Python, unless the caller sets them. Null removes a key. */
  readonly implies?: Readonly<Record<string, unknown>>;
  /** Code translates it, together with other settings or to no key. The reference shows the text. */
  readonly combined?: string;
  /** It does not change the trained model. It is dropped, with a warning if the caller would miss its effect. */
  readonly unused?: 'warn' | 'silent';
  /** For a refusal: the reason, and a keyword argument that works. */
  readonly why?: string;
  readonly instead?: string;
  /** Values that a config object fills in by itself, so that they count as its default. */
  readonly filled?: readonly unknown[];
  /** TRL's classes turn it on by themselves. */
  readonly isOnInTrl?: true;
  /** A config object's default is not applied: it is Heliotrope's too, or depends on the data or hardware. */
  readonly skipsDefault?: true;
}

export interface ForeignSetting {
  readonly name: string;
  /** The run-file key, in standard names. Absent if there is none. */
  readonly key?: string;
  /** How the two differ, or what to do instead, in full sentences. */
  readonly note?: string;
  readonly rule?: Rule;
}

const SAME = { isSame: true } as const;
const SAME_IF_SET = { ...SAME, skipsDefault: true } as const;
const UNUSED = { unused: 'warn' } as const;
const EPOCHS = { ...SAME, implies: { 'stop.steps': null, 'stop.totalSteps': null } } as const;
const COMBINED = { combined: 'Yes' };
const FLAG = { combined: 'Only as a flag' };
const ADAMW = { 'inner.optimizer': 'adamw' };
/** A norm that no gradient reaches. */
const NO_CLIPPING = { 'inner.clipNorm': 1e30 };
const CONSTANT = { 'inner.schedule': 'constant' };
const DECAYS = { 'inner.minLrRatio': 0, 'inner.zeroBased': true };
const flagFor = (key: string, value: unknown): Rule => ({ values: { true: { [key]: value }, false: {} } });
/** A setting that can have only the values that describe what Heliotrope does anyway. */
const only = (why: string, instead: string, ...values: readonly string[]): Rule => ({
  values: Object.fromEntries(values.map((value) => [value, {}])),
  why,
  instead,
});
/** Values that match `pattern` are dropped with the rule's reason as a warning. */
const orDropped = (pattern: string, rule: Rule): Rule => ({
  ...rule,
  approximate: { patterns: { [pattern]: {} }, others: 'others', warning: `It is not used. ${rule.why}` },
});
const BOTH = ['tensorboard', 'mlflow'];
const TRACKERS = ['none', ...BOTH, [], ['tensorboard'], ['mlflow'], BOTH, BOTH.toReversed()].map((each) => [
  typeof each === 'string' ? each : JSON.stringify(each),
  { reportTo: each.length === 0 ? 'none' : each },
]);
const NEEDS_LOOP = 'It needs your own training loop (docs/guides/pytorch.md).';

const EVAL_STRATEGY = {
  note: 'A fine-tune validates about once per epoch, unless evaluation.everySteps is set.',
  rule: only('The strategies are steps, epoch and no.', "eval_strategy='epoch'", 'steps', 'epoch', 'no'),
};
const OWN_LOOP = 'For that, join the run from your own training loop (docs/guides/pytorch.md).';

/** By the class that declares the setting. The TRL classes inherit those of `TrainingArguments`. */
export const FOREIGN_SETTINGS: Readonly<Record<string, readonly ForeignSetting[]>> = {
  'transformers.TrainingArguments': [
    {
      name: 'learning_rate',
      key: 'inner.learningRate',
      note: 'With plain LoRA, a rate of up to 0.001 also selects AdamW.',
      rule: { ...SAME, implies: ADAMW },
    },
    { name: 'per_device_train_batch_size', key: 'batchSize', note: 'It is per island.', rule: SAME },
    {
      name: 'gradient_accumulation_steps',
      key: 'inner.microBatches',
      note: 'It divides the batch, so multiply batchSize by the same number.',
      rule: { ...SAME_IF_SET, combined: 'Multiplies the batch' },
    },
    { name: 'num_train_epochs', key: 'stop.epochs', note: 'It counts passes by all islands.', rule: EPOCHS },
    { name: 'max_steps', key: 'stop.steps', note: 'It counts the steps of each island.', rule: SAME },
    {
      name: 'optim',
      key: 'inner.optimizer',
      note: 'The values are adamw, muon and sgd.',
      rule: {
        values: {
          adamw: ADAMW,
          adamw_torch: ADAMW,
          adamw_torch_fused: ADAMW,
          muon: { 'inner.optimizer': 'muon' },
          sgd: { 'inner.optimizer': 'sgd', 'inner.sgdMomentum': 0 },
        },
        approximate: {
          patterns: { 'paged_adamw\\w+|adamw_(\\w+_)?(\\dbit|fused)': ADAMW },
          others: '8-bit or paged AdamW',
          warning: 'AdamW keeps its state in full precision.',
        },
        why: 'The optimizers are AdamW, Muon and SGD.',
        instead: "optim='adamw_torch'",
      },
    },
    {
      name: 'lr_scheduler_type',
      key: 'inner.schedule',
      note: 'The values are cosine, constant, wsd and inverse-time. For linear, use wsd with inner.decayRatio 1, inner.minLrRatio 0 and inner.zeroBased.',
      rule: {
        values: {
          linear: { 'inner.schedule': 'wsd', 'inner.decayRatio': 1, ...DECAYS },
          cosine: { 'inner.schedule': 'cosine', ...DECAYS },
          constant: CONSTANT,
          constant_with_warmup: { ...CONSTANT, 'inner.zeroBased': true },
        },
        why: 'The schedules are linear, cosine and constant.',
        instead: "lr_scheduler_type='cosine'",
      },
    },
    {
      name: 'lr_scheduler_kwargs',
      key: 'inner.minLrRatio',
      note: 'See also inner.decayRatio and inner.holdSteps.',
      rule: { why: 'The schedule has keys of its own.', instead: "inner={'minLrRatio': 0.1}", skipsDefault: true },
    },
    { name: 'warmup_steps', key: 'inner.warmupSteps', rule: SAME },
    { name: 'weight_decay', key: 'inner.weightDecay', rule: SAME },
    { name: 'adam_beta1', key: 'inner.betas', note: 'It is the first value.', rule: COMBINED },
    { name: 'adam_beta2', key: 'inner.betas', note: 'It is the second value.', rule: COMBINED },
    { name: 'adam_epsilon', key: 'inner.epsilon', rule: SAME_IF_SET },
    { name: 'max_grad_norm', key: 'inner.clipNorm', rule: { ...SAME, values: { 0: NO_CLIPPING, '0.0': NO_CLIPPING } } },
    { name: 'label_smoothing_factor', key: 'inner.labelSmoothing', rule: SAME_IF_SET },
    {
      name: 'bf16',
      key: 'inner.precision',
      note: 'Set it to bfloat16.',
      rule: { ...flagFor('inner.precision', 'bfloat16'), isOnInTrl: true, skipsDefault: true },
    },
    { name: 'fp16', key: 'inner.precision', note: 'Set it to float16.', rule: flagFor('inner.precision', 'float16') },
    { name: 'gradient_checkpointing', key: 'inner.gradientCheckpointing', rule: { ...SAME_IF_SET, isOnInTrl: true } },
    { name: 'activation_checkpointing', key: 'inner.gradientCheckpointing', rule: { ...SAME_IF_SET, isOnInTrl: true } },
    { name: 'eval_steps', key: 'evaluation.everySteps', rule: SAME_IF_SET },
    { name: 'eval_strategy', ...EVAL_STRATEGY },
    { name: 'save_steps', key: 'checkpoints.everySteps', rule: SAME_IF_SET },
    {
      name: 'save_strategy',
      note: 'Checkpoints are always saved; checkpoints.everySteps sets their interval.',
      rule: orDropped(
        'no|epoch|best',
        only('Checkpoints are saved in the run folder, and save_steps sets their interval.', 'save_steps=50', 'steps'),
      ),
    },
    { name: 'save_total_limit', key: 'checkpoints.keep', rule: SAME },
    { name: 'load_best_model_at_end', key: 'checkpoints.keepBest', rule: SAME },
    { name: 'run_name', key: 'name', rule: SAME },
    {
      name: 'output_dir',
      key: 'name',
      note: 'The run is saved in runs/NAME; --runs sets another parent folder.',
      rule: { combined: 'Receives a copy of the model', filled: ['trainer_output'], skipsDefault: true },
    },
    { name: 'seed', key: 'seed', rule: SAME },
    { name: 'data_seed', key: 'seed', rule: SAME },
    { name: 'per_device_eval_batch_size', note: 'evaluation.tokens sets the validation size.', rule: UNUSED },
    {
      name: 'report_to',
      key: 'reportTo',
      note: 'The values are tensorboard, mlflow and none.',
      rule: {
        values: Object.fromEntries(TRACKERS),
        approximate: {
          patterns: {
            'all|.*"all".*|(?=.*"tensorboard").*"mlflow".*': { reportTo: BOTH },
            '.*"tensorboard".*': { reportTo: ['tensorboard'] },
            '.*"mlflow".*': { reportTo: ['mlflow'] },
            '(?!true|false)\\D.*': { reportTo: 'none' },
          },
          others: 'others',
          warning: 'Only TensorBoard and MLflow receive metrics.',
        },
        filled: [[]],
        skipsDefault: true,
        why: 'The trackers are TensorBoard and MLflow.',
        instead: "report_to='tensorboard'",
      },
    },
    {
      name: 'logging_steps',
      note: 'Every merge is logged in metrics.jsonl and to reportTo.',
      rule: {
        combined: 'A whole number, in `train`',
        approximate: {
          patterns: { '[\\d.]+': {} },
          others: 'others',
          warning: 'It is not used. The loss is logged in metrics.jsonl at every merge.',
        },
        why: 'It is not a number.',
        instead: 'logging_steps=10',
      },
    },
    {
      name: 'resume_from_checkpoint',
      note: 'Use `heliotrope train --resume NAME`.',
      rule: { combined: '`True`; in Python, as `resume`' },
    },
    {
      name: 'push_to_hub',
      key: 'publish.hub.repo',
      note: 'It names the repository. See also `heliotrope export --push`.',
      rule: { combined: 'With `hub_model_id`' },
    },
    { name: 'hub_model_id', key: 'publish.hub.repo', rule: COMBINED },
    { name: 'hub_private_repo', key: 'publish.hub.public', note: 'It has the opposite value.', rule: COMBINED },
    {
      name: 'hub_token',
      note: 'Log in with `hf auth login`, or set HF_TOKEN.',
      rule: { why: 'The token comes from `hf auth login` or HF_TOKEN.' },
    },
    {
      name: 'metric_for_best_model',
      note: 'The best model has the lowest validation loss.',
      rule: only('The best model has the lowest loss.', "metric_for_best_model='loss'", 'loss', 'eval_loss'),
    },
    {
      name: 'greater_is_better',
      note: 'The best model has the lowest validation loss.',
      rule: only('The best model has the lowest loss.', 'greater_is_better=False', 'false'),
    },
    {
      name: 'train_sampling_strategy',
      note: 'Records are shuffled, and are not padded.',
      rule: only(
        'A sequential order is not supported.',
        "train_sampling_strategy='random'",
        'random',
        'group_by_length',
        'batch_rebalance',
      ),
    },
    {
      name: 'average_tokens_across_devices',
      note: "An island's devices average over all their tokens.",
      rule: only('A mean per device is not supported.', 'average_tokens_across_devices=True', 'true'),
    },
    { name: 'use_cpu', note: 'Use `--device cpu`.', rule: COMBINED },
    {
      name: 'fsdp',
      note: 'An island shards a model that does not fit one GPU by itself (docs/guides/gpus.md#several-gpus).',
      rule: { why: 'An island shards a large model by itself.' },
    },
  ],
  'trl.SFTConfig': [
    { name: 'max_length', key: 'sequenceLength', rule: SAME },
    {
      name: 'packing',
      note: 'Records stay whole, unpadded. data.packing differs: it cuts records into windows.',
      rule: orDropped(
        'true',
        only(
          'Records stay whole, so a step has fewer of them than in TRL, and an epoch has more steps.',
          'packing=False',
          'false',
        ),
      ),
    },
    {
      name: 'loss_type',
      note: "The loss is cross-entropy, or DPO's sigmoid loss.",
      rule: {
        ...only('Other losses are not supported.', "loss_type='nll'", 'nll', 'chunked_nll', 'sigmoid', '["sigmoid"]'),
        filled: ['nll', ['sigmoid']],
      },
    },
    {
      name: 'truncation_mode',
      note: 'A record that is too long keeps its start.',
      rule: only('Keeping the end is not supported.', "truncation_mode='keep_start'", 'keep_start'),
    },
    { name: 'dataset_text_field', key: 'data.field', rule: SAME_IF_SET },
    { name: 'chat_template_path', key: 'tokenizer.chatTemplate', rule: SAME },
    {
      name: 'eos_token',
      note: "Answers end with the chat template's own token.",
      rule: orDropped('.+', only("Answers end with the chat template's own token.", 'eos_token=None')),
    },
    {
      name: 'completion_only_loss',
      note: 'Records with a prompt and a completion are trained on the completion.',
      rule: only('Prompts are never trained on.', 'completion_only_loss=True', 'true'),
    },
    {
      name: 'assistant_only_loss',
      note: "Conversations are trained on the assistant's turns.",
      rule: only("Only the assistant's turns are trained on.", 'assistant_only_loss=True', 'true'),
    },
  ],
  'trl.DPOConfig': [
    { name: 'beta', key: 'dpo.beta', rule: SAME },
    { name: 'max_length', key: 'sequenceLength', rule: SAME },
  ],
  'trl.GRPOConfig': [
    { name: 'num_generations', key: 'rl.groupSize', rule: SAME },
    { name: 'max_completion_length', key: 'rl.maxTokens', rule: SAME },
    { name: 'temperature', key: 'rl.temperature', rule: SAME },
    { name: 'beta', key: 'rl.klWeight', rule: SAME },
    { name: 'epsilon', key: 'rl.clip', rule: SAME },
    { name: 'epsilon_high', key: 'rl.clip', note: 'It sets both bounds.' },
    { name: 'top_p', note: 'Completions are sampled from the full distribution.' },
    { name: 'top_k', note: 'Completions are sampled from the full distribution.' },
    { name: 'use_vllm', note: 'The islands that are not among rl.learners generate the completions.' },
  ],
  'trl.ModelConfig': [
    { name: 'model_name_or_path', key: 'model.base', rule: SAME },
    {
      name: 'model_revision',
      note: "Append the revision to the model's name: OWNER/NAME@REVISION.",
      rule: { values: { main: {} }, why: "Append the revision to the model's name: OWNER/NAME@REVISION." },
    },
    { name: 'use_peft', key: 'model.lora', rule: { values: { true: {}, false: { 'model.lora': null } } } },
    { name: 'lora_r', key: 'model.lora.rank', rule: SAME },
    { name: 'lora_target_modules', key: 'model.lora.targets', rule: SAME },
    {
      name: 'load_in_4bit',
      key: 'model.quantization',
      note: 'Set it to nf4.',
      rule: flagFor('model.quantization', 'nf4'),
    },
    {
      name: 'bnb_4bit_quant_type',
      note: 'The 4-bit type is nf4.',
      rule: only('The 4-bit type is nf4.', "bnb_4bit_quant_type='nf4'", 'nf4'),
    },
    {
      name: 'load_in_8bit',
      key: 'model.quantization',
      note: 'Set it to int8.',
      rule: flagFor('model.quantization', 'int8'),
    },
  ],
  'peft.LoraConfig': [
    { name: 'r', key: 'model.lora.rank', rule: SAME },
    { name: 'lora_alpha', key: 'model.lora.alpha', rule: SAME },
    { name: 'target_modules', key: 'model.lora.targets', rule: SAME },
    { name: 'modules_to_save', key: 'model.lora.modulesToSave', rule: SAME },
    {
      name: 'lora_dropout',
      note: 'Adapters have no dropout of their own; inner.dropout applies to the model.',
      rule: orDropped('0\\.\\d+', only('Adapters train without dropout.', 'lora_dropout=0', '0', '0.0')),
    },
    {
      name: 'use_rslora',
      note: 'For the same scale, multiply model.lora.alpha by the square root of the rank.',
      rule: {
        ...only('For the same scale, multiply lora_alpha by the square root of r.', 'use_rslora=False', 'false'),
        combined: '`False`; in Python also `True`, with `r`',
      },
    },
    { name: 'use_dora', note: OWN_LOOP, rule: only(NEEDS_LOOP, 'use_dora=False', 'false') },
    {
      name: 'init_lora_weights',
      note: "Adapters have PEFT's default initialization.",
      rule: only('Other initializations are not supported.', 'init_lora_weights=True', 'true'),
    },
    { name: 'bias', note: 'Biases stay frozen.', rule: only('Biases stay frozen.', "bias='none'", 'none') },
    { name: 'trainable_token_indices', key: 'model.lora.trainableTokens', rule: SAME },
    {
      name: 'peft_type',
      note: 'Only LoRA is supported.',
      rule: { ...only('Only LoRA is supported.', 'peft_config=LoraConfig()', 'LORA'), filled: ['LORA'] },
    },
    {
      name: 'task_type',
      note: 'The task follows from the model and the data.',
      rule: only('The task follows from the model and the data.', 'task_type=None', 'CAUSAL_LM', 'SEQ_CLS'),
    },
  ],
};

/** Names from training scripts, other tools and earlier versions of these libraries. */
export const CUSTOMARY_SETTINGS: readonly ForeignSetting[] = [
  { name: 'lr', key: 'inner.learningRate', rule: SAME },
  { name: 'batch_size', key: 'batchSize', rule: SAME },
  { name: 'epochs', key: 'stop.epochs', rule: EPOCHS },
  { name: 'num_epochs', key: 'stop.epochs', rule: EPOCHS },
  { name: 'max_seq_length', key: 'sequenceLength', rule: SAME },
  { name: 'seq_len', key: 'sequenceLength', rule: SAME },
  { name: 'block_size', key: 'sequenceLength', rule: SAME },
  { name: 'warmup_ratio', key: 'inner.warmupSteps', rule: SAME },
  {
    name: 'logging_dir',
    key: 'reportTo',
    note: 'With tensorboard, event files go to runs/NAME/tensorboard, or under TENSORBOARD_LOGGING_DIR.',
    rule: UNUSED,
  },
  { name: 'base_model', key: 'model.base', rule: SAME },
  {
    name: 'dataset_name',
    key: 'data.paths',
    note: 'Write a Hub data set as hf://datasets/OWNER/NAME.',
    rule: { ...FLAG, why: 'A Hub data set is named by its address.', instead: "data='hf://datasets/OWNER/NAME'" },
  },
  ...['dataset_config', 'dataset_train_split', 'dataset_test_split'].map((name) => ({
    name,
    note: 'The commands add it to the address of dataset_name.',
    rule: {
      ...FLAG,
      why: 'It is part of the address.',
      instead: "data='hf://datasets/OWNER/NAME?config=en&split=train'",
    },
  })),
  ...['dtype', 'torch_dtype'].map((name) => ({
    name,
    key: 'inner.precision',
    rule: {
      values: {
        auto: {},
        float32: {},
        bfloat16: { 'inner.precision': 'bfloat16' },
        float16: { 'inner.precision': 'float16' },
      },
      why: 'The types are auto, float32, bfloat16 and float16.',
      instead: `${name}='auto'`,
    },
  })),
  { name: 'lora_modules_to_save', key: 'model.lora.modulesToSave', rule: SAME },
  { name: 'evaluation_strategy', ...EVAL_STRATEGY },
  ...['attn_implementation', 'overwrite_output_dir', 'save_only_model', 'tf32', 'trust_remote_code'].map((name) => ({
    name,
    rule: UNUSED,
  })),
  { name: 'train_dataset', key: 'data', rule: SAME },
  { name: 'eval_dataset', key: 'data.validation', rule: SAME },
  { name: 'validation_file', key: 'data.validation', rule: SAME },
  { name: 'val_set_size', key: 'data.validationFraction', rule: SAME },
  {
    name: 'processing_class',
    note: "By default, the model's own is used.",
    rule: { combined: 'Only in Python', why: 'It is not a tokenizer or processor.' },
  },
  {
    name: 'formatting_func',
    note: 'Format the records beforehand.',
    rule: { combined: 'Only in Python', why: 'It is not a function.' },
  },
  {
    name: 'quantization_config',
    key: 'model.quantization',
    rule: {
      combined: '`BitsAndBytesConfig`, in Python',
      why: 'Classes other than BitsAndBytesConfig are not supported.',
      instead: 'load_in_4bit=True',
    },
  },
  {
    name: 'compute_metrics',
    note: 'The summary has the metrics of the task.',
    rule: { why: 'result.summary has the metrics of the task, and result.predict gives predictions.' },
  },
  {
    name: 'callbacks',
    note: 'For early stopping, set stop.patience.',
    rule: { combined: 'Only in Python', why: 'It is not a list.', instead: 'callbacks=[]' },
  },
  { name: 'data_collator', note: OWN_LOOP, rule: { why: NEEDS_LOOP } },
  { name: 'text_column', key: 'data.text', note: "It names a classifier's input." },
  ...['label_column', 'target'].map((name) => ({ name, key: 'data.target', note: 'It names the column to predict.' })),
  { name: 'early_stopping_patience', key: 'stop.patience', rule: SAME },
  { name: 'reward_funcs', key: 'rl.reward', note: 'A reward is built in, or is a program.' },
  { name: 'num_clients', key: 'islands', rule: SAME },
  { name: 'num_rounds', key: 'stop.steps', note: 'Multiply the rounds by outer.innerSteps.' },
  { name: 'full_finetuning', key: 'model.lora', rule: only('use_peft chooses it.', 'use_peft=False', 'false') },
  { name: 'num_hidden_layers', key: 'model.layers', rule: SAME },
  { name: 'num_attention_heads', key: 'model.heads', rule: SAME },
  { name: 'num_key_value_heads', key: 'model.keyValueHeads', rule: SAME },
  { name: 'tie_word_embeddings', key: 'model.tieEmbeddings', rule: SAME },
];

/** Settings of logging, data loaders and bookkeeping, which the Python functions drop without a warning. */
export const UNUSED_SETTINGS: Readonly<Record<string, readonly string[]>> = {
  'transformers.TrainingArguments': [
    ...['accelerator_config', 'disable_tqdm', 'do_eval', 'do_train', 'fsdp_config', 'local_rank', 'log_level'],
    ...[
      'dataloader_num_workers',
      'dataloader_persistent_workers',
      'dataloader_pin_memory',
      'dataloader_prefetch_factor',
    ],
    ...['ddp_find_unused_parameters', 'eval_accumulation_steps', 'logging_first_step', 'logging_strategy'],
    ...['activation_checkpointing_kwargs', 'gradient_checkpointing_kwargs', 'remove_unused_columns'],
  ],
  'trl.SFTConfig': ['dataset_num_proc', 'pad_to_multiple_of'],
  'peft.LoraConfig': ['base_model_name_or_path', 'inference_mode', 'peft_version'],
};

/** The names without a rule that affect only logging, saving, evaluation, workers or speed. They count as `UNUSED`. */
export const UNUSED_PATTERN = [
  '(logging|log_level|log_on|dataloader|ddp|torch_compile|trackio|precompute_ref)_\\w+|\\w+_full_eval',
  'eval_(delay|on_start|do_concat_batches|use_gather_object|packing)|torch_(compile|empty_cache_steps)',
  'save_(on_each_node|safetensors)|include_(for_metrics|num_input_tokens_seen)|hub_(strategy|always_push)',
  'use_liger_kernel|liger_kernel_config|use_cache|auto_find_batch_size|project|debug|do_predict|pad_token',
  'prediction_loss_only|batch_eval_metrics|enable_jit_checkpoint|padding_free|packing_strategy|shuffle_dataset',
  'skip_memory_metrics|full_determinism|group_by_length|length_column_name|activation_offloading|label_names',
  'lora_task_type|use_bnb_nested_quant|device_map',
].join('|');

export const REFUSED_SETTINGS: readonly ForeignSetting[] = UNSUPPORTED_SETTINGS.map((name) => ({ name }));

const ALL_SETTINGS = [...Object.values(FOREIGN_SETTINGS).flat(), ...CUSTOMARY_SETTINGS];
const MAX_EXPLAINED = 5;

function adviceFor(given: string, section: PropertyKey | undefined): string | undefined {
  if (section === 'outer' && foldKey(given) === 'lr') return `For ${given}, use outer.learningRate.`;
  const named = ALL_SETTINGS.filter(({ name }) => foldKey(name) === foldKey(given));
  const inSection = named.filter(({ key }) => key?.split('.')[0] === section);
  const meant = section !== undefined && inSection.length > 0 ? inSection : named;
  if (meant.length === 0) return undefined;
  const keys = [...new Set(meant.flatMap(({ key }) => key ?? []))];
  if (keys.includes(`${String(section)}.${given}`))
    return `${given} does not apply with the other keys of ${String(section)}.`;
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
