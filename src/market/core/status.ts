import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { escrowOf } from './ledger/accounts.ts';
import { availableMicro } from './ledger/ledger.ts';
import { formatCredits } from './ledger/money.ts';
import { perHourMicroOf } from './matching/bidding.ts';
import { coverage, openLeases } from './matching/capacity.ts';
import { describeOpening, nextOpeningS } from './matching/next-opening.ts';
import { type HealthState, isStalled } from './model/health.ts';
import { BID, DEPLOYMENT, GROUP, LEASE, ORDER, PAYMENT } from './model/lifecycles.ts';
import type { Bid, Deployment, Group, Lease, Market, Order, Payment } from './model/state.ts';
import { lifecycleStatus, type StatusDetails } from './model/transitions.ts';

/** The display status of each market object: state, reason, what happens next, and a command that helps. */

/** The tenant is warned when its credits last less than this. */
export const LOW_CREDITS_S = 1_800;

/** How long a deployment's credits last at the current cost of its leases; null if nothing is being spent. */
export function lastsS(market: Market, deployment: string): number | null {
  const microPerS = market.leases
    .of(deployment)
    .filter((lease) => lease.life.state === 'active' && !isStalled(lease))
    .reduce((sum, lease) => sum + (lease.islands * perHourMicroOf(lease)) / 3_600, 0);
  return microPerS === 0 ? null : Math.floor(availableMicro(market, escrowOf(deployment)) / microPerS);
}

export function deploymentStatus(
  market: Market,
  { id, life, escrow, closesAtS }: Deployment,
  nowS: number,
): ExplainedStatus {
  return lifecycleStatus(DEPLOYMENT, life, () => {
    const fix = `heliotrope ledger deposit ${id} CREDITS`;
    if (escrow.state === 'overdrawn')
      return { reason: 'overdrawn', next: 'It will be closed unless credits are added.', atS: closesAtS, fix };
    const left = lastsS(market, id);
    if (left === null) return { reason: 'no-lease', next: 'It waits for islands, and costs nothing meanwhile.' };
    const isLow = left < LOW_CREDITS_S;
    const available = formatCredits(availableMicro(market, escrowOf(id)));
    return {
      reason: isLow ? 'credits-low' : 'at-work',
      next: `${available} credits are left. At the current cost of its leases they will run out.`,
      atS: nowS + left,
      fix: isLow ? fix : null,
    };
  });
}

export const groupStatus = ({ id, deployment, life }: Group): ExplainedStatus =>
  lifecycleStatus(GROUP, life, (state) => {
    switch (state) {
      case 'open':
        return { reason: 'wanted', next: 'See its order for the number of leased islands.' };
      case 'paused':
        return {
          reason: 'paused-by-tenant',
          next: 'It has no islands until it is resumed.',
          fix: `heliotrope market resume ${id}`,
        };
      case 'insufficient-funds':
        return {
          reason: 'overdrawn',
          next: 'Its islands are paused until credits are added.',
          fix: `heliotrope ledger deposit ${deployment} CREDITS`,
        };
    }
  });

/** @param forecasts whether to say when the next provider is expected, which takes a pass over all offers */
export function orderStatus(
  market: Market,
  { id, asked, bidsUntilS, life, wants }: Order,
  nowS: number,
  forecasts = true,
): ExplainedStatus {
  return lifecycleStatus(ORDER, life, (state) => {
    if (state === 'active')
      return { reason: 'filled', next: 'Its islands are leased. An island that does not start or leaves is replaced.' };
    if (wants.providers?.length === 0)
      return { reason: 'unassigned', next: 'It takes no bids until the scheduler assigns a provider.' };
    const leases = openLeases(market, id);
    const bids = market.bids.of(id).filter((bid) => bid.life.state === 'open').length;
    if (leases.some(isStalled)) {
      const others = asked.filter((key) => !leases.some(({ provider }) => provider === key));
      return replacementStatus(others.length, bids);
    }
    const ends = leases.flatMap(({ hours }) => hours?.untilS ?? []);
    if (ends.length > 0 && coverage(leases, { fromS: nowS, untilS: nowS + 1 }).least >= wants.islands)
      return {
        reason: 'filled-for-now',
        next: 'Its islands are leased for now, and it takes bids for the hours after that.',
        atS: Math.min(...ends),
      };
    if (bids > 0)
      return {
        reason: 'has-bids',
        next: `${bids} of ${asked.length} invited providers have bid.`,
        atS: bidsUntilS,
        fix: 'heliotrope market accept BID',
      };
    const opensS = forecasts ? nextOpeningS(market, wants, nowS) : nowS;
    if (opensS !== undefined && opensS > nowS)
      return {
        reason: 'nobody-fits',
        next: `No provider is available now. ${describeOpening(opensS)}`,
        atS: bidsUntilS ?? opensS,
      };
    if (asked.length > 0 && opensS !== undefined)
      return {
        reason: 'waits-for-bids',
        next: `Providers invited to bid: ${asked.length}. They bid when they have free islands.`,
        atS: bidsUntilS,
      };
    return {
      reason: 'nobody-fits',
      next: 'No offer fits it now.',
      atS: bidsUntilS,
      fix: 'heliotrope market plan RUN.yaml',
    };
  });
}

/** @param providers the invited providers that do not already hold a lease of the order */
const replacementStatus = (providers: number, bids: number): StatusDetails =>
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

export const bidStatus = ({ validUntilS, life }: Bid): ExplainedStatus =>
  lifecycleStatus(BID, life, (state) => {
    switch (state) {
      case 'open':
        return { reason: 'waits-for-tenant', next: 'It expires unless the tenant accepts it.', atS: validUntilS };
      case 'active':
        return { reason: 'accepted', next: 'See its lease for progress.' };
      case 'lost':
        return { reason: 'others-taken', next: 'Other bids filled the order. Its islands are free again.' };
    }
  });

const STALL_CAUSES: Readonly<Partial<Record<HealthState, string>>> = {
  'not-connected':
    "Its island has not connected: the provider is offline or broken, or cannot reach the run's port (--announce)",
  paused: "Its island is paused by its owner's policy",
  disconnected: 'Its island has lost its connection to the run',
  'slow-start': 'Its island is connected, but has not finished its first step in time',
};

export function leaseStatus(
  { life, beganS, hours, reclaimedAtS, paidUntilS, deployment, tokens, health }: Lease,
  nowS: number,
): ExplainedStatus {
  return lifecycleStatus(LEASE, life, (state) => {
    if (state === 'insufficient-funds')
      return {
        reason: 'overdrawn',
        next: 'Its islands are paused until the tenant adds credits.',
        fix: `heliotrope ledger deposit ${deployment} CREDITS`,
      };
    if (reclaimedAtS !== null)
      return {
        reason: 'reclaimed',
        next: 'Its provider has given notice. It keeps training, and is paid, until the notice period ends.',
        atS: reclaimedAtS,
      };
    if (beganS > nowS) return { reason: 'agreed', next: 'It starts at the agreed time.', atS: beganS };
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
    if (tokens === 0) return { reason: 'first-round', next: 'The first payment follows the first merge.' };
    return {
      reason: 'at-work',
      next: hours === undefined ? 'It ends with the run.' : 'It ends at the agreed time.',
      atS: hours?.untilS ?? null,
    };
  });
}

export const paymentStatus = ({ id, objection, dueAtS, awaitsChecks, isForfeited, life }: Payment): ExplainedStatus =>
  lifecycleStatus(PAYMENT, life, (state) => {
    switch (state) {
      case 'pending':
        if (awaitsChecks)
          return {
            reason: 'awaits-verification',
            next: 'It waits for verification. It is paid when the checks have passed, and at the latest after a week.',
            atS: dueAtS,
          };
        return {
          reason: 'can-be-checked',
          next: 'It will be paid unless the tenant objects after verification.',
          atS: dueAtS,
        };
      case 'objected':
        return {
          reason: isForfeited ? 'forfeited' : 'found-false',
          next: `It will not be paid (${objection?.check}) unless its provider disputes the objection.`,
          atS: dueAtS,
          fix: `heliotrope market dispute ${id} ANSWER`,
        };
      case 'disputed':
        return { reason: 'disputed', next: "It waits for the operator's decision." };
    }
  });
