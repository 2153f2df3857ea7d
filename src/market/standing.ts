import type { Standing } from '../protocol/standing.ts';
import { coverage } from './handlers/coverage.ts';
import { openLeases } from './handlers/ends.ts';
import { escrowOf } from './ledger/accounts.ts';
import { availableMicro } from './ledger/ledger.ts';
import { formatCredits } from './ledger/money.ts';
import { BID } from './lifecycle/bid.ts';
import { DEPLOYMENT } from './lifecycle/deployment.ts';
import { GROUP } from './lifecycle/group.ts';
import { type HealthState, isStalled } from './lifecycle/health.ts';
import { LEASE } from './lifecycle/lease.ts';
import { standingOf, type Told } from './lifecycle/life.ts';
import { ORDER } from './lifecycle/order.ts';
import { PAYMENT } from './lifecycle/payment.ts';
import { perHourMicroOf } from './matching/bidding.ts';
import type { Bid, Deployment, Group, Lease, Market, Order, Payment } from './state.ts';

/** Where everything of the market stands, so that a person understands it: a word, the reason, what comes next and when, and the command that helps. */

/** Below this a tenant is warned. */
export const LOW_S = 1_800;

/** How long the credits of a deployment last, at what its leases cost now; null: nothing is being spent. */
export function lastsS(market: Market, deployment: string): number | null {
  const microPerS = market.leases
    .of(deployment)
    .filter((lease) => lease.life.state === 'active' && !isStalled(lease))
    .reduce((sum, lease) => sum + (lease.islands * perHourMicroOf(lease)) / 3_600, 0);
  return microPerS === 0 ? null : Math.floor(availableMicro(market, escrowOf(deployment)) / microPerS);
}

export function deploymentStanding(
  market: Market,
  { id, life, escrow, closesAtS }: Deployment,
  nowS: number,
): Standing {
  return standingOf(DEPLOYMENT, life, () => {
    const fix = `heliotrope ledger deposit ${id} CREDITS`;
    if (escrow.state === 'overdrawn')
      return { reason: 'overdrawn', next: 'It is closed, unless credits are added.', atS: closesAtS, fix };
    const left = lastsS(market, id);
    if (left === null) return { reason: 'no-lease', next: 'It waits for islands, and costs nothing meanwhile.' };
    const isLow = left < LOW_S;
    const available = formatCredits(availableMicro(market, escrowOf(id)));
    return {
      reason: isLow ? 'credits-low' : 'at-work',
      next: `${available} credits are left. At the current cost of its leases they will run out.`,
      atS: nowS + left,
      fix: isLow ? fix : null,
    };
  });
}

export const groupStanding = ({ id, deployment, life }: Group): Standing =>
  standingOf(GROUP, life, (state) => {
    switch (state) {
      case 'open':
        return { reason: 'wanted', next: 'Its order says how many islands it has.' };
      case 'paused':
        return {
          reason: 'paused-by-tenant',
          next: 'It has no islands until it is resumed.',
          fix: `heliotrope market resume ${id}`,
        };
      case 'insufficient-funds':
        return {
          reason: 'overdrawn',
          next: 'Its islands rest until credits are added.',
          fix: `heliotrope ledger deposit ${deployment} CREDITS`,
        };
    }
  });

export function orderStanding(market: Market, { id, asked, bidsUntilS, life, wants }: Order, nowS: number): Standing {
  return standingOf(ORDER, life, (state) => {
    if (state === 'active')
      return { reason: 'filled', next: 'Its islands are leased. An island that does not start or leaves is replaced.' };
    const leases = openLeases(market, id);
    const bids = market.bids.of(id).filter((bid) => bid.life.state === 'open').length;
    if (leases.some(isStalled)) {
      const others = asked.filter((key) => !leases.some(({ provider }) => provider === key));
      return replacementStanding(others.length, bids);
    }
    const ends = leases.flatMap(({ hours }) => hours?.untilS ?? []);
    if (ends.length > 0 && coverage(leases, { fromS: nowS, untilS: nowS + 1 }).least >= wants.islands)
      return {
        reason: 'filled-for-now',
        next: 'It has its islands until then, and takes bids for the time after.',
        atS: Math.min(...ends),
      };
    if (bids > 0)
      return {
        reason: 'has-bids',
        next: `${bids} of ${asked.length} have bid.`,
        atS: bidsUntilS,
        fix: 'heliotrope market accept BID',
      };
    if (asked.length > 0)
      return { reason: 'waits-for-bids', next: `${asked.length} are asked to bid.`, atS: bidsUntilS };
    return {
      reason: 'nobody-fits',
      next: 'No offer fits it now.',
      atS: bidsUntilS,
      fix: 'heliotrope market plan RUN.yaml',
    };
  });
}

/** @param providers asked to bid, without those that hold a lease of the order */
const replacementStanding = (providers: number, bids: number): Told =>
  providers + bids === 0
    ? {
        reason: 'no-replacement',
        next: 'An island is not training, and no other offer fits. The order waits for that island or a new offer.',
        fix: 'heliotrope market plan RUN.yaml',
      }
    : {
        reason: 'replacing',
        next: `An island is not training. Other providers asked for a replacement: ${providers}; open bids: ${bids}.`,
      };

export const bidStanding = ({ validUntilS, life }: Bid): Standing =>
  standingOf(BID, life, (state) => {
    switch (state) {
      case 'open':
        return { reason: 'waits-for-tenant', next: 'It expires, unless the tenant accepts it.', atS: validUntilS };
      case 'active':
        return { reason: 'accepted', next: 'Its lease says how it goes.' };
      case 'lost':
        return { reason: 'others-taken', next: 'Others filled the order. Its islands are free again.' };
    }
  });

const STALL_CAUSES: Readonly<Partial<Record<HealthState, string>>> = {
  'not-connected': "Its island has not connected: the provider is offline, or cannot reach the run's port (--announce)",
  paused: "Its island is paused by its owner's policy",
  disconnected: 'Its island has lost its connection to the run',
  'slow-start': 'Its island is connected, but has not finished its first step in time',
};

export function leaseStanding(
  { life, beganS, hours, reclaimedAtS, paidUntilS, deployment, tokens, health }: Lease,
  nowS: number,
): Standing {
  return standingOf(LEASE, life, (state) => {
    if (state === 'insufficient-funds')
      return {
        reason: 'overdrawn',
        next: 'Its islands rest until the tenant adds credits.',
        fix: `heliotrope ledger deposit ${deployment} CREDITS`,
      };
    if (reclaimedAtS !== null)
      return {
        reason: 'reclaimed',
        next: 'Its provider needs the machine. Until then it trains, and is paid.',
        atS: reclaimedAtS,
      };
    if (beganS > nowS) return { reason: 'agreed', next: 'Its hours begin.', atS: beganS };
    if (health !== undefined && isStalled({ health })) {
      const detail = health.detail === undefined ? '' : ` (${health.detail.replace(/\.$/, '')})`;
      return {
        reason: health.state,
        next: `${STALL_CAUSES[health.state]}${detail}. The lease is replaced when another bid is accepted.`,
      };
    }
    if (health?.state === 'loading')
      return {
        reason: 'loading',
        next: 'Its island is connected. It loads the model and data, and takes its first step.',
      };
    if (paidUntilS === null)
      return {
        reason: 'joining',
        next:
          health === undefined ? 'Its islands join the run.' : 'Its island is ready, and waits for the run to start.',
      };
    if (tokens === 0) return { reason: 'first-round', next: 'The first work is paid when it was merged.' };
    return {
      reason: 'at-work',
      next: hours === undefined ? 'It ends with the run.' : 'Its hours end.',
      atS: hours?.untilS ?? null,
    };
  });
}

export const paymentStanding = ({ id, objection, dueAtS, life }: Payment): Standing =>
  standingOf(PAYMENT, life, (state) => {
    switch (state) {
      case 'pending':
        return {
          reason: 'can-be-checked',
          next: 'It is paid, unless the tenant finds the work to be false.',
          atS: dueAtS,
        };
      case 'objected':
        return {
          reason: 'found-false',
          next: `It is not paid (${objection?.check}), unless its provider disputes that.`,
          atS: dueAtS,
          fix: `heliotrope market dispute ${id} ANSWER`,
        };
      case 'disputed':
        return { reason: 'disputed', next: "It waits for the operator's decision." };
    }
  });
