import { HelioError } from '../../util/errors.ts';
import type { JournalEvent } from '../ledger/journal.ts';
import { type Entered, type Entry, enter } from '../ledger/ledger.ts';
import type { Market } from '../state.ts';
import type { Table } from '../table.ts';

/** What a command works with while it is carried out. */
export interface Desk {
  readonly market: Market;
  /** Of this command: what it makes is named after it, so that the same command can make it only once. */
  readonly id: string;
  readonly nowS: number;
  /** The key of who asks; null: the market's clock, or its operator. */
  readonly by: string | null;
  /** When a provider was last heard of. */
  readonly heardS: (provider: string) => number;
  readonly events: JournalEvent[];
  readonly entries: Entered[];
}

/** Writes into the ledger and the journal. @throws HelioError as {@link enter} */
export function book(desk: Desk, entry: Entry): void {
  const entered = enter(desk.market, entry, desk.nowS);
  if (entered !== undefined) desk.entries.push(entered);
}

export function note(desk: Desk, kind: string, id: string, reason?: string): void {
  desk.events.push(reason === undefined ? { kind, id } : { kind, id, reason });
}

/** @throws HelioError HELIO-7005 when there is none, or it is somebody else's: the two look alike to him */
export function ownRow<Row extends object>(
  desk: Desk,
  table: Table<Row>,
  name: string,
  id: string,
  owners: (row: Row) => readonly string[],
): Row {
  const row = table.get(id);
  if (row !== undefined && desk.by !== null && owners(row).includes(desk.by)) return row;
  throw new HelioError('HELIO-7005', `You have no ${name} ${id}.`, 'Copy its id from `heliotrope market status`.');
}

export const impossible = (what: string, remedy: string): HelioError => new HelioError('HELIO-7002', what, remedy);

export const hoursOver = (): HelioError =>
  impossible('The hours that it asks for are over.', 'Ask for hours to come, in seconds since 1970.');
