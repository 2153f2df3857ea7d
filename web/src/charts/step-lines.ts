import type { Curve } from '../../../src/api/schemas/history.ts';
import type { RunQuality } from '../../../src/api/schemas/quality.ts';
import type { RlView } from '../../../src/api/schemas/rl.ts';
import { integer, lossFigure } from '../../../src/util/format.ts';
import { spread } from './curves.ts';

type ByStep = ReadonlyMap<number, number>;

/** A training curve and the held-out points, on the steps of both. */
function chartOf(subject: string, names: readonly [string, string], training: ByStep, heldOut: ByStep) {
  const x = [...new Set([...training.keys(), ...heldOut.keys()])].sort((a, b) => a - b);
  const aligned = (values: ByStep): (number | null)[] => x.map((step) => values.get(step) ?? null);
  const lines = [
    { name: names[0], values: aligned(training), color: 'training' },
    { name: names[1], values: aligned(heldOut), color: 'ink', shape: 'dots' as const },
  ];
  const points = [...heldOut].map(([step, value]) => `${lossFigure(value)} at step ${integer(step)}`);
  const since = points.length > 1 ? `, and is ${points.at(-1)}` : '';
  return { x, lines, description: `${subject} was ${points[0] ?? 'not measured yet'}${since}.` };
}

export function rewardChart({ steps, heldOut }: RlView) {
  const byStep = ({ step, reward }: RlView['heldOut']): ByStep => new Map(step.map((at, i) => [at, reward[i]!]));
  return chartOf('Held-out reward', ['Training, sampled', 'Held-out, greedy'], byStep(steps), byStep(heldOut));
}

/**
 * A row has the step of the last merge, so its loss is placed by its tokens, and rows of one step are averaged. Before
 * the first merge, a row's step is not known.
 */
export function lossChart(
  { step, trainedStep, steps, tokens, loss }: Pick<Curve, 'step' | 'trainedStep' | 'steps' | 'tokens' | 'loss'>,
  validations: RunQuality['validations'],
) {
  const placed = trainedStep ?? spread(step, tokens, steps);
  const rows = loss.flatMap((value, i) =>
    value === null || placed[i] === 0 ? [] : [{ at: Math.ceil(placed[i]!), value }],
  );
  const means = [...Map.groupBy(rows, ({ at }) => at)].map(
    ([at, own]) => [at, own.reduce((sum, { value }) => sum + value, 0) / own.length] as const,
  );
  const heldOut = new Map(validations.map((each) => [each.step, each.loss]));
  return chartOf('Validation loss', ['Training', 'Validation'], new Map(means), heldOut);
}
