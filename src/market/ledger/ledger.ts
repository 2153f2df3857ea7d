import { HelioError } from '../../util/errors.ts';
import { Table } from '../table.ts';
import { escrowOf, mayOwe, OUTSIDE } from './accounts.ts';
import { formatCredits, plus } from './money.ts';

/**
 * Double entry with transfers in two phases, as TigerBeetle has them: a pending one holds its amount on the account that pays, until it is posted (in whole or in
 * part) or voided. Each entry names its transfer; the same entry again changes nothing.
 */
export type Entry =
  | ({ readonly kind: 'pay' | 'pend' } & Movement)
  /** Of a pending one. What it held beyond the amount is released. */
  | { readonly kind: 'post'; readonly id: string; readonly amountMicro: number }
  | { readonly kind: 'void'; readonly id: string };

export interface Movement {
  readonly id: string;
  readonly from: string;
  readonly to: string;
  readonly amountMicro: number;
  /** What for, in a few words. */
  readonly what: string;
}

/** As the journal has it: each entry says for itself whose money it moved, held or released. */
export type Entered = { readonly kind: Entry['kind'] } & Movement;

export interface Account {
  /** What came in, less what went out. */
  readonly balanceMicro: number;
  /** Of that, what pending transfers hold. */
  readonly heldMicro: number;
}

export interface Transfer {
  readonly from: string;
  readonly to: string;
  /** As asked for; of a posted one what was moved. */
  readonly amountMicro: number;
  readonly state: 'pending' | 'posted' | 'voided';
  readonly what: string;
  /** When it came into this state. Seconds since 1970. */
  readonly atS: number;
  /** The entry that began it: whoever sends another by the same id is mistaken. */
  readonly asked: Beginning;
}
type Beginning = Extract<Entry, Movement>;

export interface Ledger {
  readonly accounts: Table<Account>;
  readonly transfers: Table<Transfer>;
}

export const newLedger = (): Ledger => ({
  accounts: new Table(),
  transfers: new Table(({ state, from }) => (state === 'pending' || from === OUTSIDE ? [] : ['ended'])),
});

const EMPTY: Account = { balanceMicro: 0, heldMicro: 0 };
/** How long a transfer that has ended is remembered: whoever tries again does it within minutes. */
export const REMEMBERED_S = 3_600;

export const accountOf = ({ accounts }: Ledger, name: string): Account => accounts.get(name) ?? EMPTY;

/** What can be spent of an account. */
export function availableMicro(ledger: Ledger, name: string): number {
  const { balanceMicro, heldMicro } = accountOf(ledger, name);
  return balanceMicro - heldMicro;
}

/**
 * Carries an entry out, or nothing of it.
 *
 * @returns what the journal keeps of it; undefined when it was carried out before
 * @throws HelioError HELIO-7001 for an amount that cannot be, HELIO-7003 when the account does not cover it, HELIO-7002 when the id is another transfer's or the
 *   transfer has ended otherwise
 */
export function enter(ledger: Ledger, entry: Entry, atS: number): Entered | undefined {
  switch (entry.kind) {
    case 'pay':
    case 'pend':
      return begin(ledger, entry, atS);
    case 'post':
      return end(ledger, entry, entry.amountMicro, atS);
    case 'void':
      return end(ledger, entry, 0, atS);
  }
}

function begin(ledger: Ledger, asked: Beginning, atS: number): Entered | undefined {
  const { id, kind, from, to, amountMicro, what } = asked;
  const known = ledger.transfers.get(id);
  if (known !== undefined) {
    if (isSame(known.asked, asked)) return undefined;
    throw new HelioError(
      'HELIO-7002',
      `The transfer ${id} is there already, and another one.`,
      'Give this one an id of its own.',
    );
  }
  if (!Number.isSafeInteger(amountMicro) || amountMicro <= 0)
    throw new HelioError(
      'HELIO-7001',
      `${amountMicro} micro-credits cannot be moved.`,
      'Move a whole number above zero.',
    );
  if (from === to) throw new HelioError('HELIO-7001', `${from} cannot pay itself.`, 'Name another account.');
  if (!mayOwe(from) && availableMicro(ledger, from) < amountMicro)
    throw new HelioError(
      'HELIO-7003',
      `${from} has ${formatCredits(availableMicro(ledger, from))} credits to spend, and ${formatCredits(amountMicro)} are needed (${what}).`,
      from.startsWith(escrowOf(''))
        ? `Set more aside: \`heliotrope ledger deposit ${from.slice(escrowOf('').length)} CREDITS\`.`
        : `Choose a smaller amount, or ask the market's operator to top up the account ${from}.`,
    );
  if (kind === 'pend') hold(ledger, from, amountMicro);
  else move(ledger, from, to, amountMicro);
  ledger.transfers.set(id, { from, to, amountMicro, state: kind === 'pend' ? 'pending' : 'posted', what, atS, asked });
  return asked;
}

function end(ledger: Ledger, { kind, id }: Entry, amountMicro: number, atS: number): Entered | undefined {
  const transfer = ledger.transfers.get(id);
  if (transfer === undefined)
    throw new HelioError(
      'HELIO-7002',
      `There is no transfer ${id}.`,
      'It may have ended more than an hour ago: see the statement.',
    );
  const state = kind === 'post' ? 'posted' : 'voided';
  if (transfer.state !== 'pending') {
    if (transfer.state === state && (state === 'voided' || transfer.amountMicro === amountMicro)) return undefined;
    throw new HelioError('HELIO-7002', `The transfer ${id} is ${transfer.state} already.`, 'Nothing was changed.');
  }
  if (
    state === 'posted' &&
    !(Number.isSafeInteger(amountMicro) && amountMicro > 0 && amountMicro <= transfer.amountMicro)
  )
    throw new HelioError(
      'HELIO-7001',
      `${amountMicro} micro-credits cannot be posted of ${transfer.amountMicro} that are held.`,
      'Post what is held or less, or void it.',
    );
  hold(ledger, transfer.from, -transfer.amountMicro);
  if (state === 'posted') move(ledger, transfer.from, transfer.to, amountMicro);
  const { from, to, what } = transfer;
  const moved = state === 'posted' ? amountMicro : transfer.amountMicro;
  ledger.transfers.set(id, { ...transfer, state, atS, amountMicro: moved });
  return { kind, id, from, to, amountMicro: moved, what };
}

function hold(ledger: Ledger, name: string, amountMicro: number): void {
  const account = accountOf(ledger, name);
  ledger.accounts.set(name, { ...account, heldMicro: plus(account.heldMicro, amountMicro) });
}

function move(ledger: Ledger, from: string, to: string, amountMicro: number): void {
  // Both sums are there before either is written.
  const payer = accountOf(ledger, from);
  const payee = accountOf(ledger, to);
  const less = plus(payer.balanceMicro, -amountMicro);
  const more = plus(payee.balanceMicro, amountMicro);
  ledger.accounts.set(from, { ...payer, balanceMicro: less });
  ledger.accounts.set(to, { ...payee, balanceMicro: more });
}

const isSame = (a: Beginning, b: Beginning): boolean =>
  a.kind === b.kind && a.from === b.from && a.to === b.to && a.amountMicro === b.amountMicro;

/**
 * Forgets transfers that ended long ago; the journal has them for ever. Payments from outside are remembered: people enter them, and may enter one again after weeks.
 */
export function forgetTransfers({ transfers }: Ledger, nowS: number): void {
  for (const { asked, atS } of transfers.of('ended')) if (atS < nowS - REMEMBERED_S) transfers.delete(asked.id);
}

/** What is wrong with the books as a whole; undefined: nothing. */
export function imbalanceOf(ledger: Ledger): string | undefined {
  let sum = 0n;
  const held = new Map<string, number>();
  for (const [, { state, from, amountMicro }] of ledger.transfers.entries())
    if (state === 'pending') held.set(from, (held.get(from) ?? 0) + amountMicro);
  for (const [name, { balanceMicro, heldMicro }] of ledger.accounts.entries()) {
    sum += BigInt(balanceMicro);
    if (heldMicro !== (held.get(name) ?? 0))
      return `${name} holds ${heldMicro}, and its pending transfers ${held.get(name) ?? 0}`;
    if (!mayOwe(name) && balanceMicro < heldMicro) return `${name} has ${balanceMicro} and holds ${heldMicro}`;
  }
  return sum === 0n ? undefined : `all balances together are ${sum}, and not 0`;
}
