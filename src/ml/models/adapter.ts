import { readFileSync } from 'node:fs';
import path from 'node:path';
import { writeFileAtomic } from '../../util/files.ts';
import { type ParameterArrays, type ParameterSpec, trainable } from '../tensor/parameters.ts';
import { openSafetensors, writeSafetensors } from '../tensor/safetensors-file.ts';
import { selectedRows } from '../tensor/table-rows.ts';
import { LazyArrays, sourceOf, type TensorSource } from '../tensor/tensor-source.ts';
import { ADAPTER_CONFIG, ADAPTER_WEIGHTS, PEFT_PREFIX as PREFIX, TOKEN_ROWS } from './adapter-config.ts';
import { unusableModel } from './config-reader.ts';
import { expertStacksOf, expertUpdatesOf, toPeftFactors, transposer, withExpertUpdate } from './expert-lora.ts';
import { peftViewOf } from './flipped-experts.ts';
import { type LoraConfig, loraName, loraTargets, moduleNameOf, moduleOf } from './lora.ts';
import { type LowRankUpdate, rankOf, stackUpdates } from './low-rank.ts';
import { withFloatUpdate, withRoundedUpdate } from './merge-half.ts';
import { type LanguageConfig, loraOf, type ModelConfig, needsPyTorch, parametersOf } from './model.ts';
import type { Origin } from './origin.ts';
import { isWrapper } from './text-config.ts';
import { mergedTable } from './token-rows.ts';
import { HEAD, libraryName, modelTypeOf, TOKEN_EMBEDDING } from './transformers.ts';

/** A run's LoRA adapters, in the layout of PEFT. `apply-adapter.ts` reads adapters from any source. */

/**
 * Saves a model's adapters. If the run's base was itself an adapter, the saved one is the exact sum of both, and names
 * the model below them.
 *
 * @param base the base model's folder or Hub name, for PEFT to load
 * @param metadata stored with the weights
 */
export function saveAdapter(
  folder: string,
  model: LanguageConfig,
  parameters: ParameterArrays,
  base: string,
  origin: Origin = {},
  metadata: Readonly<Record<string, string>> = {},
): void {
  const lora = model.lora!;
  const specs = baseSpecsOf(model);
  const { updates, ofExperts, whole, tokenIds, tables } = changesOf(model, parameters, origin);
  const ranks = [...updates.values()].map((each) => each.reduce((sum, update) => sum + rankOf(update), 0));
  const rank = Math.max(lora.rank, ...ranks);
  // A module cannot be both adapted and saved. PEFT loads the new weights of an adapted one into its `base_layer`.
  const isAdapted = (name: string): boolean => updates.has(`${moduleOf(name)}.weight`);
  const tensors = new Map(
    [...whole].map(([name, tensor]) => [isAdapted(name) ? name.replace(/\w+$/, 'base_layer.$&') : name, tensor]),
  );
  for (const [name, each] of updates) {
    const { a, b } = stackUpdates(each, rank, lora.alpha / lora.rank);
    tensors.set(loraName(moduleOf(name), 'A'), a).set(loraName(moduleOf(name), 'B'), b);
  }
  for (const [name, table] of tables) tensors.set(`${moduleOf(name)}.${TOKEN_ROWS}`, selectedRows(table, tokenIds));
  const experts = peftExperts(model, ofExperts, lora.alpha / lora.rank);
  for (const [name, tensor] of experts.tensors) tensors.set(name, tensor);
  const roots = rootsOf(model, origin);
  const inLibrary = (name: string): string => (needsPyTorch(model) ? libraryName(model, name) : name);
  const inBase = (name: string): readonly string[] => roots.map((root) => inLibrary(name).replace(/^model\./, root));
  const modulesOf = (names: Iterable<string>): readonly string[] => [
    ...new Set([...names].flatMap(inBase).map(moduleOf)),
  ];
  // A short name would also match a vision tower, fused experts, or layers that an earlier adapter left alone.
  const isAmbiguous =
    roots[0] !== 'model.' || origin.adapters !== undefined || specs.some(({ name }) => name.includes('.experts.'));
  const adapted = new Set([...updates.keys()].map(moduleNameOf));
  const saved = modulesOf([...whole.keys()].filter((name) => !isAdapted(name))).map((name) =>
    name.replace(/^.*\.(embed_tokens|embed_in|wte)$/, '$1'),
  );
  const config = {
    peft_type: 'LORA',
    task_type: 'CAUSAL_LM',
    ...baseReference(origin.adapters?.base ?? base),
    r: rank,
    lora_alpha: lora.alpha * (rank / lora.rank),
    lora_dropout: 0,
    target_modules: isAmbiguous ? modulesOf(updates.keys()) : lora.targets.filter((name) => adapted.has(name)),
    ...(saved.length > 0 && { modules_to_save: [...new Set(saved)] }),
    ...experts.config,
    ...(tables.size > 0 && {
      trainable_token_indices: Object.fromEntries(
        [...tables.keys()].map((name) => [moduleNameOf(inLibrary(name)), tokenIds]),
      ),
    }),
    bias: 'none',
    // True if the base stores matrices as [in, out], like GPT-2.
    fan_in_fan_out: specs.some(({ name, layout }) => updates.has(name) && layout !== 'out-in'),
    inference_mode: true,
  };
  writeFileAtomic(path.join(folder, ADAPTER_CONFIG), `${JSON.stringify(config, null, 2)}\n`);
  const named = [...tensors].flatMap(([name, tensor]) => inBase(name).map((each) => [PREFIX + each, tensor] as const));
  writeSafetensors(path.join(folder, ADAPTER_WEIGHTS), new Map(named), { format: 'pt', ...metadata });
}

/** The tensors and config keys of PEFT's `target_parameters`. */
function peftExperts(model: LanguageConfig, updates: Updates, scale: number) {
  const stacks = [...expertStacksOf(baseSpecsOf(model)).values()].filter(({ name }) => updates.has(name));
  const ranks = new Map<string, number>();
  for (const { name, projection } of stacks) {
    const rank = updates.get(name)!.reduce((sum, { a }) => sum + a.shape[1]!, 0);
    ranks.set(projection, Math.max(rank, ranks.get(projection) ?? 0));
  }
  const transposed = transposer();
  const tensors = new Map<string, TensorSource>();
  for (const stack of stacks) {
    const { name, module, projection } = stack;
    const view = peftViewOf(model, stack);
    const own = updates.get(name)!.map(view.convert);
    const { a, b } = toPeftFactors(view.stack, own, { rank: ranks.get(projection)!, scale }, transposed);
    // PEFT nests one wrapper per parameter. That of `down_proj` is the outer one.
    const layer = projection !== 'down_proj' && updates.has(`${module}.down_proj`) ? `${module}.base_layer` : module;
    tensors.set(loraName(layer, 'A'), a).set(loraName(layer, 'B'), b);
  }
  const pattern = (factor: number) =>
    Object.fromEntries([...ranks].map(([projection, rank]) => [`experts.${projection}`, factor * rank]));
  const config = {
    target_parameters: Object.keys(pattern(1)),
    rank_pattern: pattern(1),
    alpha_pattern: pattern(scale),
  };
  return { tensors, config: stacks.length > 0 ? config : {} };
}

/** The config keys that name a base, given as a folder or as `OWNER/NAME[@REVISION]`. */
export function baseReference(base: string): Readonly<Record<string, string>> {
  const [name, revision] = path.isAbsolute(base) ? [base] : base.split('@');
  return { base_model_name_or_path: name!, ...(revision !== undefined && { revision }) };
}

/**
 * Where the text model lies in the loaded base. PEFT skips tensors under another prefix with only a warning, so a
 * checkpoint that loads both with and without its wrapper gets each tensor under both names.
 */
function rootsOf(model: LanguageConfig, { layout }: Origin): readonly string[] {
  if (!needsPyTorch(model) || layout === undefined || !isWrapper(layout.config)) return ['model.'];
  return ['model.language_model.', ...(modelTypeOf(model).wrapperLoadsAsText === true ? ['model.'] : [])];
}

type Updates = ReadonlyMap<string, readonly LowRankUpdate[]>;

/**
 * How the trained model differs from the model below all adapters: low-rank updates of linear layers and of experts,
 * whole parameters, and the rows `tokenIds` of `tables`.
 */
function changesOf(model: LanguageConfig, parameters: ParameterArrays, { adapters }: Origin) {
  const specs = baseSpecsOf(model);
  const changed = specs.filter(({ name, frozen }) => frozen !== true || adapters?.changes.get(name) === 'replaced');
  const lora = model.lora!;
  const tokenIds = [...new Set([...(adapters?.tokenIds ?? []), ...(lora.tokenRows?.ids ?? [])])].sort((a, b) => a - b);
  const withRows = specs.filter(({ name }) => tokenIds.length > 0 && (name === HEAD || TOKEN_EMBEDDING.test(name)));
  // PEFT would tie the rows of a head that an earlier adapter has untied.
  const mayBeUntied = withRows.some(({ name }) => adapters?.changes.has(name));
  const modules = new Set([...changed, ...(mayBeUntied ? withRows : [])].map(({ name }) => moduleOf(name)));
  const stacks = expertStacksOf(specs);
  const trainedExperts = expertUpdatesOf(specs, lora.experts, lora.alpha / lora.rank, parameters);
  const isTied = !specs.some(({ name }) => name === HEAD);
  const updates = new Map<string, readonly LowRankUpdate[]>();
  const ofExperts = new Map<string, readonly LowRankUpdate[]>();
  const whole = new Map<string, TensorSource>();
  const tables = new Map<string, TensorSource>();
  for (const spec of specs) {
    const { name } = spec;
    const own = trainedExperts.get(name) ?? updateOf(spec, lora, parameters);
    const earlier = adapters?.changes.get(name) ?? [];
    const isWhole = earlier === 'replaced' || modules.has(moduleOf(name));
    const all = [...(isWhole ? [] : earlier), ...(own === undefined ? [] : [own])];
    if (all.length > 0) (stacks.has(name) ? ofExperts : updates).set(name, all);
    if (isWhole || withRows.includes(spec))
      (isWhole ? whole : tables).set(name, mergedTable(spec, lora.tokenRows, parameters));
    // PEFT replaces each saved module by a copy, so a tied head needs its own.
    if (isWhole && isTied && TOKEN_EMBEDDING.test(name)) whole.set(HEAD, whole.get(name)!);
  }
  return { updates, ofExperts, whole, tokenIds, tables };
}

const baseSpecsOf = (model: ModelConfig): readonly ParameterSpec[] =>
  parametersOf(model).filter(({ name }) => !/\.lora_(A|B|tokens)\./.test(name));

function updateOf(
  { name, shape, role, layout }: ParameterSpec,
  lora: LoraConfig,
  parameters: ParameterArrays,
): LowRankUpdate | undefined {
  const layer = moduleOf(name);
  if (role !== 'matrix' || !loraTargets(lora, layer) || !parameters.has(loraName(layer, 'A'))) return undefined;
  const [outputs, inputs] = (layout === 'out-in' ? shape : shape.toReversed()) as readonly [number, number];
  return {
    a: sourceOf(parameters, loraName(layer, 'A'), [lora.rank, inputs]),
    b: sourceOf(parameters, loraName(layer, 'B'), [outputs, lora.rank]),
    scale: lora.alpha / lora.rank,
  };
}

/**
 * Loads a plain LoRA adapter without merging it.
 *
 * @returns the model with its adapters, and the adapters' weights
 * @throws HelioError HELIO-3001 if files are missing or damaged, or do not match the base
 */
export function loadAdapter(
  folder: string,
  base: LanguageConfig,
): { readonly model: LanguageConfig; readonly parameters: ParameterArrays } {
  const configFile = path.join(folder, 'adapter_config.json');
  const model: LanguageConfig = { ...base, lora: readLora(configFile) };
  const file = path.join(folder, 'adapter_model.safetensors');
  const opened = openSafetensors(file);
  try {
    const parameters = new Map<string, Float32Array>();
    const wanted = trainable(parametersOf(model));
    for (const { name, shape } of wanted) {
      const found = opened.shapes.get(PREFIX + name);
      if (found === undefined) throw unusableModel(file, `it has no ${PREFIX + name}`);
      if (found.join() !== shape.join())
        throw unusableModel(file, `${name} is [${found.join(', ')}], and the base needs [${shape.join(', ')}]`);
      parameters.set(name, opened.read(PREFIX + name));
    }
    const known = new Set(wanted.map(({ name }) => PREFIX + name));
    const surplus = [...opened.shapes.keys()].filter((name) => !known.has(name));
    if (surplus.length > 0) throw unusableModel(file, `${surplus.slice(0, 5).join(', ')} do not belong to the base`);
    return { model, parameters };
  } finally {
    opened.close();
  }
}

function readLora(file: string): LoraConfig {
  let config: Readonly<Record<string, unknown>>;
  try {
    config = JSON.parse(readFileSync(file, 'utf8')) as Readonly<Record<string, unknown>>;
  } catch (error) {
    throw unusableModel(file, `it cannot be read (${error instanceof Error ? error.message : String(error)})`);
  }
  const {
    peft_type: type,
    r: rank,
    lora_alpha: alpha,
    target_modules: targets,
    use_rslora: rs,
    use_dora: dora,
  } = config;
  const patterned = [config.rank_pattern, config.alpha_pattern].some(
    (p) => Object.keys((p as object | null) ?? {}).length > 0,
  );
  if (type !== 'LORA' || rs === true || dora === true || patterned)
    throw unusableModel(file, 'it is not a plain LoRA adapter');
  if (!Number.isSafeInteger(rank) || Number(rank) < 1 || typeof alpha !== 'number' || !Array.isArray(targets))
    throw unusableModel(file, 'r, lora_alpha or target_modules is missing');
  return { rank: Number(rank), alpha, targets: targets.map(String) };
}

/**
 * Merges the adapters, W + (alpha / rank) · B · A, and the token rows into the base. Each tensor is computed when read.
 * @param keepsHalf round each sum to the 16-bit type of its base matrix, as PEFT does; otherwise sums are float32
 */
export function mergeAdapters(model: ModelConfig, parameters: ParameterArrays, keepsHalf = false): ParameterArrays {
  const lora = loraOf(model);
  if (lora === undefined) return parameters;
  const add = keepsHalf ? withRoundedUpdate : withFloatUpdate;
  const specs = baseSpecsOf(model);
  const stacks = expertStacksOf(specs);
  const experts = expertUpdatesOf(specs, lora.experts, lora.alpha / lora.rank, parameters);
  const merged = specs.map((spec) => {
    const own = mergedTable(spec, lora.tokenRows, parameters, keepsHalf);
    if (experts.has(spec.name))
      return [spec.name, withExpertUpdate(own, stacks.get(spec.name)!, experts.get(spec.name)!, add)] as const;
    const update = updateOf(spec, lora, parameters);
    return [spec.name, update === undefined ? own : add(own, spec.layout === 'out-in', update)] as const;
  });
  return new LazyArrays(new Map(merged));
}
