import type { LiveRecord } from '../../src/coordinator/report/records.ts';

export interface TimedRecord {
  readonly atMs: number;
  readonly record: LiveRecord;
}

/**
 * The islands' total uptime, from `training` to any other status, between the start of training and the last merge.
 * Outside that interval, the run waits for its islands or validates, and no island may train.
 */
export function uptimeMs(records: readonly TimedRecord[]): number {
  const timeOf = (phase: string): number =>
    records.find(({ record }) => record.kind === 'phase' && record.phase === phase)!.atMs;
  const [startMs, endMs] = [timeOf('training'), timeOf('concluding')];
  const overlapMs = (fromMs: number, toMs: number): number =>
    Math.max(0, Math.min(toMs, endMs) - Math.max(fromMs, startMs));
  const upSinceMs = new Map<string, number>();
  let totalMs = 0;
  for (const { atMs, record } of records) {
    if (record.kind !== 'island') continue;
    totalMs += overlapMs(upSinceMs.get(record.island) ?? atMs, atMs);
    if (record.status === 'training') upSinceMs.set(record.island, atMs);
    else upSinceMs.delete(record.island);
  }
  return [...upSinceMs.values()].reduce((sum, fromMs) => sum + overlapMs(fromMs, endMs), totalMs);
}
