import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import {
  DESCRIPTION_KEY,
  descriptionFault,
  type ModelDescription,
  modelDescriptionSchema,
} from '../../../../exchange/protocol/model-description.ts';
import type { Safetensors } from '../../../../ml/tensor/safetensors.ts';
import { lazySources, type TensorSource } from '../../../../ml/tensor/tensor-source.ts';
import { HelioError } from '../../../../util/errors.ts';
import { parsedFile } from '../../../../util/parsed-files.ts';
import { layoutOf } from './exchanged-tensors.ts';
import { jsonObjectOf, type MatchedModel, type MatchedTensor } from './match-weights.ts';
import type { OpenedExternal, Weights } from './open-model.ts';
import { joinViews, viewOf } from './tensor-views.ts';

/** Converts between the tensors that islands exchange and those that their library saves, as the first island described them. */

/** @throws HelioError HELIO-3001 when the file has no description, or an inconsistent one */
export function descriptionIn({ metadata }: Safetensors): ModelDescription {
  const { data, error } = modelDescriptionSchema.safeParse(jsonObjectOf(metadata[DESCRIPTION_KEY] ?? ''));
  const [issue] = error?.issues ?? [];
  const fault = data === undefined ? `${issue!.path.join('.')}: ${issue!.message}` : descriptionFault(data);
  if (fault === undefined) return data!;
  throw new HelioError(
    'HELIO-3001',
    `The description of the model cannot be used: ${fault}.`,
    'Install the same version of Heliotrope on the island and the host.',
  );
}

/** @throws HelioError HELIO-3001 if a matched tensor is no longer in its file */
export function openDescribed(
  model: MatchedModel,
  uploaded: Safetensors,
  weights: Weights | undefined,
): OpenedExternal {
  const initial = ({ name, shape, source }: MatchedTensor): TensorSource => {
    const found = source === undefined ? uploaded.tensors.get(name) : weights?.tensors.get(source);
    if (found?.shape.join() === shape.join()) return found;
    throw new HelioError(
      'HELIO-3001',
      `${source === undefined ? "The first island's model" : 'model.weights'} has no ${source ?? name} of shape [${shape.join(', ')}].`,
      'Restore the files that the run started with.',
    );
  };
  const parts = Map.groupBy(model.saved, ({ tensor }) => tensor);
  const lazy = lazySources();
  const exchanged = model.exchanged.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  const sources = new Map(
    exchanged.map(({ name, shape }): [string, TensorSource] => {
      const own = parts.get(name)!.map((part) => ({ ...part, values: initial(part) }));
      const quantized = own.find(({ values }) => values.stored !== undefined);
      if (quantized !== undefined)
        throw new HelioError(
          'HELIO-3001',
          `${quantized.name} is exchanged but is not a floating-point tensor.`,
          'Send it as float32.',
        );
      const whole = own.find(({ view }) => view === undefined);
      return [name, whole === undefined ? joinViews(shape, own, lazy) : { ...whole.values, shape }];
    }),
  );
  const layouts = exchanged.map(({ name, statistic }) => ({
    ...layoutOf(name, sources.get(name)!),
    ...(statistic && { statistic }),
  }));
  const kept = new Map((parts.get(undefined) ?? []).map((tensor) => [tensor.name, initial(tensor)]));
  const { beside, notices } = companionFilesOf(model, weights);
  return {
    tensors: layouts.filter(({ statistic }) => statistic === undefined),
    statistics: layouts.filter(({ statistic }) => statistic !== undefined),
    sources,
    kept,
    beside,
    notices: [...model.notices, ...notices],
    close() {
      uploaded.close();
      weights?.close();
    },
  };
}

/** The tensors of the saved model that come from training: those that islands exchange, or views of them. */
export function savedFrom(
  { saved }: MatchedModel,
  exchanged: ReadonlyMap<string, TensorSource>,
): ReadonlyMap<string, TensorSource> {
  const lazy = lazySources();
  return new Map(
    saved.flatMap((part): [string, TensorSource][] => {
      const { name, shape, tensor, view } = part;
      if (tensor === undefined) return [];
      const source = exchanged.get(tensor)!;
      return [[name, view === undefined ? { ...source, shape } : viewOf(source, part, lazy)]];
    }),
  );
}

/** Keys of config.json that describe how the model was saved or used, not its architecture. */
const BOOKKEEPING = new Set([
  '_name_or_path',
  'transformers_version',
  'dtype',
  'torch_dtype',
  'use_cache',
  'pretrained_cfg',
]);

/** The companion files of `model.weights`, or the island's if those are missing or describe a different model. */
export function companionFilesOf(
  model: MatchedModel,
  weights: Weights | undefined,
): Pick<OpenedExternal, 'beside' | 'notices'> {
  const given = Object.entries(model.files).map(([name, text]) => [name, Buffer.from(text)] as const);
  const beside = new Map<string, Uint8Array>([...given, ...(weights?.beside ?? [])]);
  const replace = (name: keyof MatchedModel['files']): unknown => beside.set(name, Buffer.from(model.files[name]!));
  if (model.format === 'peft') {
    // With a config.json present, `from_pretrained` would treat the folder as the base model.
    beside.delete('config.json');
    replace('adapter_config.json');
    return { beside, notices: [] };
  }
  const [own, stored] = [model.files['config.json'], weights?.beside.get('config.json')];
  if (own === undefined || stored === undefined) return { beside, notices: [] };
  const compare = () => compareConfigs(own, Buffer.from(stored).toString());
  const { differing, isExtended } =
    weights?.place === undefined ? compare() : parsedFile(path.join(weights.place, 'config.json'), compare, own);
  if (differing.length > 0 || isExtended) replace('config.json');
  const what = `The result has the islands' config.json, which differs from that of model.weights in ${differing.join(', ')}.`;
  return { beside, notices: differing.length > 0 ? [what] : [] };
}

function compareConfigs(ofIsland: string, ofWeights: string) {
  const [here, there] = [jsonObjectOf(ofIsland), jsonObjectOf(ofWeights)];
  const keys = Object.keys(here).filter((key) => !BOOKKEEPING.has(key));
  return {
    differing: keys.filter((key) => Object.hasOwn(there, key) && !isDeepStrictEqual(here[key], there[key])),
    // A key missing from the file takes the library's default, which may differ from the island's value.
    isExtended: keys.some((key) => !Object.hasOwn(there, key)),
  };
}
