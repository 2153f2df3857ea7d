/** The operator's decisions about machines. Each takes effect on offers, bids and leases in its own transaction. */

import { createHash } from 'node:crypto';
import { HelioError } from '../../../util/errors.ts';
import { hasRegistry, isAdmitted, mayRun } from '../matching/trust.ts';
import type { CommandOf } from '../model/commands.ts';
import {
  ENROLLMENT,
  type Enrollment,
  INVITATION_REFUSALS,
  type MachineInvitation,
  type MachineState,
  type ProviderMode,
} from '../model/machines.ts';
import type { Market } from '../model/state.ts';
import { RETENTION_S } from './clock.ts';
import { closeBid, closeLease } from './closing.ts';
import { type MarketContext, recordEvent } from './context.ts';
import { matchOffer } from './provider.ts';
import { machineOf, recordHolder, recordMachine } from './registry.ts';

const MAX_GROUPS = 200;

/** Requires a registry. */
export const enrollmentOf = ({ enrollment }: Market): Enrollment => enrollment.get(ENROLLMENT)!;

const sha256Of = (code: string): string => createHash('sha256').update(code).digest('hex');

/** A machine keeps its invitation's ID, so a code can be recognized after its used-up invitation is deleted. */
export const machineInvitationIdOf = (code: string): string => sha256Of(code).slice(0, 12);

export function invitationStateOf(
  market: Market,
  code: string,
  nowS: number,
): 'valid' | keyof typeof INVITATION_REFUSALS {
  const [invitation] = market.machineInvitations.of(sha256Of(code));
  if (invitation !== undefined) return nowS < invitation.expiresAtS ? 'valid' : 'expired';
  const id = machineInvitationIdOf(code);
  for (const [, machine] of market.machines.entries()) if (machine.invitation === id) return 'used';
  return 'unknown';
}

/** Starts the registry with the offers and leases that an earlier version has left. Does nothing if it exists. */
export function openRegistry(context: MarketContext): void {
  const { market, nowS } = context;
  if (hasRegistry(market)) return;
  market.enrollment.set(ENROLLMENT, { providers: null, groups: [], recordedFromS: nowS - RETENTION_S });
  for (const [provider, { terms }] of [...market.absentOffers.entries(), ...market.offers.entries()])
    recordMachine(context, provider, terms);
  for (const [, lease] of market.leases.entries()) {
    recordMachine(context, lease.provider, null);
    recordHolder(context, lease);
  }
}

export function setProviderMode(context: MarketContext, providers: ProviderMode): void {
  const { market } = context;
  if (enrollmentOf(market).providers === providers) return;
  market.enrollment.set(ENROLLMENT, { ...enrollmentOf(market), providers });
  recordEvent(context, 'providers-chosen', providers);
  for (const [provider] of [...market.machines.entries()]) enforce(context, provider);
}

export interface MachineDecision {
  readonly state?: Exclude<MachineState, 'waiting'> | undefined;
  readonly name?: string | undefined;
  readonly groups?: readonly string[] | undefined;
}

/** @throws HelioError HELIO-1006 for an unknown group */
export function decideMachine(context: MarketContext, provider: string, decision: MachineDecision): void {
  const { market, nowS } = context;
  const before = machineOf(context, provider);
  const { state = before.state, name = before.name, groups = before.groups } = decision;
  requireGroups(market, groups);
  market.machines.set(provider, {
    ...before,
    state,
    sinceS: state === before.state ? before.sinceS : nowS,
    name: name ?? (state === 'waiting' ? null : (before.declared?.name ?? null)),
    groups: state === 'removed' ? [] : [...new Set(groups)],
  });
  // The owner still has the invitation, and could use it with a new key.
  if (state !== 'approved' && before.invitation !== null) market.machineInvitations.delete(before.invitation);
  recordEvent(context, state === before.state ? 'machine-changed' : `machine-${state}`, provider);
  enforce(context, provider);
}

/** Makes every approved machine wait for approval again, with its name and groups, and revokes all invitations. */
export function withdrawApprovals(context: MarketContext): void {
  const { market, nowS } = context;
  for (const [id] of [...market.machineInvitations.entries()]) market.machineInvitations.delete(id);
  for (const [provider, machine] of [...market.machines.entries()]) {
    if (machine.state !== 'approved') continue;
    market.machines.set(provider, { ...machine, state: 'waiting', sinceS: nowS });
    recordEvent(context, 'machine-changed', provider);
    enforce(context, provider);
  }
}

/** @throws HelioError HELIO-1006 for an unknown group */
function requireGroups(market: Market, names: readonly string[]): void {
  const { groups } = enrollmentOf(market);
  const unknown = names.find((name) => !groups.includes(name));
  if (unknown === undefined) return;
  const known = groups.length === 0 ? '' : `Its groups are: ${groups.join(', ')}. `;
  throw new HelioError(
    'HELIO-1006',
    `This server has no machine group "${unknown}".`,
    `${known}To add one: \`heliotrope community groups add NAME\`.`,
  );
}

export function addGroup({ market }: MarketContext, name: string): void {
  const before = enrollmentOf(market);
  const twin = before.groups.find((each) => each.normalize().toLowerCase() === name.normalize().toLowerCase());
  if (twin !== undefined && twin !== name)
    throw new HelioError(
      'HELIO-1006',
      `This server already has the group "${twin}".`,
      'Use that group, or another name.',
    );
  const groups = [...new Set([...before.groups, name])].sort();
  if (groups.length > MAX_GROUPS)
    throw new HelioError('HELIO-1006', `This server has the maximum of ${MAX_GROUPS} groups.`, 'Remove unused groups.');
  market.enrollment.set(ENROLLMENT, { ...before, groups });
}

export function removeGroup(context: MarketContext, name: string): void {
  const { market } = context;
  requireGroups(market, [name]);
  const without = (groups: readonly string[]): string[] => groups.filter((each) => each !== name);
  market.enrollment.set(ENROLLMENT, { ...enrollmentOf(market), groups: without(enrollmentOf(market).groups) });
  for (const [id, invitation] of [...market.machineInvitations.entries()])
    market.machineInvitations.set(id, { ...invitation, groups: without(invitation.groups) });
  for (const [provider, { groups }] of [...market.machines.entries()])
    if (groups.includes(name)) decideMachine(context, provider, { groups: without(groups) });
}

/** @param code the secret, of which only the hash is stored */
export function inviteMachines(
  { market, nowS }: MarketContext,
  code: string,
  terms: Omit<MachineInvitation, 'sha256' | 'used' | 'createdAtS'>,
): void {
  requireGroups(market, terms.groups);
  market.machineInvitations.set(terms.id, { ...terms, sha256: sha256Of(code), used: 0, createdAtS: nowS });
}

/** Approves the sender with an invitation. A provider repeats this at every start, which uses no further invitation. */
export function enroll(context: MarketContext, { code }: CommandOf<'enroll'>): string {
  const { market, nowS } = context;
  const provider = context.by!;
  const machine = machineOf(context, provider);
  const [invitation] = market.machineInvitations.of(sha256Of(code));
  const isValid = invitation !== undefined && nowS < invitation.expiresAtS;
  if (machine.state === 'approved' && (!isValid || machine.invitation === invitation.id)) return provider;
  if (machine.state === 'suspended')
    throw new HelioError('HELIO-7002', 'An invitation does not end a suspension.', "Ask the server's operator.");
  if (!isValid || (machine.state === 'removed' && invitation.createdAtS < machine.sinceS)) {
    const state = invitationStateOf(market, code, nowS);
    throw new HelioError(
      'HELIO-7002',
      state === 'valid'
        ? 'The removal of this machine has revoked its earlier invitations.'
        : INVITATION_REFUSALS[state],
      "Ask the server's operator to approve the machine, or for a new invitation.",
    );
  }
  const { id, name, groups, uses, used } = invitation;
  if (used + 1 === uses) market.machineInvitations.delete(id);
  else market.machineInvitations.set(id, { ...invitation, used: used + 1 });
  market.machines.set(provider, { ...machine, invitation: id });
  decideMachine(context, provider, {
    state: 'approved',
    name: uses === 1 ? name : undefined,
    groups: [...machine.groups, ...groups],
  });
  return provider;
}

/** Brings a machine's offer, bids, leases and access to runs in line with {@link mayRun}. */
function enforce(context: MarketContext, provider: string): void {
  const { market } = context;
  const offer = market.offers.get(provider) ?? market.heldOffers.get(provider);
  market.heldOffers.delete(provider);
  if (!isAdmitted(market, provider)) {
    // The provider publishes its offer again, and then learns why it is held.
    market.offers.delete(provider);
    market.absentOffers.delete(provider);
  } else if (offer !== undefined) matchOffer(context, offer);
  const isBarred = (order: string): boolean => !mayRun(market, provider, market.orders.get(order)?.wants ?? {});
  for (const order of market.orders.of(provider))
    if (order.asked.includes(provider) && isBarred(order.id))
      market.orders.set(order.id, { ...order, asked: order.asked.filter((key) => key !== provider) });
  for (const bid of market.bids.of(provider))
    if (bid.life.state === 'open' && isBarred(bid.terms.order)) closeBid(context, bid, 'access-revoked');
  for (const { id } of market.leases.of(provider)) {
    const lease = market.leases.get(id)!;
    if (lease.provider === provider && lease.life.state !== 'closed' && isBarred(lease.order))
      closeLease(context, lease, 'access-revoked');
  }
  for (const holder of market.holders.of(provider))
    if (holder.provider === provider && holder.invitations.length > 0 && !mayRun(market, provider, holder))
      market.holders.set(holder.id, {
        ...holder,
        invitations: [],
        revoked: [...holder.revoked, ...holder.invitations],
      });
}
