/** Inverter efficiency at rated power (the PVWatts v5 default). */
const NOMINAL_EFFICIENCY = 0.96;

const REFERENCE_EFFICIENCY = 0.9637;

export interface InverterPower {
  readonly acW: number;
  /** AC power lost to inverter clipping. */
  readonly clippedW: number;
}

/**
 * DC to AC conversion: PVWatts v5, equations 11 to 13. Night-time self-consumption is ignored.
 *
 * @param inverterW rated AC power
 */
export function inverterPower(dcW: number, inverterW: number): InverterPower {
  if (dcW <= 0) return { acW: 0, clippedW: 0 };
  const load = (dcW * NOMINAL_EFFICIENCY) / inverterW;
  const efficiency = (NOMINAL_EFFICIENCY / REFERENCE_EFFICIENCY) * (-0.0162 * load - 0.0059 / load + 0.9858);
  // The efficiency curve is not fitted above rated power, so use the nominal value.
  const convertedW = dcW * (load > 1 ? NOMINAL_EFFICIENCY : Math.max(0, efficiency));
  const acW = Math.min(convertedW, inverterW);
  return { acW, clippedW: convertedW - acW };
}

/**
 * Splits the surplus into feed-in and curtailed power under a feed-in limit.
 *
 * @param usedW power used on site, including battery charging
 * @param exportLimitW undefined for no limit
 */
export function exportWithin(
  acW: number,
  usedW: number,
  exportLimitW: number | undefined,
): { readonly exportW: number; readonly curtailedW: number } {
  const surplusW = Math.max(0, acW - usedW);
  const exportW = Math.min(surplusW, exportLimitW ?? surplusW);
  return { exportW, curtailedW: surplusW - exportW };
}
