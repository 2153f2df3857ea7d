import { randomBytes } from 'node:crypto';
import { fundsOf } from '../../market/core/ledger/accounts.ts';
import { JournalCheck, type StoredJournalRecord } from '../../market/core/ledger/journal.ts';
import { formatCredits, parseCredits } from '../../market/core/ledger/money.ts';
import { statementCsv } from '../../market/core/ledger/statement.ts';
import type { OperatorQueue } from '../../market/server/schema.ts';
import { HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson, tell } from '../common/context.ts';
import { askMarketHost } from '../common/host-client.ts';
import { type MarketOptions, openMarket } from './open.ts';

/** The `ledger` commands: statements, deposits, payouts, operator actions and journal verification. */

export async function statement(
  { deployment, csv, ...options }: MarketOptions & { readonly deployment?: string; readonly csv?: boolean },
  context: CommandContext,
): Promise<number> {
  const market = await openMarket(options, context);
  const lines = await market.statement(deployment);
  if (csv === true) process.stdout.write(statementCsv(lines));
  else if (context.json) printJson(lines);
  else {
    for (const { atS, what, amountMicro, balanceMicro } of lines)
      print(
        `${when(atS)}  ${formatCredits(amountMicro).padStart(14)}  ${formatCredits(balanceMicro).padStart(14)}  ${sanitized(what, 100)}`,
      );
    const { funds } = await market.mine();
    print(
      `${formatCredits(funds.availableMicro)} credits available in the account ${fundsOf(market.identity.publicKey)}`,
    );
    if (funds.owedMicro > 0)
      print(`${formatCredits(funds.owedMicro)} credits are owed to providers: they are paid first.`);
    if (funds.claimedMicro > 0) print(`${formatCredits(funds.claimedMicro)} credits are owed to you by tenants.`);
    if (lines.length === 0) print('To add credits, ask the operator of the market to top up this account.');
  }
  return 0;
}

function positiveCredits(text: string): number {
  const amountMicro = parseCredits(text);
  if (amountMicro > 0) return amountMicro;
  throw new HelioError('HELIO-7001', `The amount is ${text} credits.`, 'Use an amount above 0.');
}

export async function deposit(
  deployment: string,
  credits: string,
  options: MarketOptions,
  context: CommandContext,
): Promise<number> {
  const market = await openMarket(options, context);
  await market.send({ kind: 'deposit', deployment, amountMicro: positiveCredits(credits) });
  return printMarketResult(
    { deployment, deposited: credits },
    `Added ${credits} credits to the escrow of ${deployment}.`,
    context,
  );
}

export async function payout(
  credits: string,
  to: string,
  options: MarketOptions,
  context: CommandContext,
): Promise<number> {
  const market = await openMarket(options, context);
  const id = await market.send({ kind: 'payout', amountMicro: positiveCredits(credits), to });
  return printMarketResult(
    { payout: id },
    `${credits} credits are held until the operator sends the payout ${id}.`,
    context,
  );
}

const operate = (
  context: CommandContext,
  command: object,
  id = randomBytes(10).toString('hex'),
): Promise<{ readonly id: string }> => askMarketHost(context, 'POST', '/v1/market/operator/commands', { id, command });

/**
 * @param account `funds:KEY`; a bare key may begin with a dash and be parsed as an option
 * @param reference identifies the real payment; each reference is credited once
 */
export async function topUp(
  account: string,
  credits: string,
  { reference = randomBytes(6).toString('hex') }: { readonly reference?: string },
  context: CommandContext,
): Promise<number> {
  const command = {
    kind: 'top-up',
    account: account.replace(/^funds:/, ''),
    amountMicro: positiveCredits(credits),
    reference,
  };
  await operate(context, command);
  return printMarketResult(
    { account, credits, reference },
    `${credits} credits for ${account} (${reference}).`,
    context,
  );
}

const named = (key: string, name: string | undefined): string =>
  name === undefined ? key : `${sanitized(name)} (${key})`;

export async function listOperatorQueue(kind: 'payouts' | 'disputes', context: CommandContext): Promise<number> {
  const { payouts, disputes } = await askMarketHost<OperatorQueue>(context, 'GET', '/v1/market/operator/desk');
  if (context.json) printJson(kind === 'payouts' ? payouts : disputes);
  else if (kind === 'payouts') {
    for (const { id, amountMicro, to, key, name } of payouts)
      print(`${id}  ${formatCredits(amountMicro)} credits from ${named(key, name)} to ${sanitized(to, 200)}`);
    print(payouts.length === 0 ? 'No pending payouts.' : 'After sending one: heliotrope ledger paid PAYOUT');
  } else {
    for (const { id, coveredMicro, owedMicro, objection, answer, provider, providerName, tenant } of disputes) {
      print(
        `${id}  ${formatCredits(coveredMicro + owedMicro)} credits from ${tenant} to ${named(provider, providerName)}`,
      );
      print(`    the tenant: ${sanitized(`${objection?.check}: ${objection?.evidence}`, 1_000)}`);
      if (answer !== null) print(`    the provider: ${sanitized(answer, 1_000)}`);
    }
    print(
      disputes.length === 0 ? 'No open disputes.' : 'To resolve one: heliotrope ledger resolve PAYMENT paid|unpaid',
    );
  }
  return 0;
}

export async function endPayout(id: string, paid: boolean, context: CommandContext): Promise<number> {
  await operate(context, { kind: 'end-payout', payout: id, paid });
  return printMarketResult(
    { payout: id, paid },
    paid ? `${id} is paid.` : `${id} is refused, and its credits are available again.`,
    context,
  );
}

export async function decide(payment: string, paid: boolean, context: CommandContext): Promise<number> {
  await operate(context, { kind: 'decide', payment, paid });
  return printMarketResult({ payment, paid }, `${payment} is ${paid ? '' : 'not '}paid.`, context);
}

/** Verifies the whole journal. The operator checks all contents; others, the hash chain and their own records. */
export async function verify(
  { operator, ...options }: MarketOptions & { readonly operator?: boolean },
  context: CommandContext,
): Promise<number> {
  const market = operator === true ? undefined : await openMarket(options, context);
  const check = new JournalCheck();
  for (;;) {
    const after = check.head.number;
    const records =
      (await market?.journal(after)) ??
      (await askMarketHost<readonly StoredJournalRecord[]>(
        context,
        'GET',
        `/v1/market/operator/journal?after=${after}`,
      ));
    for (const record of records) check.take(record);
    if (records.length === 0) break;
  }
  check.end();
  const { number, hash } = check.head;
  const what = check.isWhole ? 'every transfer was covered, and the balances sum to 0' : 'the hash chain is intact';
  if (market !== undefined) tell('keep this hash to detect later changes to the journal');
  return printMarketResult(
    { records: number, hash, isWhole: check.isWhole },
    `${integer(number)} records: ${what}. ${hash}`,
    context,
  );
}

const when = (atS: number): string => new Date(1000 * atS).toISOString().slice(0, 16).replace('T', ' ');

export function printMarketResult(result: object, sentence: string, { json }: CommandContext): number {
  if (json) printJson(result);
  else print(sentence);
  return 0;
}
