import { BlockShifts } from '../engine/column-shift.ts';
import { rowsAtOnce } from '../engine/cross-entropy.ts';
import { differentiate } from '../engine/differentiate.ts';
import { Graph } from '../engine/graph.ts';
import { castTo } from '../engine/ir/autocast.ts';
import { after, head, sumAll } from '../engine/ir/functions.ts';
import type { Builder, Value } from '../engine/ir/ir.ts';
import { blocksOf } from '../engine/ir/shape.ts';
import { forwardPass, fullAttention, type PassMode } from '../models/forward-pass.ts';
import { type LanguageConfig, loraOf, outputsOf, parametersOf } from '../models/model.ts';
import { declareParameters } from '../models/quantization.ts';
import { trainable } from '../tensor/parameters.ts';
import type { Objective } from '../training/trainer.ts';
import { checkpointedGraph, outputGradients } from '../training/training-graph.ts';

/** The columns of the input `terms`: per target, the constants of its loss, summed over the tokens that share it. */
export const TERMS = ['positiveAdvantage', 'negativeAdvantage', 'klWeight', 'old', 'reference'] as const;

/**
 * The graphs that score and differentiate one row of `size` nodes and targets (`prefix-tree.ts`).
 *
 * Inputs: `input` [1, size], `positions` and `mask` of the nodes; `nodes` and `targets` of the targets; the scalar
 * `inverseTemperature`; and for gradients, `terms` [size, {@link TERMS}] and the scalar `clip`.
 *
 * The output `scores` [size, 2] has each target's log-probability, and the highest one at its node.
 */
export function policyObjective(model: LanguageConfig, size: number, recompute: boolean): Objective {
  const forward = new Graph();
  forward.output('scores', scoreTargets(forward, model, size).scores);

  const gradients = checkpointedGraph({ precision: 'float32', recompute });
  const terms = gradients.input('terms', 'float32', [size, TERMS.length]);
  const { scores, surrogate, parameters } = scoreTargets(gradients, model, size, terms);
  const specs = trainable(parametersOf(model));
  const trained = specs.map(({ name }) => parameters(name));
  outputGradients(gradients, specs, differentiate(gradients, surrogate!, trained), surrogate!, true);
  gradients.output('scores', scores);
  return { forward, gradients };
}

/** Logits are computed in blocks of rows, and each block's gradient at once, so that they are never all in memory. */
function scoreTargets(g: Graph, model: LanguageConfig, size: number, terms?: Value) {
  const { x, table, shift, isTableTrained, parameters } = hiddenStates(g, model, size);
  const targets = g.input('targets', 'int64', [size]);
  const clip = terms === undefined ? undefined : g.input('clip', 'float32', []);
  const sizes = blocksOf(size, rowsAtOnce(model.vocabularySize));
  const blocks = (all: Value): readonly Value[] => g.many('Split', [all], { axis: 0, sizes });
  const [xs, ts, termBlocks] = [blocks(x), blocks(targets), terms === undefined ? undefined : blocks(terms)];
  const [scores, weights, expected]: [Value[], Value[], Value[]] = [[], [], []];
  const shifts = new BlockShifts(g, shift, sizes);
  let dTable: Value | undefined;
  let previous: readonly Value[] = [];
  for (const [i, rows] of xs.entries()) {
    const logits = shifts.apply(i, head(g, after(g, rows, previous), table));
    const p = g.one('Softmax', [logits]);
    const max = (of: Value): Value => g.one('ReduceMax', [of], { axes: [1], keepDims: 1 });
    const highest = g.one('Log', [max(p)]);
    const atTarget = g.one('GatherElements', [logits, g.one('Reshape', [ts[i]!], { shape: [sizes[i]!, 1] })]);
    const logProbs = g.one('Add', [g.one('Sub', [atTarget, max(logits)]), highest]);
    scores.push(g.one('Concat', [logProbs, highest], { axis: 1 }));
    previous = [scores[i]!];
    if (termBlocks === undefined) continue;
    weights.push(crossEntropyWeights(g, logProbs, termBlocks[i]!, clip!));
    expected.push(shifts.keep(p, g.one('Gemm', [p, table])));
    const weighted = g.one('Mul', [rows, weights[i]!]);
    if (isTableTrained) dTable = g.one('Gemm', [p, weighted, ...(dTable === undefined ? [] : [dTable])], { transA: 1 });
    previous = [scores[i]!, expected[i]!, ...(dTable === undefined ? [] : [dTable])];
  }
  const joined = (parts: readonly Value[]): Value => g.one('Concat', parts, { axis: 0 });
  if (terms === undefined) return { scores: joined(scores), parameters };

  // Only the gradient of `surrogate` is meaningful: that of Σ weight · cross-entropy. `grpo.ts` computes the loss.
  const weight = joined(weights);
  const surrogate = g.withGradient(sumAll(g, weight), [x, table], () => {
    const dx = g.one('Mul', [g.one('Sub', [joined(expected), g.one('Gather', [table, targets])]), weight]);
    if (dTable === undefined) return [dx];
    const places = g.one('Reshape', [targets], { shape: [size, 1] });
    return [dx, g.one('AddRows', [dTable, places, g.one('Mul', [x, g.one('Neg', [weight])])])];
  });
  return { scores: joined(scores), surrogate: shifts.differentiated(surrogate, targets, weight), parameters };
}

/** The head's input for each target, divided by the temperature, and the head's table. */
function hiddenStates(g: Graph, model: LanguageConfig, size: number) {
  const input = g.input('input', 'int64', [1, size]);
  const positions = g.input('positions', 'int64', [size]);
  const mask = g.input('mask', 'float32', [size, size]);
  const mode: PassMode = {
    attend: (builder, q, k, v) => fullAttention(builder, q, k, v, mask),
    atPositions: (builder, table) => builder.one('Gather', [table, positions]),
    dropout: (_, x) => x,
  };
  const specs = parametersOf(model);
  const pass = forwardPass(g, specs, declareParameters(g, specs, 'none').values, loraOf(model), mode);
  let tableName = '';
  const withoutHead = (x: Value, name: string): Value => {
    tableName = name;
    return x;
  };
  const hidden = outputsOf({ ...pass, head: withoutHead }, model, input);
  const atTargets = g.one('Gather', [hidden, g.input('nodes', 'int64', [size])]);
  const x = g.one('Mul', [atTargets, g.input('inverseTemperature', 'float32', [])]);
  return {
    x,
    shift: pass.headTerms(x, tableName).shift,
    table: pass.parameter(tableName),
    isTableTrained: trainable(specs).some(({ name }) => name === tableName),
    parameters: pass.parameter,
  };
}

/** −∂loss/∂(log-probability) of `tokenLoss` in `grpo.ts`: r · (unclipped advantage − β · log(π / π_base)). */
function crossEntropyWeights(g: Builder, logProbs: Value, terms: Value, clip: Value): Value {
  const [positive, negative, klWeight, old, reference] = g.many('Split', [terms], {
    axis: 1,
    sizes: TERMS.map(() => 1),
  });
  const ratio = g.one('Exp', [g.one('Sub', [logProbs, old!])]);
  const ifLess = (a: Value, b: Value, then: Value): Value =>
    g.one('Mul', [castTo(g, g.one('Less', [a, b]), 'float32'), then]);
  const advantage = g.one('Add', [
    ifLess(ratio, g.one('Add', [g.scalar(1), clip]), positive!),
    ifLess(g.one('Sub', [g.scalar(1), clip]), ratio, negative!),
  ]);
  const penalty = g.one('Mul', [klWeight!, g.one('Sub', [logProbs, reference!])]);
  return g.one('Mul', [ratio, g.one('Sub', [advantage, penalty])]);
}
