import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { moduleNameOf, moduleOf } from '../../../ml/models/lora.ts';
import { type LanguageConfig, loraTargetsOf, needsPyTorch, parametersOf } from '../../../ml/models/model.ts';
import { HEAD, TOKEN_EMBEDDING } from '../../../ml/models/transformers.ts';
import { countParameters, trainable } from '../../../ml/tensor/parameters.ts';
import { ModelSettingError } from '../../../util/setting-error.ts';
import { expertTargetsOf, resolveExperts } from './expert-settings.ts';

type LoraSettings = NonNullable<Job['model']['lora']>;

/**
 * Checks the module names of a new run against its base, and rewrites them as islands expect them.
 *
 * @throws HelioError HELIO-1002 if a name would have no effect
 */
export function resolveLora(
  settings: LoraSettings,
  base: LanguageConfig,
): { readonly lora: LoraSettings; readonly notices: readonly string[] } {
  const { targets: given, modulesToSave = [], experts: _experts, tokenRows: _tokenRows, ...rest } = settings;
  const specs = trainable(parametersOf(base));
  const linear = loraTargetsOf(base);
  const head = moduleNameOf(HEAD);
  const tables = [...specs.filter(({ role }) => role === 'embedding').map(({ name }) => moduleNameOf(name)), head];
  // PEFT saves a module together with its children, so only leaves can be exported as they were trained.
  const parents = new Set(specs.map(({ name }) => moduleNameOf(moduleOf(name))));
  const leaves = specs.map(({ name }) => moduleNameOf(name)).filter((name) => !parents.has(name));
  const named = Array.isArray(given) ? given : linear.filter((name) => !modulesToSave.includes(name));
  requireKnown('targets', named, [...linear, ...expertTargetsOf(specs), ...tables]);
  requireKnown('modulesToSave', modulesToSave, [...leaves, head]);
  const moved = named.filter((name) => tables.includes(name));
  const targets = named.filter((name) => !tables.includes(name));
  if (targets.length === 0)
    throw new ModelSettingError(
      ['model.lora.targets'],
      'model.lora.targets leaves no linear layer to adapt.',
      `Add some of ${linear.join(', ')}.`,
    );
  const twice = targets.filter((name) => modulesToSave.includes(name));
  if (twice.length > 0)
    throw new ModelSettingError(
      ['model.lora.modulesToSave'],
      `model.lora lists ${twice.join(', ')} in both targets and modulesToSave.`,
      'Remove each name from one list.',
    );

  const notices: string[] = [];
  if (moved.length > 0)
    notices.push(
      `model.lora.targets names ${moved.join(' and ')}: embeddings and the head are trained in full, as model.lora.modulesToSave.`,
    );
  const saved = new Set([...modulesToSave, ...moved]);
  const embedding = moduleNameOf(specs.find(({ name }) => TOKEN_EMBEDDING.test(name))!.name);
  if (!specs.some(({ name }) => name === HEAD)) {
    if (saved.has(head) !== saved.has(embedding))
      notices.push(`The base model ties ${head} to ${embedding}, so both are trained.`);
    if (saved.delete(head)) saved.add(embedding);
  }
  const others = trainable(parametersOf({ ...base, lora: { ...rest, targets, modulesToSave: [...saved] } }));
  const { experts, notices: ofExperts } = resolveExperts(settings, specs, linear, countParameters(others));
  // Islands know the default targets of the embedded families.
  const isDefault = given === undefined && !needsPyTorch(base) && targets.length === linear.length;
  return {
    lora: {
      ...rest,
      ...(isDefault ? {} : { targets }),
      ...(saved.size > 0 && { modulesToSave: [...saved] }),
      ...(experts && { experts }),
    },
    notices: [...notices, ...ofExperts],
  };
}

export function requireKnown(key: string, names: readonly string[], known: readonly string[]): void {
  const unknown = names.filter((name) => !known.includes(name));
  if (unknown.length === 0) return;
  throw new ModelSettingError(
    [`model.lora.${key}`],
    `model.lora.${key} ${unknown.join(', ')} matches no layer of the base model that can be trained this way.`,
    `Omit the key, or choose from ${[...new Set(known)].join(', ')}.`,
  );
}
