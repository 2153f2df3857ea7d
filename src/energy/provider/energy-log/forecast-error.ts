/**
 * Replaces the forecast's split of an energy record with the central estimate of `grid-estimate.ts`. This happens once,
 * before the record is stored, so the provider's page, runs and receipts all read the same figures.
 */
import { type BySource, type EnergyInterval, totalOf } from '../../accounting/index.ts';
import { averageG, contractG, marginalG } from '../../accounting/intensity.ts';
import type { Origin } from '../../figure.ts';
import type { Home } from '../../home/index.ts';

/** Stored in energy logs, where it tells estimated records from those that have the forecast's own split. */
const NO_METERS = 'meters of the home';

/** @param sun the provenance of the solar power */
export const estimatedSplit = (sun: Origin): Origin => ({
  quality: 'assumed',
  method: `estimate with the forecast's error, from ${sun.method}`,
  insteadOf: NO_METERS,
});

export const hasEstimatedSplit = ({ splitOrigin }: EnergyInterval): boolean => splitOrigin.insteadOf === NO_METERS;

/**
 * @param gridWh the import that the record's training adds, at most its energy. It includes charge that the battery
 * lacks later, so the record keeps no battery deficit, and a record without training adds no import.
 */
export function withGridWh(record: EnergyInterval, gridWh: number, { battery, exportLimitW }: Home): EnergyInterval {
  const { computeWh: forecast, counterfactual, average, marginal, contract, cost, pvGPerKWh } = record;
  const ownWh = Math.max(0, totalOf(forecast) - gridWh);
  const batteryWh = ownWh * shareOf(forecast.battery, forecast.pv, battery.capacityWh > 0 ? 1 : 0);
  const computeWh: BySource = { pv: ownWh - batteryWh, battery: batteryWh, grid: gridWh, unallocated: 0 };
  // If the forecast's battery was empty, the record has no intensity for it.
  const batteryGPerKWh =
    batteryWh > 0 && forecast.battery === 0
      ? pvGPerKWh / (battery.chargeEfficiency * battery.dischargeEfficiency)
      : record.batteryGPerKWh;
  const attributionalG: BySource = {
    pv: (computeWh.pv / 1000) * pvGPerKWh,
    battery: (batteryWh / 1000) * batteryGPerKWh,
    grid: averageG(gridWh, average),
    unallocated: 0,
  };
  const usedSpillWh =
    ownWh * shareOf(counterfactual.usedSpillWh, counterfactual.lostExportWh, exportLimitW === 0 ? 1 : 0);
  const lostExportWh = ownWh - usedSpillWh;
  return {
    ...record,
    computeWh,
    batteryGPerKWh,
    attributionalG,
    marketG: contract && attributionalG.pv + attributionalG.battery + contractG(gridWh, contract),
    ...(cost && { cost: { ...cost, wh: gridWh, amount: (gridWh / 1000) * cost.perKWh } }),
    counterfactual: {
      extraImportWh: gridWh,
      lostExportWh,
      usedSpillWh,
      fromBatteryWh: 0,
      fromHouseholdWh: 0,
      averageG: attributionalG.grid,
      marginalG: marginal && marginalG(gridWh, marginal),
      lostExportMarginalG: marginal && marginalG(lostExportWh, marginal),
      storedDebtWh: 0,
    },
  };
}

/** Differences of flows leave rounding errors, which must not decide a share. */
const NEGLIGIBLE_WH = 1e-9;

/** The share of `wh` in the sum of both amounts, or `otherwise` if there is no energy. */
function shareOf(wh: number, otherWh: number, otherwise: number): number {
  const [part, other] = [Math.max(0, wh), Math.max(0, otherWh)];
  return part + other > NEGLIGIBLE_WH ? part / (part + other) : otherwise;
}
