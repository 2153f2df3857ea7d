import { createHash } from 'node:crypto';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { ModelDescription, SavedTensor } from '../../../../exchange/protocol/model-description.ts';
import { elementsOf } from '../../../../ml/tensor/parameters.ts';
import type { TensorSource } from '../../../../ml/tensor/tensor-source.ts';
import { tryParseJson } from '../../../../util/attempt.ts';
import { HelioError } from '../../../../util/errors.ts';
import { abbreviatedList } from '../../../../util/format.ts';
import type { Weights } from './open-model.ts';

/** Decides where the initial value of each tensor of an island's model comes from: `model.weights`, or that island. */

export interface MatchedTensor extends SavedTensor {
  /** The tensor's name in `model.weights`, or undefined if the first island uploads it. */
  readonly source?: string | undefined;
}

/** A description whose `saved` lists exactly the tensors of the result. */
export interface MatchedModel extends Omit<ModelDescription, 'saved'> {
  readonly saved: readonly MatchedTensor[];
  readonly notices: readonly string[];
}

/** @throws HelioError HELIO-4006 if the island's model or its frozen tensors do not match the weights */
export async function matchWeights(description: ModelDescription, weights: Weights | undefined): Promise<MatchedModel> {
  const isAdapter = weights?.beside.has('adapter_config.json') === true;
  // Base tensors cannot be compared unless the host has the base model.
  const tensors = description.saved.filter(({ base }) => base === undefined || (weights !== undefined && !isAdapter));
  if (weights === undefined) return { ...description, saved: tensors, notices: [] };
  if (isAdapter) requireSameAdapter(description, weights);

  const sources = await findSources(tensors, weights.tensors);
  const foundTies = new Set(tensors.flatMap(({ name, tied }) => (sources.has(name) ? (tied ?? []) : [])));
  const matched = tensors
    .filter(({ name, tied }) => sources.has(name) || tied === undefined || !foundTies.has(tied))
    .map((tensor): MatchedTensor => ({ ...tensor, source: sources.get(tensor.name) }));
  const used = new Set(sources.values());
  const added = matched.filter(({ source }) => source === undefined);
  const ownNames = new Set(matched.flatMap(namesOf));
  const unused = [...weights.tensors.keys()].filter((name) => !used.has(name) && !ownNames.has(name));
  requireSameModel(matched, weights.tensors, unused);
  return {
    ...description,
    saved: matched.filter(({ base, source }) => base === undefined || source === undefined),
    notices: [
      ...notice(
        added.map(({ name }) => name),
        'not in model.weights with the same shape, so the first island uploaded their initial values',
      ),
      ...notice(unused, "in model.weights but not in the islands' model, so the result omits them"),
    ],
  };
}

const namesOf = ({ name, aliases = [] }: MatchedTensor): readonly string[] => [name, ...aliases];

const notice = (names: readonly string[], what: string): readonly string[] =>
  names.length === 0 ? [] : [`Tensors that are ${what} (${names.length}): ${abbreviatedList(names)}.`];

/**
 * Matches tensors by name and shape, then the rest by content, because a wrapper may have renamed them.
 * @returns a map from the island's names to the names in the weights
 */
async function findSources(
  tensors: readonly SavedTensor[],
  weights: Weights['tensors'],
): Promise<ReadonlyMap<string, string>> {
  const sources = new Map<string, string>();
  for (const { name, shape, aliases = [], tensor, local, sha256 } of tensors) {
    const source = [name, ...aliases].find((each) => weights.get(each)?.shape.join() === shape.join());
    if (source === undefined) continue;
    const found = weights.get(source)!;
    if (tensor !== undefined && found.stored !== undefined)
      throw refusal(`${source} is of type ${found.stored.type} in model.weights, and is trained here`, SAME_FILES);
    if (tensor === undefined && local === undefined && (await sha256Of(found)) !== sha256)
      throw refusal(
        `${source} is not trained on this island, and its values differ from those in model.weights`,
        'Load the same weights as the host, in their own precision or in float32.',
      );
    sources.set(name, source);
  }
  const left = tensors.filter(({ name }) => !sources.has(name));
  const [used, shapes] = [new Set(sources.values()), new Set(left.map(({ shape }) => shape.join()))];
  const byContent = new Map<string, string[]>();
  for (const [name, source] of weights) {
    if (used.has(name) || !shapes.has(source.shape.join())) continue;
    const key = `${source.shape.join()} ${await sha256Of(source)}`;
    if (!byContent.has(key)) byContent.set(key, []);
    byContent.get(key)!.push(name);
  }
  for (const { name, shape, sha256 } of left) {
    const source = byContent.get(`${shape.join()} ${sha256}`)?.shift();
    if (source !== undefined) sources.set(name, source);
  }
  return sources;
}

const SAME_FILES = 'Load the model from the same files as the host, or remove model.weights from the run file.';

/** Checks the model against the weights: a new head or adapter is allowed, a different width or depth is not. */
function requireSameModel(
  matched: readonly MatchedTensor[],
  weights: Weights['tensors'],
  unused: readonly string[],
): void {
  const sum = (all: Iterable<{ readonly shape: readonly number[] }>): number =>
    [...all].reduce((total, tensor) => total + elementsOf(tensor), 0);
  const found = matched.filter(({ source }) => source !== undefined);
  const added = matched.filter(({ source }) => source === undefined);
  const difference = (tensor: MatchedTensor): string => {
    const other = namesOf(tensor).flatMap((name) => weights.get(name) ?? [])[0];
    const there = other === undefined ? 'is missing' : `is ${other.shape.join(' × ')}`;
    return `${tensor.name} ${there} in model.weights, and is ${tensor.shape.join(' × ')} on this island`;
  };
  if (2 * sum(found) < Math.min(sum(matched), sum(weights.values())))
    throw refusal(`Less than half of the model is in model.weights: ${difference(added[0]!)}`, SAME_FILES);

  const anyLayer = (name: string): string => name.replaceAll(/\d+/g, '#');
  const repeated = new Set(found.flatMap(({ name, source }) => [anyLayer(name), anyLayer(source!)]));
  const extra = added.find((each) => repeated.has(anyLayer(each.name)) && !namesOf(each).some((n) => weights.has(n)));
  // A fused tensor of a base model cannot be loaded from an adapter file.
  const lacking = extra ?? added.find(({ base, view }) => base !== undefined && view !== undefined);
  if (lacking !== undefined) throw refusal(difference(lacking), SAME_FILES);
  const surplus = unused.find((name) => repeated.has(anyLayer(name)));
  if (surplus !== undefined) throw refusal(`${surplus} is in model.weights, and is missing on this island`, SAME_FILES);
}

function requireSameAdapter({ files }: ModelDescription, { beside }: Weights): void {
  const own = files['adapter_config.json'];
  if (own === undefined)
    throw refusal('model.weights is a PEFT adapter, and this island has none', 'Load it: PeftModel.from_pretrained.');
  const [here, there] = [own, Buffer.from(beside.get('adapter_config.json')!).toString()].map(jsonObjectOf);
  for (const key of ['peft_type', 'r', 'lora_alpha', 'use_rslora', 'use_dora', 'alpha_pattern']) {
    const [a, b] = [JSON.stringify(here![key]), JSON.stringify(there![key])];
    if (a !== undefined && b !== undefined && a !== b)
      throw refusal(`The adapter's ${key} is ${b} in model.weights, and ${a} on this island`, SAME_FILES);
  }
}

/** Parses `text` as a JSON object. Invalid JSON gives an empty object. */
export function jsonObjectOf(text: string): Readonly<Record<string, unknown>> {
  return Object(tryParseJson(text)) as Readonly<Record<string, unknown>>;
}

/** Elements or bytes hashed before yielding to the event loop. */
const HASH_CHUNK = 2 ** 22;

async function sha256Of(source: TensorSource): Promise<string> {
  const hash = createHash('sha256');
  const { stored } = source;
  const length = stored?.byteLength ?? elementsOf(source);
  for (let at = 0; at < length; at += HASH_CHUNK) {
    hash.update((stored ?? source).read(at, Math.min(length, at + HASH_CHUNK)));
    await nextTurn();
  }
  return hash.digest('hex');
}

const refusal = (what: string, remedy: string): HelioError => new HelioError('HELIO-4006', `${what}.`, remedy);
