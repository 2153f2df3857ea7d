/** Finds the rows that are in a run's model, from what its islands did (`island-probe.ts`) and which updates were merged. */
import { existsSync, readFileSync } from 'node:fs';

export type Activity =
  /** `rows` are hashes of the step's token sequences. */
  | { readonly kind: 'step'; readonly rows: readonly string[] }
  /** The island has copied its weights for an update. */
  | { readonly kind: 'snapshot' }
  /** The update of a round holds the last `steps` steps before the latest snapshot. */
  | { readonly kind: 'update'; readonly round: number; readonly steps: number };

export interface MergedRound {
  readonly island: string;
  readonly round: number;
  readonly steps: number;
}

export const readActivity = (file: string): readonly Activity[] =>
  existsSync(file)
    ? readFileSync(file, 'utf8')
        .split('\n')
        .flatMap((line) => (line.endsWith('}') ? [JSON.parse(line) as Activity] : []))
    : [];

export const trainedRows = (activity: readonly Activity[]): readonly string[] =>
  activity.flatMap((each) => (each.kind === 'step' ? each.rows : []));

/** @throws Error if an island has not recorded an update that the host has merged */
export function mergedRows(
  activityOf: ReadonlyMap<string, readonly Activity[]>,
  merged: readonly MergedRound[],
): readonly string[] {
  const updates = new Map<string, readonly string[]>();
  for (const [island, activity] of activityOf) {
    const steps: (readonly string[])[] = [];
    let snapshotAt = 0;
    for (const each of activity)
      if (each.kind === 'step') steps.push(each.rows);
      else if (each.kind === 'snapshot') snapshotAt = steps.length;
      else updates.set(keyOf({ island, ...each }), steps.slice(snapshotAt - each.steps, snapshotAt).flat());
  }
  return merged.flatMap((round) => {
    const rows = updates.get(keyOf(round));
    if (rows === undefined) throw new Error(`${round.island} has not recorded its update of round ${round.round}`);
    return rows;
  });
}

const keyOf = ({ island, round, steps }: MergedRound): string => `${island} ${round} ${steps}`;

/** How many rows were merged more often than planned, and how many less often. */
export function compareRows(
  merged: readonly string[],
  planned: readonly string[],
): { readonly repeated: number; readonly skipped: number } {
  const surplus = new Map<string, number>();
  for (const row of merged) surplus.set(row, (surplus.get(row) ?? 0) + 1);
  for (const row of planned) surplus.set(row, (surplus.get(row) ?? 0) - 1);
  const sumOf = (sign: number): number =>
    [...surplus.values()].reduce((sum, each) => sum + Math.max(0, sign * each), 0);
  return { repeated: sumOf(1), skipped: sumOf(-1) };
}
