import { randomBytes } from 'node:crypto';
import { appendFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import {
  type EnergyReportMessage,
  type EnergyTotals,
  energyReportSchema,
  energyTotalsSchema,
} from '../../../exchange/protocol/energy.ts';
import type { ExplainedStatus } from '../../../exchange/protocol/status.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { makeFolder, writeFileAtomic } from '../../../util/files.ts';
import { ifDamaged, readOrSetAside, readRebuildable, readStoredText, unlessDamaged } from '../../../util/json-file.ts';
import {
  drawnWh,
  type EnergyInterval,
  intervalLine,
  type MachineFootprint,
  NO_TOTALS,
  readInterval,
  sumOfTotals,
  totalsOfRecord,
} from '../../accounting/index.ts';

type Say = (notice: string) => void;

/** An island's energy totals for one run, the totals released to the host and when, and the last record counted. */
const accountSchema = z.strictObject({
  version: z.literal(1),
  ...energyReportSchema.shape,
  released: energyTotalsSchema,
  releasedMs: z.number(),
  lastStartMs: z.number().nullable(),
});
type RunAccount = z.output<typeof accountSchema>;

const recordSchema = z
  .unknown()
  .transform((record) => orUndefined(() => readInterval(JSON.stringify(record), 'open.json')))
  .pipe(z.custom<EnergyInterval>((record) => record !== undefined));
const openSchema = z.strictObject({ account: z.string().max(200).nullable(), record: recordSchema });

/** The record in progress, and the account that it counts for. */
export const readOpenRecord = (siteFolder: string, say?: Say): z.output<typeof openSchema> | undefined =>
  readRebuildable(
    path.join(siteFolder, 'energy', 'open.json'),
    openSchema,
    say,
    'Up to 15 minutes are missing from the energy log.',
  );

/**
 * Minimum interval between totals released to a host. Training uses the household's solar surplus, so 15-minute figures
 * would reveal when people are at home.
 */
const RELEASE_INTERVAL_MS = 6 * 3_600_000;

/**
 * A site's energy log on disk, under `energy/`:
 * - `2026-11.jsonl`: one month's records. The owner may delete them.
 * - `runs/RUN-ISLAND.json`: the totals for a run, as reported to its host.
 * - `open.json`: the record in progress, saved every minute. After a crash, the next process completes it.
 *
 * `open.json` acts as a write-ahead log: a record is stored there before it is counted and appended, so recovery
 * neither loses nor repeats it.
 */
export class EnergyLogFile {
  readonly #folder: string;
  readonly #made: MachineFootprint | undefined;
  readonly #say: Say | undefined;
  /** The energy totals of the island's current run. */
  #account: { readonly name: string; held: RunAccount } | undefined;
  /** Takes the place of `#account` while its file cannot be read: the energy since {@link begin}. */
  #pending: { readonly name: string; totals: EnergyTotals | undefined } | undefined;

  /** @throws file system errors */
  constructor(siteFolder: string, made?: MachineFootprint, say?: Say) {
    this.#folder = path.join(siteFolder, 'energy');
    this.#made = made;
    this.#say = say;
    makeFolder(this.#folder);
    this.#recover(readOpenRecord(siteFolder, say));
  }

  /** The energy report for the host; undefined while the island is not in a run. */
  get handIn(): EnergyReportMessage | undefined {
    if (this.#account === undefined) return undefined;
    const { account, released } = this.#account.held;
    return { account, totals: released };
  }

  /** The run's energy so far, with the record in progress; undefined while the island is not in a run. */
  logged(open: EnergyInterval | undefined): EnergyTotals | undefined {
    const totals = this.#account?.held.totals;
    return totals && open ? sumOfTotals(totals, totalsOfRecord(open, this.#made)) : totals;
  }

  loggedWh(open: EnergyInterval | undefined): number | undefined {
    const totals = this.logged(open);
    return totals && drawnWh(totals);
  }

  /**
   * Attributes subsequent records to this run, continuing the island's existing account if there is one.
   * @throws HelioError HELIO-3002 to 3004; an unreadable account is read again with each record
   */
  begin(run: string, island: string, nowMs: number): void {
    const name = `${run}-${island}`;
    this.#account = undefined;
    if (this.#pending?.name !== name) this.#pending = { name, totals: undefined };
    this.#load(nowMs);
  }

  /** Stops attributing records to a run. */
  end(): void {
    this.#pending = undefined;
    this.#account = undefined;
  }

  /** Saves the unfinished energy record, so that it survives a crash. */
  remember(record: EnergyInterval | undefined): void {
    if (record === undefined) return;
    writeFileAtomic(this.#openFile, JSON.stringify({ account: this.#account?.name ?? null, record }));
  }

  /** Counts a completed record and appends it to the log. */
  keep(record: EnergyInterval): void {
    this.remember(record);
    if (this.#account !== undefined) this.#account.held = this.#counted(this.#account.name, this.#account.held, record);
    if (this.#pending !== undefined)
      this.#pending.totals = sumOfTotals(this.#pending.totals ?? NO_TOTALS, totalsOfRecord(record, this.#made));
    appendFileSync(this.#monthOf(record), intervalLine(record));
    rmSync(this.#openFile, { force: true });
    this.#load(record.endMs);
    this.release(record.endMs, undefined);
  }

  /**
   * Releases the current totals to the host, at most once per `RELEASE_INTERVAL_MS`. They are released earlier if a
   * long pause begins or the island leaves the run (`rest` is null).
   */
  release(nowMs: number, rest: ExplainedStatus | null | undefined): void {
    if (this.#account === undefined) return;
    const { name, held } = this.#account;
    const isLong = rest === null || (rest?.next?.atS ?? 0) * 1000 - nowMs >= RELEASE_INTERVAL_MS;
    if (held.released === held.totals || !(isLong || Math.abs(nowMs - held.releasedMs) >= RELEASE_INTERVAL_MS)) return;
    this.#account.held = { ...held, released: held.totals, releasedMs: nowMs };
    this.#write(name, this.#account.held);
  }

  /** Opens the pending account, if there is one. */
  #load(nowMs: number): void {
    if (this.#pending === undefined) return;
    const { name, totals } = this.#pending;
    const held = this.#read(name) ?? newAccount(nowMs);
    this.#pending = undefined;
    this.#account = { name, held: totals === undefined ? held : { ...held, totals: sumOfTotals(held.totals, totals) } };
    this.#write(name, this.#account.held);
  }

  /** Completes the record left by a crashed process. */
  #recover(open: z.output<typeof openSchema> | undefined): void {
    if (open === undefined) return;
    const { account: name, record } = open;
    const held = ifDamaged(
      () => (name === null ? undefined : this.#read(name)),
      ({ what }) => void this.#say?.(`${what} Up to 15 minutes are missing from that run's energy.`),
    );
    if (held !== undefined && held.lastStartMs !== record.startMs) this.#counted(name!, held, record);
    if (!this.#isWritten(record)) appendFileSync(this.#monthOf(record), intervalLine(record));
    rmSync(this.#openFile, { force: true });
  }

  #counted(name: string, held: RunAccount, record: EnergyInterval): RunAccount {
    const totals = sumOfTotals(held.totals, totalsOfRecord(record, this.#made));
    const after = { ...held, totals, lastStartMs: record.startMs };
    this.#write(name, after);
    return after;
  }

  /** Whether the record is already its month's last line. First ends a truncated line, to protect the next. */
  #isWritten(record: EnergyInterval): boolean {
    const file = this.#monthOf(record);
    const text = unlessDamaged(() => readStoredText(file)) ?? '';
    if (text === '') return false;
    if (!text.endsWith('\n')) appendFileSync(file, '\n');
    const last = text.trimEnd().split('\n').at(-1)!;
    try {
      return readInterval(last, file).startMs === record.startMs;
    } catch {
      return false;
    }
  }

  /** Reads a run's energy totals. If damaged, they restart under a new id, so the host keeps the old totals. */
  #read(name: string): RunAccount | undefined {
    const consequence = "This run's energy is counted from zero, and its host keeps the totals that it has received.";
    return readOrSetAside(this.#accountFile(name), accountSchema, this.#say, consequence);
  }

  #write(name: string, account: RunAccount): void {
    writeFileAtomic(this.#accountFile(name), `${JSON.stringify(account)}\n`);
  }

  get #openFile(): string {
    return path.join(this.#folder, 'open.json');
  }

  #accountFile(name: string): string {
    return path.join(this.#folder, 'runs', `${name}.json`);
  }

  #monthOf({ startMs }: EnergyInterval): string {
    return path.join(this.#folder, `${new Date(startMs).toISOString().slice(0, 7)}.jsonl`);
  }
}

const newAccount = (nowMs: number): RunAccount => ({
  version: 1,
  account: randomBytes(8).toString('hex'),
  totals: NO_TOTALS,
  released: NO_TOTALS,
  releasedMs: nowMs,
  lastStartMs: null,
});
