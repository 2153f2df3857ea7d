/** The page that maps the settings of transformers, TRL and PEFT to run-file keys. */
import { CUSTOMARY_SETTINGS, FOREIGN_SETTINGS, type ForeignSetting } from '../../src/config/training-arguments.ts';
import { code, page, table, wrap } from './markdown.ts';

const EXAMPLE = `\`\`\`yaml
model:
  base: HuggingFaceTB/SmolLM2-135M-Instruct
  lora: { rank: 16, alpha: 32 } # r=16, lora_alpha=32
data: train.jsonl
islands: 1
sequenceLength: 1024 # max_length=1024
batchSize: 16 # per_device_train_batch_size=4, times gradient_accumulation_steps=4
inner:
  optimizer: adamw
  learningRate: 0.0002 # learning_rate=2e-4
  microBatches: 4 # gradient_accumulation_steps=4
  schedule: cosine # lr_scheduler_type="cosine"
  warmupSteps: 10 # warmup_steps=10
stop: { epochs: 3 } # num_train_epochs=3
\`\`\``;

const settingsTable = (settings: readonly ForeignSetting[]): string =>
  table(
    ['Setting', 'Run-file key', 'Notes'],
    settings.map(({ name, key, note = '' }) => [code(name), key === undefined ? 'none' : code(key), note]),
  );

export const trainingArgumentsPage = (): string =>
  page('From TrainingArguments to a run file', 'src/config/training-arguments.ts', [
    wrap(
      'This page maps the settings of transformers, TRL and PEFT to the keys of a [run file](run-file.md). A run file does not accept these names, because several differ in unit or meaning, but the error for one of them names the key to use.',
    ),
    wrap(
      'Defaults differ as well, so set every value that matters to you. In particular, the default optimizer is often Muon, whose learning rates are higher than those of AdamW. This run file has the settings of a typical `SFTTrainer` script:',
    ),
    EXAMPLE,
    ...Object.entries(FOREIGN_SETTINGS).flatMap(([owner, settings]) => [`## ${owner}`, settingsTable(settings)]),
    '## Other common names',
    settingsTable(CUSTOMARY_SETTINGS),
  ]);
