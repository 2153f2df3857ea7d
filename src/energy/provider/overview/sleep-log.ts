/**
 * The periods for which Heliotrope suspended the machine, in `energy/sleep/2026-11.jsonl` by local month. They belong to
 * no run. No meter is read while the machine sleeps, so their energy follows from `machine.sleepW`.
 */
import { appendFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { tryParseJson } from '../../../util/attempt.ts';
import { makeFolder } from '../../../util/files.ts';
import { ifDamaged, readStoredText } from '../../../util/json-file.ts';
import { parseLog, reportDamage } from '../../../util/json-lines.ts';
import type { Say } from '../../../util/notices.ts';
import type { Site } from '../../site/site-schema.ts';
import { localDate } from './daily-counts.ts';

const recordSchema = z.object({
  /** The local date of the wake-up. */
  date: z.string(),
  startMs: z.number(),
  endMs: z.number(),
  energyWh: z.number(),
  /** The energy that the machine would have used if it had idled instead. */
  idleWh: z.number(),
});

export interface SleepTotals {
  readonly hours: number;
  readonly energyWh: number;
  readonly idleWh: number;
}

const fileOf = (folder: string, date: string): string =>
  path.join(folder, 'energy', 'sleep', `${date.slice(0, 7)}.jsonl`);

export function logSleep(folder: string, { machine, location }: Site, startMs: number, endMs: number): void {
  const [date, hours] = [localDate(endMs, location.timeZone), (endMs - startMs) / 3_600_000];
  const record = { date, startMs, endMs, energyWh: machine.sleepW * hours, idleWh: machine.idleW * hours };
  makeFolder(path.dirname(fileOf(folder, date)));
  appendFileSync(fileOf(folder, date), `${JSON.stringify(record)}\n`);
}

/** @param period a local month or date, as `2026-12` or `2026-12-26` */
export function readSleep(folder: string, period: string, say?: Say): SleepTotals {
  const [file, consequence] = [fileOf(folder, period), 'The time and energy of sleep shown are too low.'];
  const text = ifDamaged(
    () => readStoredText(file),
    ({ what }) => void say?.(`${what} ${consequence}`),
  );
  const log = parseLog(text ?? '', (line) => recordSchema.safeParse(tryParseJson(line)).data);
  reportDamage(file, log.damaged, consequence, say);
  const records = log.records.filter(({ date }) => date.startsWith(period));
  const sum = (of: (record: z.output<typeof recordSchema>) => number): number =>
    records.reduce((total, record) => total + of(record), 0);
  return {
    hours: sum(({ startMs, endMs }) => endMs - startMs) / 3_600_000,
    energyWh: sum(({ energyWh }) => energyWh),
    idleWh: sum(({ idleWh }) => idleWh),
  };
}
