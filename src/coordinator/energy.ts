import type { EnergyTotals } from '../protocol/energy.ts';
import { standing } from '../protocol/standing.ts';
import { refusalOf } from './energy-rules.ts';
import { type IslandEnergy, islandTotals, type Refusal } from './energy-state.ts';
import type { Event } from './events.ts';
import type { Step } from './step.ts';

/**
 * Reports are cumulative, so duplicates and lost reports are harmless. After a rejected report the previous totals
 * stay, the island is notified, and its next plausible report is accepted.
 */

/** Accepts or rejects an island's energy report. */
export function islandClaimsEnergy(step: Step, claim: Event & { readonly kind: 'energy' }): void {
  const { island: name, account, totals } = claim;
  const { energy, sinceS } = step.islandOf(name);
  const accounts = energy?.accounts ?? [];
  const before = accounts.find((each) => each.account === account)?.totals;
  const refusal = refusalOf({ before, accounts, sinceS }, claim);
  if (refusal !== null) return refuse(step, name, accounts, energy?.refused, refusal);
  if (before !== undefined && energy?.refused === undefined && isSame(before, totals)) return;
  const others = accounts.filter((each) => each.account !== account);
  const after: IslandEnergy = { accounts: [...others, { account, totals }] };
  step.island(name, { energy: after });
  step.record({ kind: 'energy', island: name, totals: islandTotals(after) });
}

/** Rejects a report. The island is notified only when the violated rule changes. */
function refuse(
  step: Step,
  name: string,
  accounts: IslandEnergy['accounts'],
  before: Refusal | undefined,
  refused: Refusal,
): void {
  step.island(name, { energy: { accounts, refused } });
  if (before?.rule === refused.rule) return;
  step.record({ kind: 'energy-refused', island: name, rule: refused.rule, reason: refused.reason });
  step.send(name, {
    kind: 'standing',
    ...standing('training', 'energy-refused', `This island's energy report is not counted: ${refused.reason}`),
  });
}

const isSame = (a: EnergyTotals, b: EnergyTotals): boolean => JSON.stringify(a) === JSON.stringify(b);
