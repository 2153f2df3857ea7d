/**
 * A pretrained model of `transformers` with a head that classifies or scores texts or images. Only the PyTorch engine
 * computes it (`builtin/models/task_model.py`). This side knows its tensors, under the names of the model's `state_dict()`.
 */
import type { PredictionTask } from '../../data/examples.ts';
import { HelioError } from '../../util/errors.ts';
import type { ParameterSpec } from '../tensor/parameters.ts';
import type { ExampleFamily } from './family.ts';
import { type LoraConfig, moduleOf, withLora } from './lora.ts';
import { blockOf, expandShapes } from './tensor-shapes.ts';
import type { JsonObject } from './text-config.ts';

const BACKBONE = ['embedding', 'linear', 'transposed', 'matrix', 'kernel', 'vector', 'statistics'] as const;
type Group = (typeof BACKBONE)[number] | 'constant' | 'head';

/** A job's `model.classifier`, whose schema explains the fields. */
export interface Classifier {
  readonly input: 'text' | 'images';
  readonly labels: string[];
  readonly className: string;
  readonly outputLayer: string;
  readonly tensors: Partial<Record<Group, Record<string, number[]>>>;
  readonly storedNames: Record<string, string>;
  readonly flop: number;
  readonly activations: number;
}

export interface ClassifierConfig extends Classifier {
  readonly architecture: 'classifier';
  /** The base's safe config, without its labels. */
  readonly config: JsonObject;
  readonly task: PredictionTask;
  readonly outputs: number;
  /** Of one example: [3, height, width], or the row of `data/labeled/text-rows.ts`. */
  readonly shape: readonly number[];
  readonly lora?: LoraConfig;
  readonly headOnly: boolean;
}

export const tensorsIn = ({ tensors }: Classifier, group: Group): ReturnType<typeof expandShapes> =>
  expandShapes(tensors[group] ?? {});

/** The standard deviation with which `transformers` initializes most models. */
const HEAD_DEVIATION = 0.02;

/** The output layer starts at zero, so its first gradients do not disturb the backbone. */
function headSpec({ outputLayer }: Classifier, name: string, shape: readonly number[]): ParameterSpec {
  const isZero = moduleOf(name) === outputLayer || name.endsWith('bias');
  const initial = isZero ? 'zeros' : shape.length === 1 ? 'ones' : { normal: HEAD_DEVIATION };
  return { name, shape, initial, role: shape.length === 1 ? 'vector' : 'embedding' };
}

function backboneSpecs(model: Classifier, group: (typeof BACKBONE)[number]): readonly ParameterSpec[] {
  return tensorsIn(model, group).map(([name, shape]) => ({
    name,
    shape,
    // Values always come from the base model.
    initial: 'zeros',
    role: group === 'linear' || group === 'transposed' ? 'matrix' : group === 'statistics' ? 'vector' : group,
    layout: group === 'transposed' ? 'in-out' : 'out-in',
    ...(group === 'statistics' && { frozen: true }),
  }));
}

function parameters(model: ClassifierConfig): readonly ParameterSpec[] {
  const backbone = BACKBONE.flatMap((group) => backboneSpecs(model, group)).sort(
    (a, b) => blockOf(a.name) - blockOf(b.name),
  );
  const head = tensorsIn(model, 'head').map(([name, shape]) => headSpec(model, name, shape));
  if (model.lora !== undefined) return [...withLora(backbone, model.lora), ...head];
  return [...(model.headOnly ? backbone.map((spec) => ({ ...spec, frozen: true })) : backbone), ...head];
}

const onlyInPyTorch = (): never => {
  throw new HelioError(
    'HELIO-4006',
    'The embedded engine cannot compute a pretrained classifier.',
    'Use the PyTorch engine: see docs/guides/gpus.md.',
  );
};

export const classifier: ExampleFamily<ClassifierConfig> = {
  kind: 'examples',
  title: 'classifier',
  modelType: 'classifier',
  // Each island compares the tensors with those of the model that it builds.
  check: () => {},
  parameters,
  outputs: onlyInPyTorch,
  inputShape: ({ shape }, batch) => [batch, ...shape],
  head: ({ outputLayer }) => outputLayer,
  huggingFaceConfig: ({ config }) => config,
  readConfig: onlyInPyTorch,
};

const TASK_TITLES = {
  classification: 'classifier',
  regression: 'regression model',
  'multi-label': 'multi-label classifier',
} as const;

/** For example "resnet image classifier". */
export const classifierTitle = ({ config, input, task }: ClassifierConfig): string =>
  `${String(config.architecture ?? config.model_type)} ${input === 'text' ? 'text' : 'image'} ${TASK_TITLES[task]}`;

const NUMBER = /(?<=^|\.)\d+(?=\.)/g;

function withNumbersOf(name: string, pattern: string): string {
  const numbers = [...(name.match(NUMBER) ?? [])];
  return pattern.replaceAll('*', () => numbers.shift()!);
}

/** The name under which `save_pretrained` stores a tensor. */
export function storedNameOf({ storedNames }: Pick<Classifier, 'storedNames'>, name: string): string {
  return storedNames[name] ?? withNumbersOf(name, storedNames[name.replace(NUMBER, '*')] ?? name);
}

/** Gives the tensors of all layers one entry, if they are renamed alike. @param names every tensor of the model */
export function compactNames(names: readonly string[], stored: Classifier['storedNames']): Classifier['storedNames'] {
  const storedOf = (name: string): string => stored[name] ?? name;
  const groups = [...Map.groupBy(names, (name) => name.replace(NUMBER, '*'))];
  const entries = groups.flatMap(([pattern, members]) => {
    const common = storedOf(members[0]!).replace(NUMBER, '*');
    const isAlike = members.every((name) => withNumbersOf(name, common) === storedOf(name));
    return isAlike ? [[pattern, common] as const] : members.map((name) => [name, storedOf(name)] as const);
  });
  return Object.fromEntries(entries.filter(([name, other]) => name !== other));
}
