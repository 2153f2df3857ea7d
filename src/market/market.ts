import type { Command } from './commands.ts';
import { audit } from './handlers/audits.ts';
import { passTime, tidy } from './handlers/clock.ts';
import type { Desk } from './handlers/context.ts';
import { endPayout, payout, topUp } from './handlers/funds.ts';
import { useWhatCameIn } from './handlers/money.ts';
import { decide, dispute, work } from './handlers/payments.ts';
import { bid, endLease, islands, offer, reclaim, withdraw } from './handlers/provider.ts';
import { object, reject } from './handlers/rejection.ts';
import { reportHealth } from './handlers/replacement.ts';
import {
  accept,
  confirm,
  deploy,
  deposit,
  endDeployment,
  endGroup,
  pauseGroup,
  resell,
  resumeGroup,
  takeOver,
} from './handlers/tenant.ts';
import { appendTo, type KeptJournalRecord } from './ledger/journal.ts';
import { dropAll, type GenuineReceipt, keepAll, type Market, type MarketChange } from './state.ts';

/** What a command did: whoever writes it down writes all of it, or nothing. */
export interface Done {
  readonly changes: readonly MarketChange[];
  /** Undefined where nothing happened that anybody has to know. */
  readonly record: KeptJournalRecord | undefined;
  /** Of what the command was about. */
  readonly id: string;
}

export interface Asked {
  readonly command: Command;
  /** Of the message: the same message makes nothing twice. */
  readonly id: string;
  /** Who signed it; null: the operator. */
  readonly by: string | null;
  readonly nowS: number;
  readonly heardS: (provider: string) => number;
  /** Of a command `work`, those receipts whose signatures are right. */
  readonly receipts?: readonly GenuineReceipt[];
}

/**
 * Carries a command out whole, or leaves the market as it was.
 *
 * @throws HelioError HELIO-7001 to 7006 saying why it cannot be
 */
export const carryOut = (market: Market, { command, receipts = [], ...asked }: Asked): Done =>
  whole({ market, events: [], entries: [], ...asked }, (desk) => decideOn(desk, command, receipts));

/** Whatever happens because time has passed; call it every second or so. @param isTidy also forget what was over long ago */
export const tick = (market: Market, nowS: number, heardS: Desk['heardS'], isTidy = false): Done =>
  whole({ market, id: `tick-${market.head.number + 1}`, by: null, nowS, heardS, events: [], entries: [] }, (desk) => {
    passTime(desk);
    if (isTidy) tidy(desk);
    return desk.id;
  });

function whole(desk: Desk, work: (desk: Desk) => string): Done {
  const { market, events, entries, by, nowS } = desk;
  try {
    const id = work(desk);
    useWhatCameIn(desk);
    const hasHappened = events.length > 0 || entries.length > 0;
    const record = hasHappened ? appendTo(market.head, { atS: nowS, by, events, entries }) : undefined;
    if (record !== undefined) market.head = { number: record.number, hash: record.hash };
    return { changes: keepAll(market), record, id };
  } catch (error) {
    dropAll(market);
    throw error;
  }
}

function decideOn(desk: Desk, command: Command, receipts: readonly GenuineReceipt[]): string {
  switch (command.kind) {
    case 'deploy':
      return deploy(desk, command);
    case 'deposit':
      return deposit(desk, command);
    case 'accept':
      return accept(desk, command);
    case 'pause-group':
      return pauseGroup(desk, command);
    case 'resume-group':
      return resumeGroup(desk, command);
    case 'close-group':
      return endGroup(desk, command);
    case 'close-deployment':
      return endDeployment(desk, command);
    case 'confirm':
      return confirm(desk, command);
    case 'report-health':
      return reportHealth(desk, command);
    case 'reject':
      return reject(desk, command);
    case 'object':
      return object(desk, command);
    case 'audit':
      return audit(desk, command);
    case 'resell':
      return resell(desk, command);
    case 'take-over':
      return takeOver(desk, command);
    case 'offer':
      return offer(desk, command);
    case 'bid':
      return bid(desk, command);
    case 'withdraw':
      return withdraw(desk, command);
    case 'islands':
      return islands(desk, command);
    case 'work':
      return work(desk, command, receipts);
    case 'reclaim':
      return reclaim(desk, command);
    case 'dispute':
      return dispute(desk, command);
    case 'close-lease':
      return endLease(desk, command);
    case 'payout':
      return payout(desk, command);
    case 'top-up':
      return topUp(desk, command);
    case 'end-payout':
      return endPayout(desk, command);
    case 'decide':
      return decide(desk, command);
  }
}
