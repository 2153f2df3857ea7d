import { existsSync } from 'node:fs';
import path from 'node:path';
import { parsedFile } from '../../util/parsed-files.ts';
import type { ParameterSpec } from '../tensor/parameters.ts';
import { openSafetensors } from '../tensor/safetensors-file.ts';
import { readRow, withRows } from '../tensor/table-rows.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';
import { haveEqualValues } from '../tensor/tensor-views.ts';
import {
  ADAPTER_WEIGHTS,
  type AdapterConfig,
  PEFT_PREFIX,
  readAdapterConfig,
  TOKEN_ROWS,
  unusableAdapter,
} from './adapter-config.ts';
import { isSharedKeyValue } from './checkpoint-layout.ts';
import { unusableModel } from './config-reader.ts';
import { type ExpertStack, expertStacksOf, fromPeftFactors, transposer, withExpertUpdate } from './expert-lora.ts';
import { peftViewOf } from './flipped-experts.ts';
import type { OpenedModel } from './hugging-face.ts';
import { type LowRankUpdate, withRowNorms, withUpdate } from './low-rank.ts';
import { isLanguage, type LanguageConfig, needsPyTorch, parametersOf } from './model.ts';
import { type Change, OpenedArrays, originOf } from './origin.ts';
import { describeTensors } from './tensor-shapes.ts';
import { HEAD, parameterName, TOKEN_EMBEDDING } from './transformers.ts';
import { resized } from './vocabulary.ts';

const TRAINED_QUANTIZED = 'It was trained on a quantized base, so its loss may differ: see its adapter_base.md.';

/** Merges a PEFT adapter into an opened model, lazily. The result computes what `PeftModel` does. */

/** The tensors that an adapter holds for one parameter. */
interface Patch {
  /** The module's name in the adapter. */
  readonly module: string;
  A?: TensorSource;
  B?: TensorSource;
  /** DoRA's row norms. */
  magnitude_vector?: TensorSource;
  /** A new value: of `modules_to_save`, a trained bias or a resized embedding. */
  whole?: TensorSource;
  /** New values of the rows of `trainable_token_indices`. */
  rows?: TensorSource;
}

const LORA_TENSOR = /^(.+)\.lora_(?:embedding_)?(A|B|magnitude_vector)(?:\.weight)?$/;
const OUTSIDE_TEXT_MODEL = /(^|\.)(visual|(vision|audio)_\w+|embed_(vision|audio)|multi_modal_projector)\./;

/**
 * @param baseName Hub name or absolute folder of `base`
 * @returns a model whose `close` also closes `base`
 * @throws HelioError HELIO-3001 if the adapter is damaged or unsupported, or does not fit the base
 */
export function applyAdapter(folder: string, base: OpenedModel, baseName: string): OpenedModel {
  const config = readAdapterConfig(folder);
  const { model } = base;
  if (!isLanguage(model)) throw unusableModel(folder, `its base ${baseName} is not a language model`);
  if (!existsSync(path.join(folder, ADAPTER_WEIGHTS)))
    throw unusableAdapter(folder, `it has no ${ADAPTER_WEIGHTS}, and pickled weights are not supported`);
  const file = openSafetensors(path.join(folder, ADAPTER_WEIGHTS));
  try {
    const specs = new Map(parametersOf(model).map((spec) => [spec.name, spec]));
    const embedding = [...specs.values()].find(({ name }) => TOKEN_EMBEDDING.test(name))!;
    const sources = new Map(base.parameters.sources);
    const wasTied = !sources.has(HEAD);
    // PEFT adapts the two ends of a tied model separately.
    if (wasTied) sources.set(HEAD, sources.get(embedding.name)!);
    specs.set(HEAD, { ...embedding, name: HEAD });
    const origin = originOf(base.parameters);
    const changes = new Map<string, Change>(origin.adapters?.changes);
    if (wasTied && changes.has(embedding.name)) changes.set(HEAD, 'replaced');
    const { patches, skipped } = patchesOf(file.tensors, model, specs, config, folder);
    const [stacks, transposed] = [expertStacksOf([...specs.values()]), transposer()];
    for (const [name, patch] of patches) {
      if (Object.keys(patch).every((key) => key === 'module' || key === 'rows')) continue;
      const { source, update } = stacks.has(name)
        ? patchedExperts(model, sources.get(name)!, stacks.get(name)!, patch, config, folder, transposed)
        : patched(sources.get(name)!, specs.get(name)!, patch, config, folder);
      const earlier = changes.get(name) ?? [];
      sources.set(name, source);
      changes.set(name, update === undefined || earlier === 'replaced' ? 'replaced' : [...earlier, update]);
    }
    const isShared = sources.get(HEAD) === sources.get(embedding.name);
    const tokenIds = new Set(origin.adapters?.tokenIds);
    for (const name of [embedding.name, HEAD]) {
      const isEmbedding = name === embedding.name;
      // PEFT stores the rows of a tied head once, with the embedding.
      const follows = wasTied && !isEmbedding && patches.get(HEAD)?.rows === undefined;
      const patch = patches.get(follows ? embedding.name : name);
      if (patch?.rows === undefined) continue;
      const ids = config.tokenIdsOf(patch.module, isEmbedding || wasTied) ?? [];
      sources.set(
        name,
        follows && isShared ? sources.get(embedding.name)! : withTokenRows(sources.get(name)!, ids, patch, folder),
      );
      for (const id of ids) tokenIds.add(id);
    }
    const [table, head] = [sources.get(embedding.name)!, sources.get(HEAD)!];
    const areEqual = () => parsedFile(path.join(folder, ADAPTER_WEIGHTS), () => haveEqualValues(table, head), 'tied');
    const tied = wasTied && ((config.keepsTied && !patches.has(HEAD)) || areEqual());
    if (wasTied && !tied && tokenIds.size > 0) changes.set(HEAD, 'replaced');
    if (tied) sources.delete(HEAD);
    else if (head.shape[0] !== table.shape[0])
      throw unusableAdapter(folder, `its embedding has ${table.shape[0]} tokens, but the head has ${head.shape[0]}`);
    const unused = `The adapter has ${describeTensors(skipped)} that the text model does not use. Exports leave them out.`;
    return {
      model: resized(model, sources),
      parameters: new OpenedArrays(sources, {
        ...origin,
        adapters: { base: origin.adapters?.base ?? baseName, changes, tokenIds: [...tokenIds] },
      }),
      notices: [
        `The adapter is merged into its base ${baseName}.`,
        ...(existsSync(path.join(folder, 'adapter_base.md')) ? [TRAINED_QUANTIZED] : []),
        ...(base.notices ?? []),
        ...(skipped.length > 0 ? [unused] : []),
      ],
      close() {
        file.close();
        base.close();
      },
    };
  } catch (error) {
    file.close();
    throw error;
  }
}

/** Groups an adapter's tensors by the parameter of the text model that they change. */
function patchesOf(
  tensors: ReadonlyMap<string, TensorSource>,
  model: LanguageConfig,
  specs: ReadonlyMap<string, ParameterSpec>,
  config: AdapterConfig,
  folder: string,
) {
  const patches = new Map<string, Patch>();
  const skipped: string[] = [];
  for (const [key, tensor] of tensors) {
    const stored = key.replace(PEFT_PREFIX, '').replace(/\.(base_layer|modules_to_save|token_adapter)(?=\.)/g, '');
    const ofRows = key.endsWith(TOKEN_ROWS) ? 'rows' : 'whole';
    const [, module = stored.replace(/\.\w+$/, ''), part = ofRows] = LORA_TENSOR.exec(stored) ?? [];
    const own = part === 'whole' ? stored : `${module}.${parameterIn(module, key, config)}`;
    const plain = own
      .replace(/^(language_model\.lm_head|embed_out)\./, 'lm_head.')
      .replace(/^(model\.language_model|language_model\.model)\./, 'model.');
    const name = specs.has(plain) || !needsPyTorch(model) ? plain : parameterName(model, plain);
    if (specs.has(name) && tensor.stored === undefined)
      patches.set(name, { ...patches.get(name), module, [part]: tensor });
    else if (
      name.includes('.original_module.') ||
      OUTSIDE_TEXT_MODEL.test(name) ||
      (needsPyTorch(model) && isSharedKeyValue(model, name))
    )
      skipped.push(stored);
    else throw unusableAdapter(folder, `${key} matches no weight of its base`);
  }
  if (patches.size === 0)
    throw unusableModel(
      folder,
      `${ADAPTER_WEIGHTS} has no tensor for the text model`,
      'Save the adapter again, or name its base.',
    );
  return { patches, skipped };
}

/** The parameter of `module` that the adapter's tensor `key` changes. PEFT nests one wrapper per stack of experts. */
function parameterIn(module: string, key: string, config: AdapterConfig): string {
  if (!module.endsWith('.experts')) return 'weight';
  const outerFirst = ['down_proj', 'gate_up_proj', 'up_proj'].filter((name) =>
    config.targetsParameter(`${module}.${name}`),
  );
  return outerFirst[key.split('.base_layer').length - 1] ?? 'weight';
}

/** @returns the new value, and `update` if a linear layer's low-rank update is the whole change */
function patched(
  before: TensorSource,
  { name, shape, role, layout }: ParameterSpec,
  { module, A: a, B: b, magnitude_vector: norms, whole }: Patch,
  config: AdapterConfig,
  folder: string,
): { readonly source: TensorSource; readonly update?: LowRankUpdate } {
  const mayResize = name === HEAD || TOKEN_EMBEDDING.test(name);
  const start =
    whole === undefined ? before : shaped(name, whole, mayResize ? [whole.shape[0]!, shape[1]!] : shape, folder);
  if (a === undefined && b === undefined && norms === undefined) return { source: start };
  const outFirst = name === HEAD || (role === 'matrix' && layout === 'out-in');
  if (shape.length !== 2 || (norms !== undefined && !outFirst))
    throw unusableAdapter(folder, `it adapts ${module}, which is not an nn.Linear`);
  const [outputs, inputs] = (outFirst ? start.shape : start.shape.toReversed()) as readonly [number, number];
  const rank = a?.shape[0] || 1;
  const update = {
    a: shaped(`${module}.lora_A`, a, [rank, inputs], folder),
    b: shaped(`${module}.lora_B`, b, [outputs, rank], folder),
    scale: config.scaleOf(module, rank),
  };
  const source = withUpdate(start, outFirst, update);
  if (norms !== undefined || config.isDora)
    return { source: withRowNorms(source, shaped(`${module}.lora_magnitude_vector`, norms, [outputs], folder)) };
  return role === 'matrix' && whole === undefined ? { source, update } : { source };
}

/** @param transposed see `fromPeftFactors` */
function patchedExperts(
  model: LanguageConfig,
  before: TensorSource,
  stack: ExpertStack,
  { module, A: a, B: b, whole }: Patch,
  config: AdapterConfig,
  folder: string,
  transposed: ReturnType<typeof transposer>,
): { readonly source: TensorSource; readonly update?: LowRankUpdate } {
  const start = whole === undefined ? before : shaped(stack.name, whole, before.shape, folder);
  if (a === undefined && b === undefined) return { source: start };
  const view = peftViewOf(model, stack);
  const { experts, inputs, outputs, projection } = view.stack;
  const rank = Math.ceil((a?.shape[0] || 1) / experts);
  const stored = {
    a: shaped(`lora_A of ${stack.name}`, a, [experts * rank, inputs], folder),
    b: shaped(`lora_B of ${stack.name}`, b, [outputs, rank * experts], folder),
    scale: config.scaleOf(`${module}.${projection}`, rank),
  };
  const update = view.convert(fromPeftFactors(view.stack, stored, transposed));
  return { source: withExpertUpdate(start, stack, update, withUpdate), ...(whole === undefined && { update }) };
}

/** Sets the rows of `trainable_token_indices`. Those beyond the table extend it. */
function withTokenRows(table: TensorSource, ids: readonly number[], { module, rows }: Patch, folder: string) {
  const [stored, width] = table.shape as readonly [number, number];
  const values = shaped(`${module}.${TOKEN_ROWS}`, rows, [ids.length, width], folder);
  const beyond = ids.filter((id) => id >= stored);
  if (beyond.some((id) => id >= stored + beyond.length))
    throw unusableAdapter(folder, `it extends the ${stored} rows of ${module}, but does not hold all new rows`);
  return withRows({ shape: table.shape, read: (begin, end) => table.read(begin, end) }, ids, (i) => readRow(values, i));
}

function shaped(what: string, tensor: TensorSource | undefined, wanted: readonly number[], folder: string) {
  if (tensor?.shape.join() === wanted.join()) return tensor;
  throw unusableModel(
    folder,
    `${what} is ${tensor === undefined ? 'missing' : `[${tensor.shape.join(', ')}]`}, and the base needs [${wanted.join(', ')}]`,
    'Check that base_model_name_or_path names the model that the adapter was trained on.',
  );
}
