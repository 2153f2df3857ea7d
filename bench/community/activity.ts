/** Computes idle time from what the homes' processes did, without asking the server. */
import { nameIn } from '../../src/run-folder/run-identity.ts';

/** An island process has started, has got its `run`, or has trained a step of `tokens`. */
export interface IslandEvent {
  /** On the monotonic clock, which all processes share and libfaketime leaves alone. */
  readonly atMs: number;
  readonly pid: number;
  readonly run?: string;
  readonly tokens?: number;
}

export const monotonicMs = (): number => Number(process.hrtime.bigint() / 1_000_000n);

export const jobIdOf = ({ run }: IslandEvent): string | undefined => run && nameIn(run);

/** One second in which the server ran. */
export interface Sample {
  readonly atMs: number;
  /** For each working, approved home that had booted and was outside its quiet hours: its processes. */
  readonly homes: readonly (readonly number[])[];
  /** The sound jobs that were submitted, and within their hours. */
  readonly jobs: readonly string[];
}

/**
 * The share of machine time that was unused while a job had steps left and no machine. One such job makes at most one
 * machine idle.
 * @param finished the jobs that had no steps left after their last recorded one
 * @param graceMs an island process counts as use for this long after each of its events
 */
export function idleShare(
  samples: readonly Sample[],
  events: readonly IslandEvent[],
  finished: ReadonlySet<string>,
  graceMs: number,
): number {
  const ordered = events.toSorted((a, b) => a.atMs - b.atMs);
  const byProcess = Map.groupBy(ordered, ({ pid }) => pid);
  const lastStepMs = new Map(ordered.filter(({ tokens }) => tokens).map((step) => [jobIdOf(step), step.atMs]));
  let [idle, available] = [0, 0];
  for (const { atMs, homes, jobs } of samples) {
    const isRecent = (event: IslandEvent): boolean => event.atMs <= atMs && event.atMs > atMs - graceMs;
    const active = homes.map((pids) => pids.filter((pid) => byProcess.get(pid)?.some(isRecent)));
    // An island learns its run only after its start.
    const served = active.flat().map((pid) => {
      const event = byProcess.get(pid)!.find((each) => each.run !== undefined && each.atMs > atMs - graceMs);
      return event && jobIdOf(event);
    });
    const ready = jobs.filter((id) => !served.includes(id) && (!finished.has(id) || atMs < lastStepMs.get(id)!));
    idle += Math.min(ready.length, active.filter((pids) => pids.length === 0).length);
    available += homes.length;
  }
  return idle / available;
}
