/** Computes idle time from what the homes' processes did, without asking the server. */
import { nameIn } from '../../src/coordinator/run-folder/run-identity.ts';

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

/** What an idle machine did last. */
export const IDLE_CAUSES = {
  start: 'before its first island after a boot or a night',
  finished: 'after a finished job',
  interrupted: 'after an unfinished job',
  crashing: 'after the crashing job',
  stalled: 'with an island that makes no progress',
} as const;
export type IdleCause = keyof typeof IDLE_CAUSES;

/** Homes boot for longer than this before a shift, and no samples are taken meanwhile. */
const NIGHT_MS = 20_000;

export const idleShare = (...args: Parameters<typeof idleShares>): number => idleShares(...args).total;

/**
 * The share of machine time that was unused while a job had steps left and no machine. One such job makes at most one
 * machine idle.
 * @param finished the jobs that had no steps left after their last recorded one
 * @param graceMs an island process counts as use for this long after each of its events
 */
export function idleShares(
  samples: readonly Sample[],
  events: readonly IslandEvent[],
  finished: ReadonlySet<string>,
  graceMs: number,
): { readonly total: number; readonly byCause: ReadonlyMap<IdleCause, number> } {
  const ordered = events.toSorted((a, b) => a.atMs - b.atMs);
  const byProcess = Map.groupBy(ordered, ({ pid }) => pid);
  const lastStepMs = new Map(ordered.filter(({ tokens }) => tokens).map((step) => [jobIdOf(step), step.atMs]));
  let [idle, available, sampledMs] = [0, 0, 0];
  const byCause = new Map<IdleCause, number>();
  /** By process of a home: the home's latest island process in this shift. */
  const lastIsland = new Map<number, number>();
  for (const { atMs, homes, jobs } of samples) {
    const isRecent = (event: IslandEvent): boolean => event.atMs <= atMs && event.atMs > atMs - graceMs;
    const active = homes.map((pids) => pids.filter((pid) => byProcess.get(pid)?.some(isRecent)));
    // An island learns its run only after its start.
    const served = active.flat().map((pid) => {
      const event = byProcess.get(pid)!.find((each) => each.run !== undefined && each.atMs > atMs - graceMs);
      return event && jobIdOf(event);
    });
    const ready = jobs.filter((id) => !served.includes(id) && (!finished.has(id) || atMs < lastStepMs.get(id)!));
    const unused = homes.filter((_, i) => active[i]!.length === 0).slice(0, ready.length);
    idle += unused.length;
    available += homes.length;

    if (atMs - sampledMs > NIGHT_MS) lastIsland.clear();
    sampledMs = atMs;
    for (const [i, [island]] of active.entries())
      if (island !== undefined) for (const pid of homes[i]!) lastIsland.set(pid, island);
    const causeOf = (pids: readonly number[]): IdleCause => {
      const island = pids.map((pid) => lastIsland.get(pid)).find((each) => each !== undefined);
      if (island === undefined) return 'start';
      if (pids.includes(island)) return 'stalled';
      const job = jobIdOf(byProcess.get(island)!.at(-1)!);
      if (job !== undefined && !jobs.includes(job)) return 'crashing';
      return job !== undefined && finished.has(job) && atMs >= lastStepMs.get(job)! ? 'finished' : 'interrupted';
    };
    for (const cause of unused.map(causeOf)) byCause.set(cause, (byCause.get(cause) ?? 0) + 1);
  }
  return { total: idle / available, byCause: new Map([...byCause].map(([cause, n]) => [cause, n / available])) };
}
