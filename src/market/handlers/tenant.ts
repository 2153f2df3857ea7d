import type { CommandOf } from '../commands.ts';
import { escrowOf, fundsOf } from '../ledger/accounts.ts';
import { availableMicro } from '../ledger/ledger.ts';
import { formatCredits } from '../ledger/money.ts';
import { BID } from '../lifecycle/bid.ts';
import { GROUP } from '../lifecycle/group.ts';
import { LEASE } from '../lifecycle/lease.ts';
import { moved } from '../lifecycle/life.ts';
import { whoFits } from '../matching/screen.ts';
import type { Group, Lease } from '../state.ts';
import { isWithin, overlap } from '../terms.ts';
import { book, type Desk, hoursOver, impossible, note, ownRow } from './context.ts';
import { closeDeployment, closeGroup, closeLease, closeOrder, fill, orderOf, roomOf, settleOrder } from './ends.ts';
import { pay } from './payments.ts';
import { replaceStalled } from './replacement.ts';

const tenantOf = ({ tenant }: { readonly tenant: string }): readonly string[] => [tenant];

export function deploy(desk: Desk, { run, depositMicro, whenOverdrawn, groups }: CommandOf<'deploy'>): string {
  const { market, id, nowS } = desk;
  const tenant = desk.by!;
  if (market.deployments.get(id) !== undefined) return id;
  for (const { wants } of groups) if (wants.hours !== undefined && wants.hours.untilS <= nowS) throw hoursOver();
  const life = { state: 'active', sinceS: nowS } as const;
  market.deployments.set(id, {
    id,
    tenant,
    run,
    whenOverdrawn,
    life,
    escrow: { state: 'open', sinceS: nowS },
    closesAtS: null,
  });
  note(desk, 'deployment-made', id);
  setAside(desk, id, depositMicro);
  for (const [i, terms] of groups.entries()) {
    const group: Group = {
      id: `${id}.${i + 1}`,
      deployment: id,
      tenant,
      ...terms,
      orders: 0,
      life: { state: 'open', sinceS: nowS },
    };
    order(desk, group);
  }
  return id;
}

/** Calls for bids: those are asked whose offers fit. */
function order(desk: Desk, before: Group): void {
  const { market, nowS } = desk;
  const group = { ...before, orders: before.orders + 1 };
  const { wants, deployment, tenant, stands, biddingS } = group;
  const id = `${group.id}.${group.orders}`;
  const asked = whoFits(market, wants, nowS);
  market.groups.set(group.id, group);
  const bidsUntilS = stands ? null : nowS + biddingS;
  const life = { state: 'open', sinceS: nowS } as const;
  market.orders.set(id, { id, group: group.id, deployment, tenant, wants, asked, bidsUntilS, life });
  note(desk, 'order-open', id);
}

function setAside(desk: Desk, deployment: string, amountMicro: number): void {
  const what = 'credits for a deployment';
  book(desk, {
    kind: 'pay',
    id: `deposit:${desk.id}`,
    from: fundsOf(desk.by!),
    to: escrowOf(deployment),
    amountMicro,
    what,
  });
}

export function deposit(desk: Desk, { deployment: id, amountMicro }: CommandOf<'deposit'>): string {
  const deployment = ownRow(desk, desk.market.deployments, 'deployment', id, tenantOf);
  if (deployment.life.state === 'closed')
    throw impossible(
      `The deployment ${id} is closed.`,
      'Begin another: `heliotrope train RUN.yaml --on market --budget CREDITS`.',
    );
  setAside(desk, id, amountMicro);
  return id;
}

/** Turns a bid into a lease. */
export function accept(desk: Desk, { bid: id, islands, hours: part, invitation }: CommandOf<'accept'>): string {
  const { market, nowS } = desk;
  const bid = market.bids.get(id);
  const order = bid && market.orders.get(bid.terms.order);
  if (bid === undefined || order?.tenant !== desk.by)
    throw impossible(`There is no bid ${id} for an order of yours.`, 'See `heliotrope market status`.');
  if (bid.life.state === 'open' && bid.validUntilS <= nowS)
    throw impossible(`The bid ${id} expired ${nowS - bid.validUntilS} s ago.`, 'Accept another one.');
  const life = moved(BID, id, bid.life, 'active', nowS);
  if (bid.life.state !== 'open') throw impossible(`The bid ${id} is accepted already.`, 'Nothing was changed.');
  const { terms } = bid;
  const hours = part ?? bid.hours;
  if (part !== undefined && bid.hours !== undefined && !isWithin(part, bid.hours))
    throw impossible(`The bid ${id} is for other hours.`, 'Accept it for its own, or for a part of them.');
  if (hours !== undefined && hours.untilS <= nowS) throw hoursOver();
  const room = roomOf(desk, order, hours);
  if (order.life.state !== 'open' || islands > Math.min(room, terms.islands))
    throw impossible(
      `The order ${order.id} has room for ${Math.max(0, room)} more islands in these hours, the bid has ${terms.islands}, and ${islands} are accepted.`,
      'Accept fewer islands.',
    );
  if (availableMicro(market, escrowOf(order.deployment)) === 0)
    throw impossible(
      'No credits are set aside for this deployment.',
      `Set some aside: \`heliotrope ledger deposit ${order.deployment} CREDITS\`.`,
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
  note(desk, 'lease-made', id);
  replaceStalled(desk, order, hours);
  fill(desk, order);
  return id;
}

export function pauseGroup(desk: Desk, { group: id }: CommandOf<'pause-group'>): string {
  const group = ownRow(desk, desk.market.groups, 'group', id, tenantOf);
  desk.market.groups.set(id, { ...group, life: moved(GROUP, id, group.life, 'paused', desk.nowS) });
  const current = orderOf(desk, group);
  if (current !== undefined) closeOrder(desk, current, 'group-paused');
  note(desk, 'group-paused', id);
  return id;
}

export function resumeGroup(desk: Desk, { group: id }: CommandOf<'resume-group'>): string {
  const group = ownRow(desk, desk.market.groups, 'group', id, tenantOf);
  if (group.life.state === 'open') throw impossible(`The group ${id} is open already.`, 'Nothing was changed.');
  // Its order and its leases are still there.
  if (group.life.state === 'insufficient-funds')
    throw impossible(
      `The group ${id} rests for want of credits.`,
      `Set more aside: \`heliotrope ledger deposit ${group.deployment} CREDITS\`.`,
    );
  order(desk, { ...group, life: moved(GROUP, id, group.life, 'open', desk.nowS) });
  return id;
}

export function endGroup(desk: Desk, { group: id }: CommandOf<'close-group'>): string {
  closeGroup(desk, ownRow(desk, desk.market.groups, 'group', id, tenantOf), 'closed-by-tenant');
  return id;
}

export function endDeployment(desk: Desk, { deployment: id, because }: CommandOf<'close-deployment'>): string {
  closeDeployment(desk, ownRow(desk, desk.market.deployments, 'deployment', id, tenantOf), because);
  return id;
}

/** What the tenant himself says was merged needs no further wait. */
export function confirm(desk: Desk, { lease: id, tokens, energy }: CommandOf<'confirm'>): string {
  const { market } = desk;
  const lease = ownRow(desk, market.leases, 'lease', id, tenantOf);
  market.leases.set(id, {
    ...lease,
    energy: energy ?? lease.energy,
    confirmedTokens: Math.max(tokens, lease.confirmedTokens),
  });
  for (const payment of market.payments.of(id))
    if (payment.life.state === 'pending' && payment.upToTokens <= tokens) pay(desk, payment);
  return id;
}

export function resell(desk: Desk, { lease: id, premiumMicro, fromS }: CommandOf<'resell'>): string {
  const lease = ownRow(desk, desk.market.leases, 'lease', id, tenantOf);
  moved(LEASE, id, lease.life, 'active', desk.nowS);
  if (premiumMicro !== null && lease.reclaimedAtS !== null)
    throw impossible(`The provider of the lease ${id} needs his machine.`, 'Use it until then.');
  if (fromS !== undefined && (lease.hours === undefined || fromS <= lease.hours.fromS || fromS >= lease.hours.untilS))
    throw impossible(
      lease.hours === undefined
        ? `The lease ${id} has no fixed hours: it lasts until its run is over.`
        : `The lease ${id} has no hours both before and after that time.`,
      'Sell all that is left of it, without a time.',
    );
  desk.market.leases.set(id, { ...lease, premiumMicro, soldFromS: fromS });
  note(desk, premiumMicro === null ? 'lease-kept' : 'lease-for-sale', id);
  return id;
}

/** What of a lease's hours is for sale: undefined where it has none. */
export const soldHoursOf = ({ hours, soldFromS = 0 }: Pick<Lease, 'hours' | 'soldFromS'>, nowS: number) =>
  hours === undefined || soldFromS <= nowS ? hours : { ...hours, fromS: soldFromS };

/** The rest of another tenant's lease, at the price and in the hours that its provider agreed to. */
export function takeOver(desk: Desk, { lease: id, group: groupId, invitation }: CommandOf<'take-over'>): string {
  const { market, nowS } = desk;
  const group = ownRow(desk, market.groups, 'group', groupId, tenantOf);
  const lease = market.leases.get(id);
  const order = orderOf(desk, group);
  if (market.leases.get(desk.id) !== undefined) return desk.id;
  const isOver = lease?.hours !== undefined && lease.hours.untilS <= nowS;
  if (lease?.premiumMicro == null || lease.life.state !== 'active' || isOver)
    throw impossible(`The lease ${id} is not for sale.`, 'See `heliotrope market windows`.');
  if (lease.tenant === desk.by || lease.provider === desk.by)
    throw impossible(`You have a part in the lease ${id} already.`, 'Take over one of others.');
  const hours = soldHoursOf(lease, nowS);
  const isWanted = order?.life.state === 'open' && overlap(hours, order.wants.hours);
  if (!isWanted || roomOf(desk, order, hours) < lease.islands)
    throw impossible(
      `The group ${groupId} has no room for ${lease.islands} more islands in these hours.`,
      'Order more islands.',
    );
  const { premiumMicro, tenant: seller } = lease;
  if (-premiumMicro > availableMicro(market, fundsOf(seller)))
    throw impossible(`The tenant of the lease ${id} has not the credits that he adds to it.`, 'Take over another one.');
  const escrow = escrowOf(group.deployment);
  const [from, to] = premiumMicro > 0 ? [escrow, fundsOf(seller)] : [fundsOf(seller), escrow];
  const what = `taking over ${id}`;
  if (premiumMicro !== 0)
    book(desk, { kind: 'pay', id: `premium:${desk.id}`, from, to, amountMicro: Math.abs(premiumMicro), what });
  if (availableMicro(market, escrow) === 0)
    throw impossible(
      `After ${formatCredits(premiumMicro)} credits for the lease nothing is left to pay its work.`,
      `Set more aside: \`heliotrope ledger deposit ${group.deployment} CREDITS\`.`,
    );
  // Whoever sells islands does not look for others in their place.
  const sold = market.orders.get(lease.order)!;
  if (sold.life.state === 'open') settleOrder(desk, sold);
  // The seller keeps the hours before those that he sold.
  if (hours === lease.hours) closeLease(desk, lease, 'taken-over');
  else
    market.leases.set(id, {
      ...lease,
      hours: { ...lease.hours!, untilS: hours!.fromS },
      premiumMicro: null,
      soldFromS: undefined,
    });
  const next: Lease = {
    ...lease,
    id: desk.id,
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
  note(desk, 'lease-made', next.id);
  replaceStalled(desk, order, hours);
  fill(desk, order);
  return next.id;
}

/** A provider agreed to a price for work: a token of a model that is twice as large is twice as much. @param times as much */
function forModel({ price, tokensPerS }: Lease, times: number): Pick<Lease, 'price' | 'tokensPerS'> {
  const perMTokensMicro = Math.ceil(price.perMTokensMicro * times);
  if (!Number.isSafeInteger(perMTokensMicro))
    throw impossible(
      `For your model a token costs ${times} times as much.`,
      'Take over a lease of a model like yours.',
    );
  return { price: { ...price, perMTokensMicro }, tokensPerS: tokensPerS / times };
}

/** Of a lease that begins. */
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
    idleS: undefined,
    life: { state: 'active', sinceS: nowS },
  }) as const;
