import { HelioError } from '../../../util/errors.ts';
import type { JournalEvent } from '../ledger/journal.ts';
import { type Entry, enter, type JournaledEntry } from '../ledger/ledger.ts';
import type { Table } from '../ledger/table.ts';
import type { Market } from '../model/state.ts';

export interface MarketContext {
  readonly market: Market;
  /** The command's id. Created objects are named after it, which makes commands idempotent. */
  readonly id: string;
  readonly nowS: number;
  /** The sender's public key; null for the market's clock or operator. */
  readonly by: string | null;
  readonly heardS: (provider: string) => number;
  readonly events: JournalEvent[];
  readonly entries: JournaledEntry[];
}

/** Records an entry in the ledger and the journal. Throws like {@link enter}. */
export function recordEntry(context: MarketContext, entry: Entry): void {
  const entered = enter(context.market, entry, context.nowS);
  if (entered !== undefined) context.entries.push(entered);
}

export function recordEvent(context: MarketContext, kind: string, id: string, reason?: string): void {
  context.events.push(reason === undefined ? { kind, id } : { kind, id, reason });
}

/** @throws HelioError HELIO-7005 if the row is missing or is not the sender's; the error does not reveal which */
export function ownRow<Row extends object>(
  context: MarketContext,
  table: Table<Row>,
  name: string,
  id: string,
  owners: (row: Row) => readonly string[],
): Row {
  const row = table.get(id);
  if (row !== undefined && context.by !== null && owners(row).includes(context.by)) return row;
  throw new HelioError('HELIO-7005', `You have no ${name} ${id}.`, 'Copy its id from `heliotrope market status`.');
}
