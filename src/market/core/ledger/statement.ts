import type { JournalRecord } from './journal.ts';
import { formatCredits, plus } from './money.ts';

type Cell = string | number;

/** RFC 4180; text that a spreadsheet would take for a formula gets a leading apostrophe (OWASP, "CSV Injection"). */
export const csvOf = (header: readonly string[], rows: readonly (readonly Cell[])[]): string =>
  [header, ...rows].map((row) => `${row.map(cell).join(',')}\r\n`).join('');

const NUMBER = /^[+-]?\d+(\.\d+)?$/;
/** Where a spreadsheet may begin a cell: in many locales it splits at semicolons or tabs, and then ignores our quotes. */
const FORMULA_START = /(?<=^|[;\t\r\n])(?=[\s"]*[=+\-@＝＋－＠])|^(?=[\t\r])/g;

function cell(value: Cell): string {
  const text = String(value);
  const safe = NUMBER.test(text) ? text : text.replace(FORMULA_START, "'");
  return /[",\r\n]/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
}

export interface StatementLine {
  /** The journal record number. */
  readonly record: number;
  readonly atS: number;
  readonly what: string;
  /** The other account of the transfer. */
  readonly with: string;
  /** The amount in millionths of a credit; positive if incoming. */
  readonly amountMicro: number;
  readonly balanceMicro: number;
  readonly transfer: string;
}

/** An account's posted (not pending) transfers with a running balance, from all its journal records, oldest first. */
export function statementOf(account: string, records: readonly JournalRecord[]): readonly StatementLine[] {
  const lines: StatementLine[] = [];
  let balanceMicro = 0;
  for (const { number, atS, entries } of records)
    for (const { kind, id, from, to, amountMicro, what } of entries) {
      if ((kind !== 'pay' && kind !== 'post') || (from !== account && to !== account)) continue;
      const signedMicro = to === account ? amountMicro : -amountMicro;
      balanceMicro = plus(balanceMicro, signedMicro);
      const other = to === account ? from : to;
      lines.push({ record: number, atS, what, with: other, amountMicro: signedMicro, balanceMicro, transfer: id });
    }
  return lines;
}

/** A transfer's ID starts with its kind, in the journals of every release. */
const INCOME_KINDS = ['work', 'hours', 'owed', 'settle', 'settled'];

/** Whether a line is a provider's income from a lease, or the market's fee on it. `handlers/escrow.ts` sets the IDs. */
export const isIncome = ({ transfer, amountMicro }: StatementLine): boolean =>
  (amountMicro > 0 ? INCOME_KINDS : ['fee']).includes(transfer.split(':')[0]!);

export const statementCsv = (lines: readonly StatementLine[]): string =>
  csvOf(
    ['record', 'time', 'what', 'with', 'credits', 'balance', 'transfer'],
    lines.map(({ record, atS, what, with: other, amountMicro, balanceMicro, transfer }) => [
      record,
      new Date(1000 * atS).toISOString(),
      what,
      other,
      formatCredits(amountMicro),
      formatCredits(balanceMicro),
      transfer,
    ]),
  );
