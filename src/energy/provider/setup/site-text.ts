import { stringify } from 'yaml';
import { type GridRegion, intensityFor } from '../../grid/regions.ts';
import type { Mode } from '../../policy/index.ts';

export const DEFAULT_RESERVE_PERCENT = 20;

/** The answers of the setup, in the terminal or on the provider's page. */
export interface Answers {
  readonly name: string;
  /** The town that was looked up, or where else the location came from. */
  readonly placeLabel?: string | undefined;
  readonly latitudeDeg: number;
  readonly longitudeDeg: number;
  readonly timeZone: string;
  /** The region whose public signal gives the grid's emission rates. */
  readonly gridRegion?: GridRegion | undefined;
  readonly roofW: number;
  readonly tiltDeg: number;
  readonly facingDeg: readonly number[];
  readonly exportLimitW?: number | undefined;
  readonly batteryWh: number;
  readonly reservePercent: number;
  readonly quiet: readonly { readonly from: string; readonly to: string }[];
  readonly trainW: number;
  readonly mode: Mode;
  readonly idleOnly: boolean;
  readonly monthlyDataGB?: number | undefined;
}

export function siteText(
  {
    name,
    latitudeDeg,
    longitudeDeg,
    timeZone,
    gridRegion,
    roofW,
    tiltDeg,
    facingDeg,
    exportLimitW,
    batteryWh,
    reservePercent,
    quiet,
    trainW,
    mode,
    idleOnly,
    monthlyDataGB,
  }: Answers,
  meters: readonly Readonly<Record<string, unknown>>[] = [],
  evcc?: { readonly host: string; readonly port: number },
): string {
  const lines = [
    '# Written by `heliotrope provide`. All keys are described in docs/reference/site-file.md and schema/site.schema.json.',
    `name: ${stringify(name).trim()}`,
    `location: { latitudeDeg: ${latitudeDeg}, longitudeDeg: ${longitudeDeg}, timeZone: ${timeZone} }`,
  ];
  if (gridRegion !== undefined)
    lines.push(
      '',
      "# The source of the grid's emission rates. Regions and other sources: docs/guides/emissions.md#grid-signals.",
      'grid:',
      `  intensity: ${stringify(intensityFor(gridRegion), { collectionStyle: 'flow' }).trim()}`,
    );
  if (roofW > 0) {
    lines.push('', '# Panels: peakW in W; azimuthDeg clockwise from north, 180 is south.', 'solar:', '  arrays:');
    for (const azimuthDeg of facingDeg)
      lines.push(
        `    - { peakW: ${Math.round(roofW / facingDeg.length)}, tiltDeg: ${tiltDeg}, azimuthDeg: ${azimuthDeg} }`,
      );
    if (exportLimitW !== undefined) lines.push(`  exportLimitW: ${exportLimitW}`);
  }
  if (batteryWh > 0)
    lines.push(
      '',
      '# reservePercent is kept for the home: training never uses it.',
      `battery: { capacityWh: ${batteryWh}, chargeW: ${Math.round(batteryWh / 2)}, dischargeW: ${Math.round(batteryWh / 2)}, reservePercent: ${reservePercent} }`,
    );
  if (evcc !== undefined)
    lines.push(
      '',
      '# evcc measures the home. Solar car charging takes priority over training.',
      `evcc: { host: ${JSON.stringify(evcc.host)}, port: ${evcc.port}, vehiclesFirst: true, cheapHours: false }`,
    );
  lines.push(
    '',
    '# Power draw of this machine, in W.',
    `machine: { idleW: ${Math.min(40, Math.round(0.2 * trainW))}, trainW: ${trainW} }`,
    '',
    evcc === undefined
      ? '# Devices that measure the home: heliotrope meters list. Without one, solar power and household load are estimated.'
      : '# Other devices that measure the home: heliotrope meters list.',
    meters.length === 0 ? 'meters: []' : 'meters:',
    ...meters.map((meter) => `  - ${JSON.stringify(meter)}`),
    '',
    '# off, sun, sun-and-battery, always or waste.',
    'policy:',
    `  mode: ${mode}`,
    `  idleOnly: ${idleOnly}`,
  );
  if (monthlyDataGB !== undefined) lines.push(`  monthlyDataGB: ${monthlyDataGB}`);
  if (batteryWh > 0) {
    const stop = Math.min(90, Math.max(30, reservePercent + 10));
    lines.push(`  batteryStartPercent: ${Math.max(60, Math.min(95, stop + 20))}`, `  batteryStopPercent: ${stop}`);
  } else if (reservePercent !== DEFAULT_RESERVE_PERCENT) {
    // A battery known only from a meter has no `battery` section, so the stop threshold enforces the owner's reserve.
    const stop = Math.min(99, Math.max(30, reservePercent));
    lines.push(`  batteryStartPercent: ${Math.max(60, Math.min(100, stop + 20))}`, `  batteryStopPercent: ${stop}`);
  }
  if (quiet.length > 0)
    lines.push('  quietHours:', ...quiet.map(({ from, to }) => `    - { from: '${from}', to: '${to}' }`));
  return `${lines.join('\n')}\n`;
}
