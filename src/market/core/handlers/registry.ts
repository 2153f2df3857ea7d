/** Records machines, and their access to runs, as offers and leases come and go. */

import { hasRegistry } from '../matching/trust.ts';
import { invitationIdOf } from '../model/lease-invitation.ts';
import type { RegisteredMachine } from '../model/machines.ts';
import type { Lease, Market } from '../model/state.ts';
import type { OfferTerms } from '../model/terms.ts';
import type { MarketContext } from './context.ts';

/** A machine on which nobody has decided, and which never had a lease, is forgotten after this long without an offer. */
const UNDECIDED_S = 7 * 86_400;

/** The machine's row, or the row of a new machine. */
export const machineOf = ({ market, nowS }: MarketContext, provider: string): RegisteredMachine =>
  market.machines.get(provider) ?? {
    provider,
    name: null,
    state: 'waiting',
    sinceS: nowS,
    groups: [],
    invitation: null,
    declared: null,
    seenS: nowS,
  };

/** @param terms null if the machine has nothing to offer now */
export function recordMachine(context: MarketContext, provider: string, terms: OfferTerms | null): void {
  if (!hasRegistry(context.market)) return;
  const before = machineOf(context, provider);
  const declared = terms === null ? before.declared : declaredIn(terms);
  const name = before.name ?? (before.state === 'approved' ? (declared?.name ?? null) : null);
  context.market.machines.set(provider, { ...before, name, declared, seenS: context.nowS });
}

function declaredIn({ name, accelerator, acceleratorMemoryGB, memoryGB }: OfferTerms): RegisteredMachine['declared'] {
  return { name, accelerator, acceleratorMemoryGB, memoryGB };
}

const holderIdOf = ({ tenant, run, provider }: Lease): string => `${tenant}/${run.id}/${provider}`;

/** A machine can read a run's data from the moment at which a lease gives it the invitation. */
export function recordHolder({ market, nowS }: MarketContext, lease: Lease): void {
  if (!hasRegistry(market)) return;
  const { tenant, provider, run, beganS, life } = lease;
  const id = holderIdOf(lease);
  const before = market.holders.get(id);
  const invitation = invitationIdOf(lease.invitation);
  market.holders.set(id, {
    id,
    tenant,
    provider,
    run: run.id,
    restrictTo: market.orders.get(lease.order)?.wants.restrictTo,
    invitations: [...(before?.invitations ?? []), ...(invitation === undefined ? [] : [invitation])],
    revoked: before?.revoked ?? [],
    wasApproved: (before?.wasApproved ?? true) && market.machines.get(provider)?.state === 'approved',
    fromS: Math.min(before?.fromS ?? nowS, beganS),
    untilS: Math.max(before?.untilS ?? 0, life.sinceS),
  });
}

export function recordLeaseEnd({ market, nowS }: MarketContext, lease: Lease): void {
  const holder = market.holders.get(holderIdOf(lease));
  if (holder !== undefined) market.holders.set(holder.id, { ...holder, untilS: nowS });
}

export function pruneRegistry(market: Market, nowS: number): void {
  for (const [id, { expiresAtS }] of [...market.machineInvitations.entries()])
    if (expiresAtS <= nowS) market.machineInvitations.delete(id);
  for (const [provider, { state, name, groups, seenS }] of [...market.machines.entries()]) {
    const isUntouched = state === 'waiting' && name === null && groups.length === 0;
    if (isUntouched && seenS < nowS - UNDECIDED_S && market.reputations.get(provider) === undefined)
      market.machines.delete(provider);
  }
}
