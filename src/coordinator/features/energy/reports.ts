import { drawnWh, NO_TOTALS } from '../../../energy/accounting/index.ts';
import type { EnergyTotals } from '../../../exchange/protocol/energy.ts';
import { explainedStatus } from '../../../exchange/protocol/status.ts';
import type { Event } from '../../core/events.ts';
import type { EnergyAccount, EnergyClaim, EnergyRejection } from '../../core/feature-state/energy-state.ts';
import { type IslandEnergy, islandTotals } from '../../core/feature-state/energy-state.ts';
import type { Transition } from '../../core/transition.ts';

/**
 * Plausibility checks on the energy that islands report (docs/guides/emissions.md#energy-accounting). An impossible report is rejected
 * by a named rule. Accepted reports remain unverified: the coordinator cannot read an island's meter.
 */

/** Energy logs per island. An island starts a new one when it loses its files. */
const MAX_ACCOUNTS = 8;
/** Maximum power in W: a rack of accelerators, a browser tab, a cluster. */
const MAX_W = { process: 20_000, tab: 2_000, cluster: 10_000_000 } as const;
/** Maximum power of the rest of a home, which bounds the change in grid import or export that training can cause. */
const MAX_HOME_W = 200_000;
/** Tolerance for clock drift and meter timing. */
const SLACK_SHARE = 0.05;
const SLACK_S = 900;
/** The most carbon-intensive plants emit under 1,500 g/kWh; this leaves room for battery losses. */
const MAX_G_PER_WH = 10;
/** Far above any real throughput. */
const MAX_TOKENS_PER_S = 1e8;
const MAX_PRICE_PER_WH = 1_000;
/** Embodied emissions of about 100 tonnes a year, more than any machine has. */
const MAX_EMBODIED_G_PER_S = 4;

interface PreviousReports {
  /** The totals that the island last reported from the same energy log; undefined for a new log. */
  readonly before: EnergyTotals | undefined;
  readonly accounts: readonly EnergyAccount[];
  readonly sinceS: number | undefined;
}

/** Checks an energy report against the plausibility rules, in order. @returns the first failed rule, or null */
export function checkEnergyReport(
  { before = NO_TOTALS, accounts, sinceS }: PreviousReports,
  claim: EnergyClaim,
): EnergyRejection | null {
  const { account, totals, host, atS } = claim;
  const refused = (rule: EnergyRejection['rule'], reason: string): EnergyRejection => ({ rule, reason });
  if (accounts.length >= MAX_ACCOUNTS && !accounts.some((each) => each.account === account))
    return refused('accounts', `it has started more than ${MAX_ACCOUNTS} energy logs.`);
  const less = firstDecreased(before, totals);
  if (less !== undefined) return refused('backwards', `its cumulative ${less} has decreased.`);
  const seconds = totals.coveredS - before.coveredS;
  const hours = (seconds / 3600) * (1 + SLACK_SHARE);
  const wh = drawnWh(totals) - drawnWh(before);
  const maxWh = MAX_W[host] * hours;
  if (wh > maxWh)
    return refused('power', `${wh.toFixed(0)} Wh in ${seconds.toFixed(0)} s is more than ${MAX_W[host]} W.`);
  const othersS = accounts.reduce((sum, each) => sum + (each.account === account ? 0 : each.totals.coveredS), 0);
  const coveredS = othersS + totals.coveredS;
  if (sinceS !== undefined && coveredS > Math.max(0, atS - sinceS) * (1 + SLACK_SHARE) + SLACK_S)
    return refused(
      'time',
      `it reports ${coveredS.toFixed(0)} s, but joined only ${Math.max(0, atS - sinceS).toFixed(0)} s ago.`,
    );
  if (totals.tokens - before.tokens > MAX_TOKENS_PER_S * (seconds + 1) || totals.drawingS > totals.coveredS * 1.001)
    return refused('tokens', 'its tokens or active time do not fit into the reported period.');
  return checkBreakdowns(totals) ?? checkEmissions(before, totals, wh, MAX_HOME_W * hours + maxWh);
}

const near = (a: number, b: number): boolean => Math.abs(a - b) <= 1e-3 * Math.max(1, Math.abs(a), Math.abs(b));

function checkBreakdowns(totals: EnergyTotals): EnergyRejection | null {
  const { qualityWh, counterfactual: c, cost, market } = totals;
  const wh = drawnWh(totals);
  const parts = [
    ['the measured, modelled and assumed parts', qualityWh.measured + qualityWh.modelled + qualityWh.assumed],
    [
      'the counterfactual parts',
      c.extraImportWh + c.lostExportWh + c.usedSpillWh + c.fromBatteryWh + c.fromHouseholdWh,
    ],
  ] as const;
  const wrong = parts.find(([, sum]) => !near(sum, wh));
  if (wrong !== undefined)
    return { rule: 'parts', reason: `${wrong[0]} add up to ${wrong[1].toFixed(3)} Wh of ${wh.toFixed(3)} Wh.` };
  const { grid, unallocated } = totals.computeWh;
  const paidWh = cost.reduce((sum, each) => sum + each.wh, 0);
  if ((market.wh > wh && !near(market.wh, wh)) || (paidWh > grid + unallocated && !near(paidWh, grid + unallocated)))
    return { rule: 'parts', reason: 'more energy has a contract or a price than was consumed.' };
  const marginalWh = totals.atMarginal?.wh ?? 0;
  if (marginalWh > wh && !near(marginalWh, wh))
    return { rule: 'parts', reason: 'more energy has a marginal rate than was consumed.' };
  if (new Set(cost.map(({ currency }) => currency)).size < cost.length)
    return { rule: 'parts', reason: 'a currency is listed twice.' };
  return null;
}

/** Checks that emissions and costs are plausible for the energy used. */
function checkEmissions(
  before: EnergyTotals,
  totals: EnergyTotals,
  wh: number,
  maxChangeWh: number,
): EnergyRejection | null {
  const refused = (what: string): EnergyRejection => ({
    rule: 'emissions',
    reason: `${what} is too high for the reported energy.`,
  });
  if (totals.attributionalG - before.attributionalG > MAX_G_PER_WH * wh + 1e-6)
    return refused('the location-based emissions figure');
  if (totals.market.g - before.market.g > MAX_G_PER_WH * wh + 1e-6) return refused('the market-based emissions figure');
  if ((totals.atMarginal?.grossG ?? 0) > MAX_G_PER_WH * drawnWh(totals) + 1e-6)
    return refused('the marginal emissions figure');
  const { counterfactual: c, marginal: m, cost } = totals;
  const changes = [
    c.extraImportWh - before.counterfactual.extraImportWh,
    c.lostExportWh - before.counterfactual.lostExportWh,
    m.extraImportWh - before.marginal.extraImportWh,
    (c.averageG - before.counterfactual.averageG) / MAX_G_PER_WH,
    ((totals.atMarginal?.curtailedG ?? 0) - (before.atMarginal?.curtailedG ?? 0)) / MAX_G_PER_WH,
    (m.g - before.marginal.g) / MAX_G_PER_WH,
    (m.lostExportG - before.marginal.lostExportG) / MAX_G_PER_WH,
  ];
  if (changes.some((change) => Math.abs(change) > maxChangeWh + 1e-6))
    return refused('the counterfactual or marginal change');
  if (cost.some((each) => Math.abs(each.amount) > MAX_PRICE_PER_WH * each.wh + 1e-6)) return refused('the cost');
  const { drawingS, embodiedG } = totals;
  if ((embodiedG ?? 0) > MAX_EMBODIED_G_PER_S * drawingS + 1e-6) return refused('the embodied emissions figure');
  return null;
}

function firstDecreased(before: EnergyTotals, after: EnergyTotals): string | undefined {
  const sums = (t: EnergyTotals): readonly (readonly [string, number])[] => [
    ['time', t.coveredS],
    ['active time', t.drawingS],
    ['token count', t.tokens],
    ...Object.entries(t.computeWh).map(([source, wh]) => [`energy (${source})`, wh] as const),
    ...Object.entries(t.qualityWh).map(([quality, wh]) => [`energy (${quality})`, wh] as const),
    ['emissions', t.attributionalG],
    ['contracted energy', t.market.wh],
    ['market-based emissions', t.market.g],
    ['embodied emissions', t.embodiedG ?? 0],
  ];
  const now = sums(after);
  return sums(before).find(([, value], i) => now[i]![1] < value)?.[0];
}

/**
 * Accepts or rejects an island's energy report. Reports are cumulative, so duplicates and lost reports are harmless.
 * After a rejection the previous totals stay, and the next plausible report is accepted.
 */
export function handleEnergyReport(tx: Transition, claim: Event & { readonly kind: 'energy' }): void {
  const { island: name, account, totals } = claim;
  const { energy, sinceS } = tx.islandOf(name);
  const accounts = energy?.accounts ?? [];
  const before = accounts.find((each) => each.account === account)?.totals;
  const refusal = checkEnergyReport({ before, accounts, sinceS }, claim);
  if (refusal !== null) return refuse(tx, name, accounts, energy?.refused, refusal);
  if (before !== undefined && energy?.refused === undefined && isSame(before, totals)) return;
  const others = accounts.filter((each) => each.account !== account);
  const after: IslandEnergy = { accounts: [...others, { account, totals }] };
  tx.island(name, { energy: after });
  tx.record({ kind: 'energy', island: name, totals: islandTotals(after) });
}

/** Rejects a report. The island is notified only when the violated rule changes. */
function refuse(
  tx: Transition,
  name: string,
  accounts: IslandEnergy['accounts'],
  before: EnergyRejection | undefined,
  refused: EnergyRejection,
): void {
  tx.island(name, { energy: { accounts, refused } });
  if (before?.rule === refused.rule) return;
  tx.record({ kind: 'energy-refused', island: name, rule: refused.rule, reason: refused.reason });
  tx.send(name, {
    kind: 'standing',
    ...explainedStatus('training', 'energy-refused', `This island's energy report is not counted: ${refused.reason}`),
  });
}

const isSame = (a: EnergyTotals, b: EnergyTotals): boolean => JSON.stringify(a) === JSON.stringify(b);
