import type { Value } from '../engine/ir/ir.ts';
import type { ParameterArrays, ParameterSpec } from '../tensor/parameters.ts';
import { joinArrays } from '../tensor/tensor-source.ts';
import type { ExampleFamily } from './family.ts';
import type { ForwardPass } from './forward-pass.ts';

/** A perceptron for tables and small images, with the weights of `torch.nn.Sequential(Linear, ReLU, …, Linear)`. */
export interface MlpConfig {
  readonly architecture: 'mlp';
  /** Features per example. Images are flattened. */
  readonly inputs: number;
  readonly hidden: readonly number[];
  /** Number of classes or regression targets. */
  readonly outputs: number;
  readonly task: 'classification' | 'regression';
}

export function mlpParameters({ inputs, hidden, outputs }: MlpConfig): readonly ParameterSpec[] {
  const widths = [inputs, ...hidden, outputs];
  return widths.slice(1).flatMap((to, i): readonly ParameterSpec[] => {
    const from = widths[i]!;
    // He initialization for ReLU (He et al., arXiv 1502.01852).
    const initial = { normal: Math.sqrt(2 / from) };
    const last = i === widths.length - 2;
    return [
      {
        name: `${2 * i}.weight`,
        shape: [to, from],
        initial: last ? { normal: Math.sqrt(1 / from) } : initial,
        role: last ? 'embedding' : 'matrix',
        layout: 'out-in',
      },
      { name: `${2 * i}.bias`, shape: [to], initial: 'zeros', role: 'vector' },
    ];
  });
}

/** @param features float32 [batch, inputs] @returns [batch, outputs] */
function mlpOutputs(pass: ForwardPass, config: MlpConfig, features: Value): Value {
  let x = features;
  for (let i = 0; i < config.hidden.length; i++) {
    x = pass.dropout(pass.g.one('Relu', [pass.dense(x, String(2 * i))]));
  }
  return pass.dense(x, headOf(config));
}

const headOf = ({ hidden }: MlpConfig): string => String(2 * hidden.length);

/** Uses a custom `config.json`. examples/pytorch/load_model.py shows how to load the weights in PyTorch. */
export const mlp: ExampleFamily<MlpConfig> = {
  kind: 'examples',
  title: 'multilayer perceptron',
  modelType: 'heliotrope-mlp',
  check: () => {},
  parameters: mlpParameters,
  outputs: mlpOutputs,
  inputShape: ({ inputs }, batch) => [batch, inputs],
  head: headOf,
  huggingFaceConfig: (config) => ({
    num_inputs: config.inputs,
    hidden_sizes: config.hidden,
    num_labels: config.outputs,
    problem_type: config.task,
  }),
  readConfig: (config) => ({
    architecture: 'mlp',
    inputs: config.size('num_inputs'),
    hidden: config.sizes('hidden_sizes'),
    outputs: config.size('num_labels'),
    task: config.text('problem_type', ['classification', 'regression']) as MlpConfig['task'],
  }),
};

/**
 * A regression is trained on standardized targets. This folds their standard deviation d and mean m into the last
 * layer, so that it predicts in the original units: y = d · (W h + b) + m = (d W) h + (d b + m).
 */
export function inOriginalUnits(
  model: MlpConfig | { readonly outputLayer: string },
  parameters: ParameterArrays,
  { mean, deviation }: { readonly mean: readonly number[]; readonly deviation: readonly number[] },
): ParameterArrays {
  const last = 'outputLayer' in model ? model.outputLayer : headOf(model);
  const [weight, bias] = [parameters.get(`${last}.weight`)!, parameters.get(`${last}.bias`)];
  const width = weight.length / mean.length;
  const scaled = new Map([[`${last}.weight`, weight.map((w, i) => w * deviation[Math.floor(i / width)]!)]]);
  // A layer without a bias has a mean of zero.
  if (bias !== undefined)
    scaled.set(
      `${last}.bias`,
      bias.map((b, i) => b * deviation[i]! + mean[i]!),
    );
  return joinArrays(parameters, scaled);
}
