/** Tenant commands: deployments, accepting bids, confirming work and reselling leases. */

import { escrowOf, fundsOf } from '../ledger/accounts.ts';
import { availableMicro } from '../ledger/ledger.ts';
import { formatCredits } from '../ledger/money.ts';
import { orderCapacity } from '../matching/capacity.ts';
import { matchingProviders } from '../matching/screen.ts';
import { mayRun } from '../matching/trust.ts';
import type { CommandOf } from '../model/commands.ts';
import { BID, GROUP, LEASE } from '../model/lifecycles.ts';
import type { Group, Lease } from '../model/state.ts';
import { isWithin, overlap } from '../model/terms.ts';
import { hoursOver, invalidState, moved } from '../model/transitions.ts';
import { closeDeployment, closeGroup, closeLease, closeOrder, fill, orderOf, settleOrder } from './closing.ts';
import { type MarketContext, ownRow, recordEntry, recordEvent } from './context.ts';
import { pay } from './payments.ts';
import { recordHolder } from './registry.ts';
import { replaceStalled } from './replacement.ts';

const tenantOf = ({ tenant }: { readonly tenant: string }): readonly string[] => [tenant];

export function deploy(
  context: MarketContext,
  { run, depositMicro, whenOverdrawn, isCapped, groups }: CommandOf<'deploy'>,
): string {
  const { market, id, nowS } = context;
  const tenant = context.by!;
  if (market.deployments.get(id) !== undefined) return id;
  for (const { wants } of groups) if (wants.hours !== undefined && wants.hours.untilS <= nowS) throw hoursOver();
  const life = { state: 'active', sinceS: nowS } as const;
  market.deployments.set(id, {
    id,
    tenant,
    run,
    whenOverdrawn,
    ...(isCapped && { isCapped }),
    life,
    escrow: { state: 'open', sinceS: nowS },
    closesAtS: null,
  });
  recordEvent(context, 'deployment-made', id);
  moveToEscrow(context, id, depositMicro);
  for (const [i, terms] of groups.entries()) {
    const group: Group = {
      id: `${id}.${i + 1}`,
      deployment: id,
      tenant,
      ...terms,
      orders: 0,
      life: { state: 'open', sinceS: nowS },
    };
    order(context, group);
  }
  return id;
}

/** Opens a new order for a group, and invites the providers whose offers match. */
function order(context: MarketContext, before: Group): void {
  const { market, nowS } = context;
  const group = { ...before, orders: before.orders + 1 };
  const { wants, deployment, tenant, stands, biddingS } = group;
  const id = `${group.id}.${group.orders}`;
  const asked = matchingProviders(market, wants, nowS);
  market.groups.set(group.id, group);
  const bidsUntilS = stands ? null : nowS + biddingS;
  const life = { state: 'open', sinceS: nowS } as const;
  market.orders.set(id, { id, group: group.id, deployment, tenant, wants, asked, bidsUntilS, life });
  recordEvent(context, 'order-open', id);
}

function moveToEscrow(context: MarketContext, deployment: string, amountMicro: number): void {
  const what = 'credits for a deployment';
  recordEntry(context, {
    kind: 'pay',
    id: `deposit:${context.id}`,
    from: fundsOf(context.by!),
    to: escrowOf(deployment),
    amountMicro,
    what,
  });
  // A repeated command moves nothing.
  if (context.entries.length === 0) return;
  const before = context.market.deployments.get(deployment)!;
  context.market.deployments.set(deployment, { ...before, depositedMicro: (before.depositedMicro ?? 0) + amountMicro });
}

export function deposit(context: MarketContext, { deployment: id, amountMicro }: CommandOf<'deposit'>): string {
  const deployment = ownRow(context, context.market.deployments, 'deployment', id, tenantOf);
  if (deployment.life.state === 'closed')
    throw invalidState(
      `The deployment ${id} is closed.`,
      'Start a new one: `heliotrope train RUN.yaml --on market --budget CREDITS`.',
    );
  moveToEscrow(context, id, amountMicro);
  return id;
}

export function accept(
  context: MarketContext,
  { bid: id, islands, hours: part, invitation }: CommandOf<'accept'>,
): string {
  const { market, nowS } = context;
  const bid = market.bids.get(id);
  const order = bid && market.orders.get(bid.terms.order);
  if (bid === undefined || order?.tenant !== context.by)
    throw invalidState(`There is no bid ${id} for an order of yours.`, 'See `heliotrope market status`.');
  if (bid.life.state === 'open' && bid.validUntilS <= nowS)
    throw invalidState(`The bid ${id} expired ${nowS - bid.validUntilS} s ago.`, 'Accept another one.');
  const life = moved(BID, id, bid.life, 'active', nowS);
  if (bid.life.state !== 'open') throw invalidState(`The bid ${id} is accepted already.`, 'Nothing was changed.');
  const { terms } = bid;
  const hours = part ?? bid.hours;
  if (part !== undefined && bid.hours !== undefined && !isWithin(part, bid.hours))
    throw invalidState(`The bid ${id} is for other hours.`, 'Accept it for all or part of its own hours.');
  if (hours !== undefined && hours.untilS <= nowS) throw hoursOver();
  const room = orderCapacity(context, order, hours);
  if (order.life.state !== 'open' || islands > Math.min(room, terms.islands))
    throw invalidState(
      `Cannot accept ${islands} islands: the order ${order.id} has room for ${Math.max(0, room)} more islands in these hours, and the bid has ${terms.islands}.`,
      'Accept fewer islands.',
    );
  if (availableMicro(market, escrowOf(order.deployment)) === 0)
    throw invalidState(
      'This deployment has no credits in escrow.',
      `Add credits: \`heliotrope ledger deposit ${order.deployment} CREDITS\`.`,
    );
  const deployment = market.deployments.get(order.deployment)!;
  const lease: Lease = {
    id,
    order: order.id,
    group: order.group,
    deployment: deployment.id,
    tenant: order.tenant,
    provider: bid.provider,
    run: deployment.run,
    invitation,
    islands,
    price: terms.price,
    tokensPerS: terms.tokensPerS,
    gPerKWh: terms.gPerKWh,
    noticeS: terms.noticeS,
    hours,
    beganS: Math.max(nowS, hours?.fromS ?? nowS),
    reclaimedAtS: null,
    ...nothingBilled(nowS),
  };
  market.bids.set(id, { ...bid, life });
  market.leases.set(id, lease);
  recordHolder(context, lease);
  recordEvent(context, 'lease-made', id);
  replaceStalled(context, order, hours);
  fill(context, order);
  return id;
}

export function pauseGroup(context: MarketContext, { group: id }: CommandOf<'pause-group'>): string {
  const group = ownRow(context, context.market.groups, 'group', id, tenantOf);
  context.market.groups.set(id, { ...group, life: moved(GROUP, id, group.life, 'paused', context.nowS) });
  const current = orderOf(context, group);
  if (current !== undefined) closeOrder(context, current, 'group-paused');
  recordEvent(context, 'group-paused', id);
  return id;
}

export function resumeGroup(context: MarketContext, { group: id }: CommandOf<'resume-group'>): string {
  const group = ownRow(context, context.market.groups, 'group', id, tenantOf);
  if (group.life.state === 'open') throw invalidState(`The group ${id} is open already.`, 'Nothing was changed.');
  // A deployment group without credits keeps its order and leases, which resume after a deposit.
  if (group.life.state === 'insufficient-funds')
    throw invalidState(
      `The group ${id} is paused because it has no credits.`,
      `Add credits: \`heliotrope ledger deposit ${group.deployment} CREDITS\`.`,
    );
  order(context, { ...group, life: moved(GROUP, id, group.life, 'open', context.nowS) });
  return id;
}

export function endGroup(context: MarketContext, { group: id }: CommandOf<'close-group'>): string {
  closeGroup(context, ownRow(context, context.market.groups, 'group', id, tenantOf), 'closed-by-tenant');
  return id;
}

export function endDeployment(
  context: MarketContext,
  { deployment: id, because }: CommandOf<'close-deployment'>,
): string {
  closeDeployment(context, ownRow(context, context.market.deployments, 'deployment', id, tenantOf), because);
  return id;
}

/** Pays immediately for the tokens that the tenant confirms as merged. */
export function confirm(context: MarketContext, { lease: id, tokens, energy }: CommandOf<'confirm'>): string {
  const { market } = context;
  const lease = ownRow(context, market.leases, 'lease', id, tenantOf);
  market.leases.set(id, {
    ...lease,
    energy: energy ?? lease.energy,
    confirmedTokens: Math.max(tokens, lease.confirmedTokens),
  });
  for (const payment of market.payments.of(id))
    if (payment.life.state === 'pending' && payment.upToTokens <= tokens) pay(context, payment);
  return id;
}

export function resell(context: MarketContext, { lease: id, premiumMicro, fromS }: CommandOf<'resell'>): string {
  const lease = ownRow(context, context.market.leases, 'lease', id, tenantOf);
  moved(LEASE, id, lease.life, 'active', context.nowS);
  if (premiumMicro !== null && lease.reclaimedAtS !== null)
    throw invalidState(`The provider has given notice on the lease ${id}.`, 'Use it until the notice period ends.');
  if (fromS !== undefined && (lease.hours === undefined || fromS <= lease.hours.fromS || fromS >= lease.hours.untilS))
    throw invalidState(
      lease.hours === undefined
        ? `The lease ${id} has no fixed hours: it lasts until its run is over.`
        : `The start time of the sale is outside the hours of the lease ${id}.`,
      'Omit the time to sell the rest of the lease.',
    );
  context.market.leases.set(id, { ...lease, premiumMicro, soldFromS: fromS });
  recordEvent(context, premiumMicro === null ? 'lease-kept' : 'lease-for-sale', id);
  return id;
}

/** The hours of a lease that are for sale; undefined if it has no fixed hours. */
export const soldHoursOf = ({ hours, soldFromS = 0 }: Pick<Lease, 'hours' | 'soldFromS'>, nowS: number) =>
  hours === undefined || soldFromS <= nowS ? hours : { ...hours, fromS: soldFromS };

/** Takes over the rest of another tenant's lease, at the price and hours that its provider agreed to. */
export function takeOver(
  context: MarketContext,
  { lease: id, group: groupId, invitation }: CommandOf<'take-over'>,
): string {
  const { market, nowS } = context;
  const group = ownRow(context, market.groups, 'group', groupId, tenantOf);
  const lease = market.leases.get(id);
  const order = orderOf(context, group);
  if (market.leases.get(context.id) !== undefined) return context.id;
  const isOver = lease?.hours !== undefined && lease.hours.untilS <= nowS;
  if (lease?.premiumMicro == null || lease.life.state !== 'active' || isOver)
    throw invalidState(`The lease ${id} is not for sale.`, 'See `heliotrope market windows`.');
  if (lease.tenant === context.by || lease.provider === context.by)
    throw invalidState(`You are already the tenant or provider of the lease ${id}.`, 'Choose another lease.');
  const hours = soldHoursOf(lease, nowS);
  const isWanted = order?.life.state === 'open' && overlap(hours, order.wants.hours);
  if (!isWanted || orderCapacity(context, order, hours) < lease.islands)
    throw invalidState(
      `The group ${groupId} has no room for ${lease.islands} more islands in these hours.`,
      'Order more islands.',
    );
  if (!mayRun(market, lease.provider, order.wants))
    throw invalidState(`The machine of the lease ${id} is outside your order's restriction.`, 'Choose another lease.');
  const { premiumMicro, tenant: seller } = lease;
  if (-premiumMicro > availableMicro(market, fundsOf(seller)))
    throw invalidState(
      `The seller of the lease ${id} lacks the credits to pay the negative premium.`,
      'Choose another lease.',
    );
  const escrow = escrowOf(group.deployment);
  const [from, to] = premiumMicro > 0 ? [escrow, fundsOf(seller)] : [fundsOf(seller), escrow];
  const what = `taking over ${id}`;
  if (premiumMicro !== 0)
    recordEntry(context, {
      kind: 'pay',
      id: `premium:${context.id}`,
      from,
      to,
      amountMicro: Math.abs(premiumMicro),
      what,
    });
  if (availableMicro(market, escrow) === 0)
    throw invalidState(
      `The premium of ${formatCredits(premiumMicro)} credits leaves nothing to pay for the lease's work.`,
      `Add credits: \`heliotrope ledger deposit ${group.deployment} CREDITS\`.`,
    );
  // End bidding on the seller's order, so that it does not rent a replacement for the lease it sold.
  const sold = market.orders.get(lease.order)!;
  if (sold.life.state === 'open') settleOrder(context, sold);
  // When part of a lease is resold, the seller keeps the hours before the sold range.
  if (hours === lease.hours) closeLease(context, lease, 'taken-over');
  else
    market.leases.set(id, {
      ...lease,
      hours: { ...lease.hours!, untilS: hours!.fromS },
      premiumMicro: null,
      soldFromS: undefined,
    });
  const next: Lease = {
    ...lease,
    id: context.id,
    order: order.id,
    group: group.id,
    deployment: group.deployment,
    tenant: group.tenant,
    run: market.deployments.get(group.deployment)!.run,
    invitation,
    hours,
    ...forModel(lease, order.wants.flopPerToken / sold.wants.flopPerToken),
    beganS: Math.max(nowS, hours?.fromS ?? lease.beganS),
    ...nothingBilled(nowS),
  };
  market.leases.set(next.id, next);
  recordHolder(context, next);
  recordEvent(context, 'lease-made', next.id);
  replaceStalled(context, order, hours);
  fill(context, order);
  return next.id;
}

/** Scales a lease's token price and throughput to a model that needs `times` as many FLOPs per token. */
function forModel({ price, tokensPerS }: Lease, times: number): Pick<Lease, 'price' | 'tokensPerS'> {
  const perMTokensMicro = Math.ceil(price.perMTokensMicro * times);
  if (!Number.isSafeInteger(perMTokensMicro))
    throw invalidState(
      `A token of your model costs ${times} times as much, which exceeds the maximum price.`,
      'Take over a lease for a model of similar size.',
    );
  return { price: { ...price, perMTokensMicro }, tokensPerS: tokensPerS / times };
}

const nothingBilled = (nowS: number) =>
  ({
    tokens: 0,
    confirmedTokens: 0,
    billedMicro: 0,
    energy: undefined,
    payments: 0,
    paidUntilS: null,
    premiumMicro: null,
    soldFromS: undefined,
    health: undefined,
    verification: undefined,
    withheldMicro: undefined,
    withheldTokens: undefined,
    idleS: undefined,
    life: { state: 'active', sinceS: nowS },
  }) as const;
