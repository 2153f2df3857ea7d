/** Translates the settings of transformers, TRL and PEFT by the table that the Python functions use too. */
import { existsSync } from 'node:fs';
import type { Override } from '../../coordinator/config/overrides.ts';
import { DATA_FILE } from '../../coordinator/config/run-file.ts';
import {
  CUSTOMARY_SETTINGS,
  FOREIGN_SETTINGS,
  type ForeignSetting,
  REFUSED_SETTINGS,
  UNUSED_PATTERN,
  UNUSED_SETTINGS,
} from '../../coordinator/config/training-arguments.ts';
import { HelioError } from '../../util/errors.ts';

export interface GivenSetting {
  /** As in the table, with underscores. */
  readonly name: string;
  readonly value: unknown;
  /** How the user wrote it, for messages: `--lora_r`, or `sft.yaml: lora_r`. */
  readonly flag: string;
  /** It is from a file, so the command line replaces it. */
  readonly isDefault?: boolean;
}

export interface Surroundings {
  readonly command: string;
  /** The command's own options, as far as they are given. */
  readonly options: Readonly<Record<string, unknown>>;
  /** The keys of `--set`. */
  readonly assigned: readonly string[];
  /** The top-level keys of the run file. */
  readonly written: readonly string[];
}

export interface Translation {
  /** Values for the command's own options. */
  readonly options: Readonly<Record<string, unknown>>;
  readonly overrides: readonly Override[];
  readonly notices: readonly string[];
}

const { 'trl.GRPOConfig': GRPO = [], ...OTHERS } = FOREIGN_SETTINGS;
const SUPERVISED: readonly ForeignSetting[] = [
  ...Object.values(OTHERS).flat(),
  ...CUSTOMARY_SETTINGS,
  ...REFUSED_SETTINGS,
];
const UNUSED_NAMES = [UNUSED_PATTERN, ...Object.values(UNUSED_SETTINGS).flat()].join('|');
const matches = (pattern: string, text: string): boolean => new RegExp(`^(?:${pattern})$`).test(text);

export const foreignSetting = (name: string, isRl = true): ForeignSetting | undefined =>
  (isRl ? [...GRPO, ...SUPERVISED] : SUPERVISED).find((each) => each.name === name) ??
  (matches(UNUSED_NAMES, name) ? { name, rule: { unused: 'warn' } } : undefined);

/** The run-file keys that have an option of their own, which also adapts the keys around them. */
const OPTIONS: Readonly<Record<string, string>> = {
  'model.base': 'model',
  data: 'data',
  'data.paths': 'data',
  'inner.learningRate': 'lr',
  'stop.epochs': 'epochs',
  'stop.steps': 'steps',
  batchSize: 'batchSize',
  name: 'name',
};
export const LIST_KEYS = ['model.lora.targets', 'model.lora.modulesToSave', 'model.lora.trainableTokens'];
/** The defaults of transformers, for settings that are combined with another. */
const DEFAULTS = { batch: 8, beta1: 0.9, beta2: 0.999 };

/** @throws HelioError HELIO-1006 that lists every setting that cannot be honored */
export const translate = (given: readonly GivenSetting[], around: Surroundings): Translation =>
  new Translator(given, around).finish();

class Translator {
  /** The settings that are not yet translated. A later one replaces an earlier one of the same name. */
  readonly #given: Map<string, GivenSetting>;
  readonly #around: Surroundings;
  readonly #keys = new Map<string, Override & GivenSetting>();
  readonly #options: Record<string, unknown> = {};
  readonly #problems: string[] = [];
  readonly #notices: string[] = [];

  constructor(given: readonly GivenSetting[], around: Surroundings) {
    this.#given = new Map(given.map((each) => [each.name, each]));
    for (const [name, { value }] of this.#given) if (value === null) this.#given.delete(name);
    this.#around = around;
  }

  finish(): Translation {
    this.#takeData();
    this.#takeOutputs();
    this.#takeControl();
    const [beta1, beta2] = [this.#take('adam_beta1'), this.#take('adam_beta2')];
    const beta = beta1 ?? beta2;
    if (beta) this.#set(beta, 'inner.betas', [beta1?.value ?? DEFAULTS.beta1, beta2?.value ?? DEFAULTS.beta2]);
    if (this.#given.get('max_steps')?.value === -1) this.#take('max_steps');
    // As in transformers.
    if (this.#given.has('max_steps')) this.#take('num_train_epochs');
    if (this.#given.get('warmup_steps')?.value === 0 && this.#given.has('warmup_ratio')) this.#take('warmup_steps');
    const schedule = this.#given.get('lr_scheduler_type');
    // In transformers, only constant_with_warmup is constant and warms up.
    if (schedule?.value === 'constant') {
      this.#take('warmup_ratio');
      this.#given.set('warmup_steps', { ...schedule, name: 'warmup_steps', value: 0, isDefault: true });
    }
    const usesPeft = this.#take('use_peft');
    this.#takeByTable();
    this.#takeAdapter(usesPeft);
    this.#multiplyBatch();
    const overrides: Override[] = [];
    for (const [key, each] of this.#keys) {
      const option = OPTIONS[key];
      if (option === undefined) overrides.push({ flag: each.flag, key, value: each.value });
      else if (typeof each.value === 'boolean') this.#refuse(each, 'It needs a value.');
      else this.#options[option] = option === 'data' ? [each.value].flat().map(String) : String(each.value);
    }
    if (this.#problems.length > 0)
      throw new HelioError(
        'HELIO-1006',
        `${this.#around.command} cannot honor these settings:${this.#problems.map((each) => `\n      - ${each}`).join('')}`,
        'docs/reference/training-arguments.md lists the accepted names.',
      );
    return { options: this.#options, overrides, notices: this.#notices };
  }

  #take(name: string): GivenSetting | undefined {
    const setting = this.#given.get(name);
    this.#given.delete(name);
    return setting;
  }

  #refuse({ flag }: GivenSetting, why: string): void {
    this.#problems.push(`${flag}: ${why}`);
  }

  /** A key that is set twice is a mistake, unless the command line replaces a file's setting. */
  #set(setting: GivenSetting, key: string, value: unknown): void {
    const { options, assigned } = this.#around;
    const isOwn = assigned.includes(key) || options[OPTIONS[key] ?? ''] !== undefined;
    const earlier = this.#keys.get(key);
    if (setting.isDefault && (isOwn || (earlier !== undefined && !earlier.isDefault))) return;
    const differs = earlier !== undefined && earlier.isDefault === setting.isDefault && earlier.value !== value;
    if (isOwn || differs) this.#refuse(setting, `${earlier?.flag ?? 'Another option'} also sets ${key}. Remove one.`);
    else this.#keys.set(key, { ...setting, key, value });
  }

  #takeByTable(): void {
    const { assigned, written } = this.#around;
    const isRl = [...assigned, ...written].some((key) => /^rl\b/.test(key));
    const unused: string[] = [];
    for (const setting of this.#given.values()) {
      const row = foreignSetting(setting.name, isRl);
      const { key, rule = {} } = row ?? {};
      const text = typeof setting.value === 'string' ? setting.value : JSON.stringify(setting.value);
      const exact = Object.entries(rule.values ?? {}).find(([value]) => value === text);
      const found = exact ?? Object.entries(rule.approximate?.patterns ?? {}).find(([each]) => matches(each, text));
      if (found !== exact) this.#notices.push(`${setting.flag} ${text}: ${rule.approximate!.warning}`);
      if (rule.unused !== undefined) unused.push(setting.name);
      else if (found !== undefined)
        for (const [each, value] of Object.entries(found[1])) this.#set(setting, each, value);
      else if (rule.isSame) this.#set(setting, key!, LIST_KEYS.includes(key!) ? listOf(setting.value) : setting.value);
      else if (row !== undefined) this.#refuse(setting, refusalOf(row));
      else if (foreignSetting(setting.name)) this.#refuse(setting, 'It needs an `rl` section (docs/guides/rl.md).');
      else this.#refuse(setting, 'There is no such setting. Remove it.');
    }
    if (unused.length > 0) this.#notices.push(`These settings have no effect: ${unused.join(', ')}.`);
  }

  /** As in TRL, `OWNER/NAME` is a data set on the Hub, unless there is such a path. */
  #takeData(): void {
    const [name, config, split] = ['dataset_name', 'dataset_config', 'dataset_train_split'].map((each) =>
      this.#take(each),
    );
    const text = String(name?.value);
    const isHub = /^\w[\w.-]*\/[\w.-]+$/.test(text) && !existsSync(text) && !DATA_FILE.test(text);
    const query = new URLSearchParams();
    for (const [option, each] of Object.entries({ config, split }))
      if (each !== undefined && isHub) query.set(option, String(each.value));
      else if (each !== undefined && each.value !== 'train')
        this.#refuse(each, 'It needs a Hub data set: --dataset_name OWNER/NAME.');
    const address = `hf://datasets/${text}${query.size > 0 ? `?${query}` : ''}`;
    if (name !== undefined) this.#set(name, 'data.paths', isHub ? address : name.value);
    const heldOut = this.#take('dataset_test_split');
    if (heldOut === undefined) return;
    query.set('split', String(heldOut.value));
    if (isHub) this.#set(heldOut, 'data.validation', `hf://datasets/${text}?${query}`);
    else this.#refuse(heldOut, 'It needs a Hub data set. For a file, use --set data.validation=FILE.');
  }

  #takeOutputs(): void {
    const [folder, push, repo, isPrivate] = ['output_dir', 'push_to_hub', 'hub_model_id', 'hub_private_repo'].map(
      (name) => this.#take(name),
    );
    if (push?.value === true && repo !== undefined)
      this.#set(push, 'publish.hub', { repo: repo.value, public: isPrivate?.value === false });
    else if (push !== undefined && push.value !== false)
      this.#refuse(push, 'It takes no value, and needs --hub_model_id OWNER/NAME.');
    if (folder === undefined) return;
    const { command, options } = this.#around;
    if (typeof folder.value === 'boolean') this.#refuse(folder, 'It needs a folder.');
    else if (command === 'train' && options.on === undefined) this.#options.outputDir = String(folder.value);
    else {
      const save = command === 'submit' ? 'runs download' : 'export';
      this.#notices.push(`output_dir has no effect. After the run: heliotrope ${save} RUN --out ${folder.value}`);
    }
  }

  #takeControl(): void {
    const isTrain = this.#around.command === 'train';
    if (this.#take('use_cpu')?.value === true && isTrain) this.#options.device = 'cpu';
    const isLocal = isTrain && this.#around.options.on === undefined;
    if (isLocal && /^[1-9]\d*$/.test(String(this.#given.get('logging_steps')?.value)))
      this.#options.logEvery = this.#take('logging_steps')!.value;
    const resume = this.#take('resume_from_checkpoint');
    if (resume === undefined || resume.value === false) return;
    if (resume.value === true && isLocal) this.#options.resumeSame = true;
    else this.#refuse(resume, foreignSetting(resume.name)!.note!);
  }

  #takeAdapter(usesPeft: GivenSetting | undefined): void {
    const keys = [...this.#keys.keys()].filter((key) => key.startsWith('model.lora'));
    if (usesPeft === undefined) {
      const isChosen = keys.length > 0 || this.#around.assigned.some((key) => key.startsWith('model.lora'));
      if (!isChosen && this.#around.written.length === 0 && this.#keys.get('model.base')?.name === 'model_name_or_path')
        this.#notices.push('Unlike in TRL, LoRA is the default. To train all weights, add --use_peft false.');
    } else if (typeof usesPeft.value !== 'boolean') this.#refuse(usesPeft, 'It must be true or false.');
    else {
      // As in TRL, the adapter's settings then have no effect.
      if (!usesPeft.value) for (const key of keys) this.#keys.delete(key);
      this.#set(usesPeft, 'model.lora', usesPeft.value);
    }
  }

  /** transformers accumulates several batches, whereas `inner.microBatches` divides one. */
  #multiplyBatch(): void {
    const parts = this.#keys.get('inner.microBatches');
    const { options, assigned, written } = this.#around;
    const isSet = [...assigned, ...written].some((key) => /^batch(Size)?$/.test(key));
    const batch = this.#keys.get('batchSize')?.value ?? options.batchSize ?? (isSet ? undefined : DEFAULTS.batch);
    const value = Number(batch) * Number(parts?.value);
    if (Number.isInteger(value)) this.#keys.set('batchSize', { ...parts!, key: 'batchSize', value });
  }
}

/** Text that is not a list of names, such as `all-linear`, stays text. */
function listOf(value: unknown): unknown {
  if (typeof value === 'number') return [value];
  return typeof value === 'string' && /^\w+(,\w+)*$/.test(value) ? value.split(',') : value;
}

/** The reason and a remedy. The value is not shown, because it may be a secret. */
function refusalOf({ key, note, rule: { why, instead = '' } = {} }: ForeignSetting): string {
  const [, name, value] = /^(\w+)='?([\w.]+)'?$/.exec(instead) ?? [];
  if (name !== undefined) return `${why} Use --${name} ${value}.`;
  return `${note ?? why ?? 'It is not supported.'} ${key === undefined ? 'Remove it.' : `Use --set ${key}=VALUE.`}`;
}
