import type { Curve } from '../../../src/api-schemas/history.ts';
import type { RunQuality } from '../../../src/api-schemas/quality.ts';
import type { RlView } from '../../../src/api-schemas/rl.ts';
import { integer } from '../../../src/util/format.ts';

type ByStep = ReadonlyMap<number, number>;

/** A training curve and the held-out points, on the steps of both. */
function chartOf(subject: string, names: readonly [string, string], training: ByStep, heldOut: ByStep) {
  const x = [...new Set([...training.keys(), ...heldOut.keys()])].sort((a, b) => a - b);
  const aligned = (values: ByStep): (number | null)[] => x.map((step) => values.get(step) ?? null);
  const lines = [
    { name: names[0], values: aligned(training), color: 'training' },
    { name: names[1], values: aligned(heldOut), color: 'ink', shape: 'dots' as const },
  ];
  const points = [...heldOut].map(([step, value]) => `${value.toFixed(3)} at step ${integer(step)}`);
  const since = points.length > 1 ? `, and is ${points.at(-1)}` : '';
  return { x, lines, description: `${subject} was ${points[0] ?? 'not measured yet'}${since}.` };
}

export function rewardChart({ steps, heldOut }: RlView) {
  const byStep = ({ step, reward }: RlView['heldOut']): ByStep => new Map(step.map((at, i) => [at, reward[i]!]));
  return chartOf('Held-out reward', ['Training, sampled', 'Held-out, greedy'], byStep(steps), byStep(heldOut));
}

/** A curve has several rows between two merges. They have the same step, and are averaged. */
export function lossChart({ step, loss }: Pick<Curve, 'step' | 'loss'>, validations: RunQuality['validations']) {
  const rows = loss.flatMap((value, i) => (value === null ? [] : [{ at: step[i]!, value }]));
  const means = [...Map.groupBy(rows, ({ at }) => at)].map(
    ([at, own]) => [at, own.reduce((sum, { value }) => sum + value, 0) / own.length] as const,
  );
  const heldOut = new Map(validations.map((each) => [each.step, each.loss]));
  return chartOf('Validation loss', ['Training', 'Validation'], new Map(means), heldOut);
}
