import type { Quantity } from './core/reading.ts';

/**
 * Plausibility checks across a home's meters, run during setup. They detect three common mistakes: an inverted sign, kW
 * instead of W, and a meter that measures something else.
 */
export interface Finding {
  readonly quantity: Quantity;
  /** `wrong`: physically impossible. `doubtful`: possible but unlikely. */
  readonly severity: 'wrong' | 'doubtful';
  /** One sentence with the observed values. */
  readonly what: string;
  readonly remedy: string;
}

export interface SanityInput {
  /** Simultaneous readings in the units of QUANTITY_UNITS. Unknown ones are omitted. */
  readonly readings: Partial<Readonly<Record<Quantity, number>>>;
  /** Solar elevation at that time, degrees; undefined if the location is unknown. */
  readonly sunElevationDeg?: number;
  /** Peak power of all panels, W. */
  readonly peakW?: number;
  /** Maximum battery power, W. */
  readonly batteryW?: number;
  /** Average household load, W. */
  readonly averageLoadW?: number;
}

const HIGH_SUN_DEG = 20;
/** Below this solar elevation, PV output is zero. */
const NIGHT_DEG = -3;
/** Tolerance for meters that are not sampled at the same instant. */
const SLACK_W = 150;
const SLACK_SHARE = 0.1;
/** Household load above this is unlikely during setup. */
const HIGH_LOAD_W = 3_000;
const AVERAGE_W = 400;

export function sanityFindings(input: SanityInput): readonly Finding[] {
  const units = unitFindings(input);
  // A wrong unit would fail every power balance check too, so report only the unit.
  return units.length > 0 ? units : [...plantFindings(input), ...batteryFindings(input), ...balanceFindings(input)];
}

/** Whether the measured household load matches PV + grid + battery power, which confirms those readings. */
function isBalanced(readings: SanityInput['readings']): boolean {
  const { 'pv-power': pv, 'grid-power': grid, 'battery-power': battery = 0, 'load-power': load } = readings;
  if (pv === undefined || grid === undefined || load === undefined) return false;
  return Math.abs(pv + grid + battery - load) <= SLACK_W;
}

/** Values that are a thousand times too small or too large. */
function unitFindings({ readings, sunElevationDeg, peakW, batteryW }: SanityInput): readonly Finding[] {
  const findings: Finding[] = [];
  const pv = readings['pv-power'];
  const kilowatts = (quantity: Quantity, value: number, why: string): Finding => ({
    quantity,
    severity: 'doubtful',
    what: `${quantity} is ${watts(value)}${why}: does the device report kW?`,
    remedy: 'Set unit: kW in its template.',
  });
  if (pv !== undefined && pv > 0 && sunElevationDeg !== undefined && sunElevationDeg > HIGH_SUN_DEG) {
    const expected = peakW === undefined ? undefined : peakW / 1_000;
    if (expected === undefined ? pv < 20 && !Number.isInteger(pv) : pv < 1.3 * expected)
      findings.push(
        kilowatts(
          'pv-power',
          pv,
          ` with the sun at ${sunElevationDeg.toFixed(0)}°${peakW === undefined ? '' : ` and ${watts(peakW)} of panels`}`,
        ),
      );
  }
  if (pv !== undefined && peakW !== undefined && pv > 100 * peakW)
    findings.push({
      quantity: 'pv-power',
      severity: 'wrong',
      what: `pv-power is ${watts(pv)}, and the panels have ${watts(peakW)}: does the device report mW?`,
      remedy: 'Set unit: mW in its template.',
    });
  const battery = readings['battery-power'];
  if (battery !== undefined && batteryW !== undefined && Math.abs(battery) > 100 * batteryW)
    findings.push({
      quantity: 'battery-power',
      severity: 'wrong',
      what: `battery-power is ${watts(battery)}, and the battery has ${watts(batteryW)}: does the device report mW?`,
      remedy: 'Set unit: mW in its template.',
    });
  const grid = readings['grid-power'];
  const load = readings['load-power'];
  // A fractional value below 20 W for a whole home is probably in kW.
  for (const [quantity, value] of [
    ['grid-power', grid],
    ['load-power', load],
  ] as const)
    if (value !== undefined && value !== 0 && Math.abs(value) < 20 && !Number.isInteger(value)) {
      const others = Object.entries(readings).some(
        ([other, w]) => other !== quantity && other.endsWith('-power') && Math.abs(w) > 1_000,
      );
      // A tiny grid power is plausible here: a home battery regulates it to within a few watts of zero.
      if (quantity === 'grid-power' && (Math.abs(battery ?? 0) > SLACK_W || isBalanced(readings))) continue;
      if (others || (quantity === 'load-power' && Math.abs(value) < 10))
        findings.push(kilowatts(quantity, value, others ? ', while others are above 1,000 W' : ' for a whole home'));
    }
  const charge = readings['battery-charge'];
  if (charge !== undefined && charge > 0 && charge <= 1 && !Number.isInteger(charge))
    findings.push({
      quantity: 'battery-charge',
      severity: 'doubtful',
      what: `battery-charge is ${charge} %: does the device report a fraction from 0 to 1?`,
      remedy: 'Set scale: 100 in its template.',
    });
  return findings;
}

function plantFindings({ readings, sunElevationDeg, peakW }: SanityInput): readonly Finding[] {
  const pv = readings['pv-power'];
  if (pv === undefined) return [];
  const findings: Finding[] = [];
  if (pv < -SLACK_W / 3)
    findings.push({
      quantity: 'pv-power',
      severity: 'wrong',
      what: `pv-power is ${watts(pv)}, but PV power cannot be negative.`,
      remedy: 'Check that this meter measures the panels. If it does, set sign.pv-power: -1 on it.',
    });
  if (peakW !== undefined && pv > 1.3 * peakW)
    findings.push({
      quantity: 'pv-power',
      severity: 'wrong',
      what: `pv-power is ${watts(pv)}, more than the panels' peak power of ${watts(peakW)}.`,
      remedy: 'Check that the configured peak power includes all panels, and that this meter measures only the panels.',
    });
  if (sunElevationDeg === undefined) return findings;
  if (sunElevationDeg < NIGHT_DEG && pv > SLACK_W / 3)
    findings.push({
      quantity: 'pv-power',
      severity: 'wrong',
      what: `pv-power is ${watts(pv)} at night (sun at ${sunElevationDeg.toFixed(0)}°).`,
      remedy: 'The meter may include battery discharge from a hybrid inverter, or the location or clock may be wrong.',
    });
  if (sunElevationDeg > HIGH_SUN_DEG && pv === 0)
    findings.push({
      quantity: 'pv-power',
      severity: 'doubtful',
      what: `pv-power is 0 with the sun at ${sunElevationDeg.toFixed(0)}°.`,
      remedy: 'PV power should be positive in daylight. Check that the inverter is on and that this meter measures it.',
    });
  return findings;
}

function batteryFindings({ readings, batteryW }: SanityInput): readonly Finding[] {
  const findings: Finding[] = [];
  const power = readings['battery-power'];
  const charge = readings['battery-charge'];
  if (power !== undefined && batteryW !== undefined && Math.abs(power) > 1.5 * batteryW)
    findings.push({
      quantity: 'battery-power',
      severity: 'wrong',
      what: `battery-power is ${watts(power)}, more than the battery's ${watts(batteryW)}.`,
      remedy: 'Check that this meter measures the battery, its unit, and the configured battery power.',
    });
  // Batteries keep charging for a while at 100 % to balance their cells.
  if (power !== undefined && charge !== undefined && !isBalanced(readings)) {
    if (charge >= 99.5 && power < -2 * SLACK_W)
      findings.push(
        invertedSign(
          'battery-power',
          `the battery is full (${charge} %), and battery-power ${watts(power)} says that it charges`,
        ),
      );
    if (charge <= 1 && power > 2 * SLACK_W)
      findings.push(
        invertedSign(
          'battery-power',
          `the battery is empty (${charge} %), and battery-power ${watts(power)} says that it discharges`,
        ),
      );
  }
  return findings;
}

/** Checks the power balance: load = PV + grid + battery, where load cannot be negative. */
function balanceFindings({ readings, sunElevationDeg, averageLoadW = AVERAGE_W }: SanityInput): readonly Finding[] {
  const pv = readings['pv-power'];
  const grid = readings['grid-power'];
  if (pv === undefined || grid === undefined) return [];
  const battery = readings['battery-power'] ?? 0;
  const compute = readings['compute-power'] ?? 0;
  const load = readings['load-power'];
  const signs = [
    ['grid-power', grid, pv - grid + battery],
    ['battery-power', battery, pv + grid - battery],
  ] as const;
  const implied = pv + grid + battery;
  const slackW = SLACK_W + SLACK_SHARE * (Math.abs(pv) + Math.abs(grid) + Math.abs(battery));
  const when =
    sunElevationDeg !== undefined && sunElevationDeg > HIGH_SUN_DEG
      ? `the sun is at ${sunElevationDeg.toFixed(0)}°: PV should be positive, and what the home does not need is exported (negative). `
      : '';
  const seen = [
    `grid-power is ${watts(grid, true)}`,
    `pv-power ${watts(pv)}`,
    ...(battery === 0 ? [] : [`battery-power ${watts(battery, true)}`]),
  ].join(', ');

  if (load !== undefined) {
    // Some devices include the training machine in the household load and some do not, so accept either.
    const misses = (total: number): number => Math.min(Math.abs(total - load), Math.abs(total - load - compute));
    if (misses(implied) <= slackW) return [];
    const inverted = signs.find(([, value, total]) => Math.abs(value) > SLACK_W && misses(total) <= slackW);
    if (inverted !== undefined) {
      const finding = invertedSign(
        inverted[0],
        `${when}${seen}, which makes ${watts(implied)}, and load-power is ${watts(load)}; with ${inverted[0]} inverted it fits`,
      );
      const caveat = ` If load-power leaves out a car or heat pump that now draws ${watts(implied - load)}, the sign is correct.`;
      return [implied > load ? { ...finding, remedy: finding.remedy + caveat } : finding];
    }
    return [
      {
        quantity: 'load-power',
        severity: 'doubtful',
        what: `${seen} make ${watts(implied)}, and load-power is ${watts(load)}.`,
        remedy: 'A meter measures something else, or a device such as a second inverter or a battery has no meter.',
      },
    ];
  }

  const plausible = (total: number): boolean => total >= compute - slackW / 2 && total <= compute + HIGH_LOAD_W;
  if (implied < compute - slackW) {
    const inverted = signs.find(([, value, total]) => Math.abs(value) > SLACK_W && plausible(total));
    const what = `${when}${seen}: that leaves a household load of ${watts(implied)}, which is impossible`;
    if (inverted !== undefined) return [invertedSign(inverted[0], what)];
    return [
      {
        quantity: 'grid-power',
        severity: 'wrong',
        what: `${what}.`,
        remedy: 'A source such as a battery or a second inverter has no meter, or a meter measures something else.',
      },
    ];
  }
  // High import during high PV output is possible (an oven, a car), but suspicious if the inverted sign gives a normal
  // load.
  const other = pv - grid + battery;
  if (grid > HIGH_LOAD_W / 2 && pv > HIGH_LOAD_W / 2 && implied > compute + HIGH_LOAD_W && plausible(other))
    return [
      {
        ...invertedSign(
          'grid-power',
          `${when}${seen}: that implies a household load of ${watts(implied - compute)}, or ${watts(other - compute)} if inverted (usual: ${watts(averageLoadW)})`,
        ),
        severity: 'doubtful',
      },
    ];
  return [];
}

const invertedSign = (quantity: 'grid-power' | 'battery-power', what: string): Finding => ({
  quantity,
  severity: 'wrong',
  what: `${what}: is the sign of ${quantity} inverted?`,
  remedy:
    quantity === 'grid-power'
      ? 'grid-power is positive when the home imports. Set sign.grid-power: -1 with this meter.'
      : 'battery-power is positive when the battery discharges. Set sign.battery-power: -1 with this meter.',
});

const watts = (value: number, signed = false): string =>
  `${signed && value > 0 ? '+' : ''}${value.toLocaleString('en', { maximumFractionDigits: Math.abs(value) < 20 ? 2 : 0 }).replace('-', '−')} W`;
