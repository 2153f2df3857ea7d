/** The provider's page as text, for `heliotrope status`. */

import { emissionsText } from '../../coordinator/report/energy-text.ts';
import { watts } from '../../energy/policy/rules.ts';
import { ESTIMATE_NOTE, gridShareText, isEstimate, qualified } from '../../energy/provider/overview/grid-share.ts';
import type { PowerFlow } from '../../energy/provider/overview/live.ts';
import { type PeriodTotals, totalWhOf } from '../../energy/provider/overview/totals.ts';
import type { HomeOverview } from '../../energy/provider-page/types.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import { count, duration, watthours } from '../../util/format.ts';

/** An older copy of the market account may lack a job that has just ended. */
const FRESH_ACCOUNT_S = 60;

/** The lines below the status sentence. */
export function overviewLines({
  activity,
  flow,
  mode,
  device,
  run,
  joined,
  today,
  month,
  account,
  warnings,
  ...added
}: HomeOverview): readonly string[] {
  const row = (name: string, text: string): string => `${`${name}:`.padEnd(12)}${text}`;
  const state = joined === null || joined.state === 'running' ? undefined : joined.state;
  const message = state === undefined && activity.isStopped ? undefined : joined?.message;
  const work = [run ?? joined?.run, joined?.address, state, message].filter(Boolean).join(' · ');
  // After an upgrade, the provider that answers may still run an earlier version.
  const { emissions }: Partial<typeof month> = month;
  const { gridShare }: Partial<HomeOverview> = added;
  const accountAgeS = account ? (Date.now() - account.atMs) / 1000 : 0;
  return [
    ...(flow === null ? [] : [row('Power', flowText(flow))]),
    row('Mode', mode),
    ...(work === '' ? [] : [row(joined?.kind === 'market' ? 'Market' : 'Run', work)]),
    ...(device === null ? [] : [row('Device', device)]),
    row('Today', totalsText(today)),
    row('This month', totalsText(month)),
    ...(gridShare ? [row('Grid share', gridShareText(gridShare))] : []),
    ...(isEstimate(gridShare?.expected) || isEstimate(gridShare?.past) ? [row('Note', ESTIMATE_NOTE)] : []),
    ...(emissions?.gCO2e
      ? [row('Emissions', `${qualified(emissionsText(emissions), month.certainty)} this month`)]
      : []),
    ...(account?.unverifiedMicro
      ? [row('Pending', `${formatCredits(account.unverifiedMicro)} credits wait for verification`)]
      : []),
    ...(account?.disputableMicro
      ? [row('Withheld', `${formatCredits(account.disputableMicro)} credits; see \`heliotrope market status\``)]
      : []),
    ...(accountAgeS > FRESH_ACCOUNT_S
      ? [row('Credits', `last read from the market ${duration(accountAgeS)} ago`)]
      : []),
    ...warnings.map((warning) => row('Warning', warning)),
  ];
}

function flowText({ solar, battery, grid, home, training, batteryPercent, isChargeEstimated }: PowerFlow): string {
  const part = (flow: PowerFlow['solar'], name: string, reversed = name): readonly string[] =>
    flow === null
      ? []
      : [`${flow.powerW < 0 ? reversed : name} ${flow.isMeasured ? '' : 'about '}${watts(Math.abs(flow.powerW))}`];
  return [
    ...part(solar, 'solar'),
    ...part(battery, battery?.powerW === 0 ? 'battery' : 'battery discharging', 'battery charging'),
    ...(batteryPercent === null
      ? []
      : [`battery at ${isChargeEstimated ? 'about ' : ''}${Math.round(batteryPercent)} %`]),
    ...part(grid, 'grid import', 'grid export'),
    ...part(home, 'home'),
    ...part(training, 'training'),
  ].join(' · ');
}

const totalsText = ({ energyWh, isMeasured, gridCost, certainty, updates, earnedMicro }: PeriodTotals): string =>
  [
    `${isMeasured ? '' : 'about '}${watthours(totalWhOf(energyWh))}`,
    ...Object.entries(gridCost).map(([currency, amount]) =>
      qualified(`${amount.toFixed(2)} ${currency} of grid power`, certainty),
    ),
    `${count(updates, 'update')} merged`,
    ...(earnedMicro === null ? [] : [`${formatCredits(earnedMicro)} credits earned`]),
  ].join(' · ');
