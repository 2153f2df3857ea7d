/** The market's state machine: `executeCommand` executes a command and `tick` applies timeouts. Both are pure and atomic. */

import { assign } from './handlers/assignment.ts';
import { audit } from './handlers/audits.ts';
import { passTime, pruneClosed } from './handlers/clock.ts';
import type { MarketContext } from './handlers/context.ts';
import { enroll } from './handlers/enrollment.ts';
import { settleIncomingFunds } from './handlers/escrow.ts';
import { endPayout, payout, topUp, transfer } from './handlers/funds.ts';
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
import { reportVerification } from './handlers/withholding.ts';
import { appendTo, type StoredJournalRecord } from './ledger/journal.ts';
import type { Command } from './model/commands.ts';
import {
  commitAllTables,
  type GenuineReceipt,
  type Market,
  type MarketChange,
  rollBackAllTables,
} from './model/state.ts';

/** The effects of a command. They must be persisted atomically. */
export interface CommandResult {
  readonly changes: readonly MarketChange[];
  /** Undefined if the command produced no events or ledger entries. */
  readonly record: StoredJournalRecord | undefined;
  readonly id: string;
}

export interface CommandRequest {
  readonly command: Command;
  /** The message id, which makes the command idempotent. */
  readonly id: string;
  /** The signer's public key; null for the operator. */
  readonly by: string | null;
  readonly nowS: number;
  readonly heardS: (provider: string) => number;
  /** For a `work` command: the receipts with valid signatures. */
  readonly receipts?: readonly GenuineReceipt[];
}

/** Executes a command atomically. On an error (HELIO-7001 to 7006) the market is unchanged. */
export const executeCommand = (market: Market, { command, receipts = [], ...asked }: CommandRequest): CommandResult =>
  transact({ market, events: [], entries: [], ...asked }, (context) => dispatch(context, command, receipts));

/** Applies timeouts and billing; call it about once per second. `isTidy` also prunes objects closed long ago. */
export const tick = (market: Market, nowS: number, heardS: MarketContext['heardS'], isTidy = false): CommandResult =>
  transact(
    { market, id: `tick-${market.head.number + 1}`, by: null, nowS, heardS, events: [], entries: [] },
    (context) => {
      passTime(context);
      if (isTidy) pruneClosed(context);
      return context.id;
    },
  );

/** Applies a decision of the operator that has no command, atomically. */
export const administer = (
  market: Market,
  { nowS, heardS }: Pick<MarketContext, 'nowS' | 'heardS'>,
  apply: (context: MarketContext) => void,
): CommandResult =>
  transact(
    { market, id: `operator-${market.head.number + 1}`, by: null, nowS, heardS, events: [], entries: [] },
    (context) => {
      apply(context);
      return context.id;
    },
  );

function transact(context: MarketContext, work: (context: MarketContext) => string): CommandResult {
  const { market, events, entries, by, nowS } = context;
  try {
    const id = work(context);
    settleIncomingFunds(context);
    const hasHappened = events.length > 0 || entries.length > 0;
    const record = hasHappened ? appendTo(market.head, { atS: nowS, by, events, entries }) : undefined;
    if (record !== undefined) market.head = { number: record.number, hash: record.hash };
    return { changes: commitAllTables(market), record, id };
  } catch (error) {
    rollBackAllTables(market);
    throw error;
  }
}

function dispatch(context: MarketContext, command: Command, receipts: readonly GenuineReceipt[]): string {
  switch (command.kind) {
    case 'deploy':
      return deploy(context, command);
    case 'deposit':
      return deposit(context, command);
    case 'accept':
      return accept(context, command);
    case 'assign':
      return assign(context, command);
    case 'pause-group':
      return pauseGroup(context, command);
    case 'resume-group':
      return resumeGroup(context, command);
    case 'close-group':
      return endGroup(context, command);
    case 'close-deployment':
      return endDeployment(context, command);
    case 'confirm':
      return confirm(context, command);
    case 'report-health':
      return reportHealth(context, command);
    case 'report-verification':
      return reportVerification(context, command);
    case 'reject':
      return reject(context, command);
    case 'object':
      return object(context, command);
    case 'audit':
      return audit(context, command);
    case 'resell':
      return resell(context, command);
    case 'take-over':
      return takeOver(context, command);
    case 'offer':
      return offer(context, command);
    case 'enroll':
      return enroll(context, command);
    case 'bid':
      return bid(context, command);
    case 'withdraw':
      return withdraw(context, command);
    case 'islands':
      return islands(context, command);
    case 'work':
      return work(context, command, receipts);
    case 'reclaim':
      return reclaim(context, command);
    case 'dispute':
      return dispute(context, command);
    case 'close-lease':
      return endLease(context, command);
    case 'payout':
      return payout(context, command);
    case 'top-up':
      return topUp(context, command);
    case 'transfer':
      return transfer(context, command);
    case 'end-payout':
      return endPayout(context, command);
    case 'decide':
      return decide(context, command);
  }
}
