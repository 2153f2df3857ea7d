/** Counts per local day that the energy log does not have: merged work, and earnings on a market. */
import path from 'node:path';
import { z } from 'zod';
import type { Receipt } from '../../../exchange/protocol/receipts.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readOrSetAside, readRebuildable, unlessDamaged } from '../../../util/json-file.ts';
import type { Say } from '../../../util/notices.ts';

const formats = new Map<string, Intl.DateTimeFormat>();

/** The date at the site, as `2026-12-26`. */
export function localDate(atMs: number, timeZone: string): string {
  if (!formats.has(timeZone))
    formats.set(
      timeZone,
      new Intl.DateTimeFormat('en', { timeZone, year: 'numeric', month: '2-digit', day: '2-digit' }),
    );
  const parts = formats.get(timeZone)!.formatToParts(atMs);
  return ['year', 'month', 'day'].map((name) => parts.find(({ type }) => type === name)!.value).join('-');
}

const MAX_DAYS = 400;
const workSchema = z.record(z.string(), z.object({ updates: z.number(), steps: z.number() }));
const earningsSchema = z.record(z.string(), z.number());

function save(file: string, days: Readonly<Record<string, unknown>>): void {
  const latest = Object.entries(days).toSorted(([a], [b]) => (a < b ? -1 : 1));
  writeFileAtomic(file, `${JSON.stringify(Object.fromEntries(latest.slice(-MAX_DAYS)))}\n`);
}

const workFile = (folder: string): string => path.join(folder, 'merged-work.json');

export const readMergedWork = (folder: string, say?: Say): z.output<typeof workSchema> =>
  readRebuildable(workFile(folder), workSchema, say, 'The totals lack the merged work.') ?? {};

/** Counts the updates that hosts have merged. The receipts themselves are deleted with their lease or run. */
export class MergedWork {
  readonly #folder: string;
  readonly #timeZone: string;
  readonly #say: Say | undefined;
  readonly #days: z.output<typeof workSchema> = {};
  #isLoaded = false;
  #isSaved = true;

  constructor(folder: string, timeZone: string, say?: (notice: string) => void) {
    this.#folder = folder;
    this.#timeZone = timeZone;
    this.#say = say;
    // If the file cannot be read now, `save` tries again and reports the error.
    unlessDamaged(() => this.#load());
  }

  add({ fragment, steps }: Pick<Receipt, 'fragment' | 'steps'>, nowMs: number): void {
    // The receipts of all fragments cover the same steps.
    this.#count(localDate(nowMs, this.#timeZone), 1, fragment === 0 ? steps : 0);
    this.#isSaved = false;
  }

  /** @throws HelioError HELIO-3002 to 3004 */
  save(): void {
    if (!this.#isLoaded) this.#load();
    if (!this.#isSaved) save(workFile(this.#folder), this.#days);
    this.#isSaved = true;
  }

  #load(): void {
    const stored = readOrSetAside(workFile(this.#folder), workSchema, this.#say) ?? {};
    for (const [date, { updates, steps }] of Object.entries(stored)) this.#count(date, updates, steps);
    this.#isLoaded = true;
  }

  #count(date: string, updates: number, steps: number): void {
    const day = this.#days[date] ?? { updates: 0, steps: 0 };
    this.#days[date] = { updates: day.updates + updates, steps: day.steps + steps };
  }
}

/** Micro-credits per day; undefined if this home has never been on a market. */
export const readEarnings = (folder: string, say?: Say): z.output<typeof earningsSchema> | undefined =>
  readRebuildable(path.join(folder, 'earnings.json'), earningsSchema, say, 'The totals lack the earnings.');

/** Replaces the stored earnings with the income in a market's statement. @throws HelioError HELIO-3002 to 3004 */
export function writeEarnings(
  folder: string,
  income: readonly { readonly atS: number; readonly amountMicro: number }[],
  timeZone: string,
): void {
  const days: Record<string, number> = {};
  for (const { atS, amountMicro } of income) {
    const date = localDate(1000 * atS, timeZone);
    days[date] = (days[date] ?? 0) + amountMicro;
  }
  save(path.join(folder, 'earnings.json'), days);
}
