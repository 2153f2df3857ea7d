/** The page that maps the settings of transformers, TRL and PEFT to run-file keys. */
import {
  CUSTOMARY_SETTINGS,
  FOREIGN_SETTINGS,
  type ForeignSetting,
  type Rule,
} from '../../src/coordinator/config/training-arguments.ts';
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

function accepted({ approximate, combined, isSame, unused, values }: Rule): string {
  if (unused !== undefined) return 'Not used';
  const exact = combined ?? (isSame ? 'Yes' : values === undefined ? 'No' : valuesOf(Object.keys(values)));
  return approximate === undefined
    ? exact
    : `${exact === 'No' ? '' : `${exact}; `}${approximate.others} with a warning`;
}

function valuesOf(texts: readonly string[]): string {
  if (texts.includes('true') && texts.includes('false')) return 'Yes';
  const shown = texts.filter((text) => !/^\[|\.0$/.test(text));
  return shown.map((text) => code(text.replace(/^[tf](?=rue$|alse$)/, (first) => first.toUpperCase()))).join(', ');
}

const settingsTable = (settings: readonly ForeignSetting[]): string =>
  table(
    ['Setting', 'Run-file key', 'Accepted', 'Notes on the key'],
    settings.map(({ name, key, note = '', rule = {} }) => [
      code(name),
      key === undefined ? 'none' : code(key),
      accepted(rule),
      note,
    ]),
  );

export const trainingArgumentsPage = (): string =>
  page('From TrainingArguments to a run file', 'src/coordinator/config/training-arguments.ts', [
    wrap(
      'This page maps the settings of transformers, TRL and PEFT to the keys of a [run file](run-file.md). A run file does not accept these names, because several differ in unit or meaning, but the error for one of them names the key to use. The [Python functions](../guides/notebooks.md#coming-from-trl) translate them. So do `train`, `serve` and `runs submit`, as flags (`--lora_r 4`) or from `--config sft.yaml`.',
    ),
    wrap(
      'Defaults differ as well, so set every value that matters to you. In particular, the default optimizer is often Muon, whose learning rates are higher than those of AdamW. This run file has the settings of a typical `SFTTrainer` script:',
    ),
    EXAMPLE,
    ...Object.entries(FOREIGN_SETTINGS).flatMap(([owner, settings]) => [`## ${owner}`, settingsTable(settings)]),
    '## Other common names',
    settingsTable(CUSTOMARY_SETTINGS),
    wrap(
      'Most other settings of logging, saving, data loaders and speed, such as `torch_compile`, have no effect. All remaining fields and classes are refused by name.',
    ),
  ]);
