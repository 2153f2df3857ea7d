import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { describeBid, describeLowBudget, isPaidByWork, minBudgetMicro } from '../../market/agents/bid-text.ts';
import { describeLeaseChecks } from '../../market/agents/lease-text.ts';
import { fundsOf } from '../../market/core/ledger/accounts.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import type { OrderView, ParticipantView } from '../../market/server/schema.ts';
import { count, duration, integer } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson } from '../common/context.ts';
import { printMarketResult } from './ledger.ts';
import { type MarketOptions, openMarket } from './open.ts';

/** Commands that show and change a participant's orders, leases and payments. */

export async function marketStatus(
  options: MarketOptions & { readonly all?: boolean },
  context: CommandContext,
): Promise<number> {
  const mine = await (await openMarket(options, context)).mine();
  if (context.json) printJson(mine);
  else for (const line of statusLines(mine, Date.now() / 1000, options.all === true)) print(line);
  return 0;
}

function* statusLines(mine: ParticipantView, nowS: number, all: boolean): Generator<string> {
  const alive = <Row extends { readonly standing: ExplainedStatus }>(rows: readonly Row[]): readonly Row[] =>
    rows.filter(({ standing }) => all || !['closed', 'lost'].includes(standing.state));
  yield `${formatCredits(mine.funds.availableMicro)} credits available in the account ${fundsOf(mine.key)}`;
  if (mine.offer !== null)
    yield `offer ${mine.offer.name}: ${count(mine.offer.islands, 'island')}${mine.offer.region === null ? '' : ` in ${mine.offer.region}`}`;
  for (const { id, run, standing } of alive(mine.deployments)) yield* lines('deployment', id, run.id, standing, nowS);
  // A deployment's group of islands that is still open is listed as its order instead.
  for (const { id, deployment, standing } of alive(mine.groups))
    if (!['open', 'closed'].includes(standing.state)) yield* lines('group', id, `of ${deployment}`, standing, nowS);
  for (const order of alive(mine.orders)) {
    const { id, wants, room, standing } = order;
    yield* lines('order', id, `${count(wants.islands, 'island')}, ${room} missing`, standing, nowS);
    yield* lowBudgetLines(mine, order);
  }
  for (const bid of alive(mine.bids))
    yield* lines('bid', bid.id, `${bid.name}: ${describeBid(bid)}`, bid.standing, nowS);
  for (const lease of alive(mine.leases)) {
    const { id, run, islands, tokens, billedMicro, standing } = lease;
    const sum = `${integer(tokens)} tokens for ${formatCredits(billedMicro)} credits`;
    yield* lines('lease', id, `${islands} for ${run.id}: ${sum}`, standing, nowS);
    const checks = describeLeaseChecks(lease);
    if (checks !== '') yield `${' '.repeat(12)}${checks}`;
  }
  for (const { id, coveredMicro, owedMicro, objection, standing } of alive(mine.payments)) {
    yield* lines('payment', id, `${formatCredits(coveredMicro + owedMicro)} credits`, standing, nowS);
    if (objection !== null) yield `${' '.repeat(12)}${sanitized(objection.evidence, 1_000)}`;
  }
}

/** Explains an order without leases whose bids, including expired ones, all cost too much for its budget. */
function* lowBudgetLines({ bids, deployments, leases }: ParticipantView, order: OrderView): Generator<string> {
  if (order.standing.state !== 'open' || leases.some((lease) => lease.deployment === order.deployment)) return;
  const budgetMicro = deployments.find(({ id }) => id === order.deployment)?.availableMicro;
  const needs = bids
    .filter((bid) => bid.order === order.id && isPaidByWork(bid))
    .map((bid) => minBudgetMicro({ ...bid, islands: order.wants.islands }));
  if (budgetMicro !== undefined && needs.length > 0 && budgetMicro < Math.min(...needs))
    yield `${' '.repeat(12)}${describeLowBudget(budgetMicro, Math.min(...needs))}`;
}

function* lines(
  kind: string,
  id: string,
  what: string,
  { state, next, fix }: ExplainedStatus,
  nowS: number,
): Generator<string> {
  yield `${kind.padEnd(11)} ${id.padEnd(26)} ${state.padEnd(9)} ${sanitized(what, 200)}`;
  const inS = next?.atS == null ? '' : ` (${next.atS > nowS ? `in ${duration(next.atS - nowS)}` : 'now'})`;
  if (next !== null) yield `${' '.repeat(12)}${sanitized(next.what, 600)}${inS}${fix === null ? '' : ` Try: ${fix}`}`;
}

export async function lease(id: string, options: MarketOptions, context: CommandContext): Promise<number> {
  const mine = await (await openMarket(options, context)).mine();
  const found = { ...mine, deployments: [], groups: [], orders: [], bids: [] };
  const leases = mine.leases.filter((each) => each.id === id);
  const payments = mine.payments.filter((each) => each.lease === id);
  if (context.json) printJson({ lease: leases[0] ?? null, payments });
  else if (leases.length === 0) print(`You have no lease ${id}. List your leases with: heliotrope market status --all`);
  else
    for (const line of [...statusLines({ ...found, leases, payments }, Date.now() / 1000, true)].slice(1)) print(line);
  return leases.length === 0 ? 1 : 0;
}

export async function closeLease(id: string, options: MarketOptions, context: CommandContext): Promise<number> {
  await (await openMarket(options, context)).send({ kind: 'close-lease', lease: id });
  return printMarketResult(
    { lease: id, closed: true },
    `The lease ${id} is closed. Completed work is still paid.`,
    context,
  );
}

export async function audit(id: string, options: MarketOptions, context: CommandContext): Promise<number> {
  const market = await openMarket(options, context);
  await market.send({ kind: 'audit', lease: id });
  const key = market.identity.publicKey;
  return printMarketResult(
    { lease: id, auditor: key },
    `Audit signed. Tenants who trust you can require it with --signed-by=${key}`,
    context,
  );
}

export async function changeGroup(
  kind: 'pause-group' | 'resume-group',
  group: string,
  options: MarketOptions,
  context: CommandContext,
): Promise<number> {
  await (await openMarket(options, context)).send({ kind, group });
  const what = kind === 'pause-group' ? 'is paused: it has no islands, and costs nothing.' : 'takes bids again.';
  return printMarketResult({ group, done: kind }, `The group ${group} ${what}`, context);
}

export async function dispute(
  payment: string,
  answer: string,
  options: MarketOptions,
  context: CommandContext,
): Promise<number> {
  await (await openMarket(options, context)).send({ kind: 'dispute', payment, answer });
  return printMarketResult(
    { payment, disputed: true },
    `The dispute of ${payment} awaits the operator's decision.`,
    context,
  );
}
