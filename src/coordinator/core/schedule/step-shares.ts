/** Divides a round's steps among islands by their speed. */

export interface Sharer {
  readonly stepMs: number;
  /** Steps that rounding has withheld from the island in earlier rounds; negative if it has had too many. */
  readonly owed: number;
}

export interface StepShare {
  readonly steps: number;
  readonly owed: number;
}

/**
 * Gives out exactly `total` steps, and at least one to each island, so that the last island finishes soonest. Rounding
 * errors are carried over (error diffusion): an island with 2.5 steps per round takes 2 and 3 in turn.
 */
export function divideSteps(total: number, islands: readonly Sharer[]): readonly StepShare[] {
  const roundMs = total / islands.reduce((sum, { stepMs }) => sum + 1 / stepMs, 0);
  const ideal = islands.map(({ stepMs, owed }) => roundMs / stepMs + owed);
  const steps = ideal.map((share) => Math.max(1, Math.floor(share)));
  // Steps are left over, or too many were given to islands that are too slow for one.
  for (let over = total - steps.reduce((sum, each) => sum + each, 0); over !== 0;) {
    const sign = Math.sign(over);
    const lateMs = (i: number): number => (steps[i]! + Math.max(0, sign) - ideal[i]!) * islands[i]!.stepMs;
    const order = [...steps.keys()].filter((i) => steps[i]! + sign > 0).sort((a, b) => sign * (lateMs(a) - lateMs(b)));
    const chosen = order.slice(0, Math.ceil(Math.min(Math.abs(over), order.length) / 2));
    for (const i of chosen) steps[i]! += sign;
    over -= sign * chosen.length;
  }
  const slowestMs = islands.reduce((max, { stepMs }) => Math.max(max, stepMs), 0);
  return islands.map(({ stepMs }, i) => {
    const maxOwed = slowestMs / stepMs;
    return { steps: steps[i]!, owed: Math.max(-maxOwed, Math.min(maxOwed, ideal[i]! - steps[i]!)) };
  });
}
