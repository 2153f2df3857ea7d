import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../../util/errors.ts';

/** An Intel or AMD CPU's energy counter in microjoules under /sys/class/powercap (kernel docs, power/powercap). */
export interface RaplZone {
  /** The RAPL power domain, such as `package-0`, `dram` or `psys`. */
  readonly name: string;
  readonly file: string;
  /** Value at which the counter wraps around, µJ. */
  readonly rangeUj: number;
}

export interface RaplSample {
  readonly atMs: number;
  /** The energy counter of each RAPL zone in µJ, in the order of the zones. */
  readonly energyUj: readonly number[];
}

/** Upper bound on package power, used to detect ambiguous counter wraparound. Zeus uses the same bound. */
const MAX_PACKAGE_W = 1_000;

/**
 * Finds the zones that can be summed: packages and DRAM. Cores and graphics are part of a package, `psys` includes all
 * other zones, and `intel-rapl-mmio` duplicates a package.
 *
 * @returns an empty list if RAPL is missing or hidden, as in containers and virtual machines
 */
export function findZones(root: string): readonly RaplZone[] {
  const folder = path.join(root, 'sys/class/powercap');
  let entries: readonly string[];
  try {
    entries = readdirSync(folder);
  } catch {
    return [];
  }
  const zones: RaplZone[] = [];
  for (const entry of entries.toSorted()) {
    if (!/^intel-rapl:\d+(:\d+)?$/.test(entry)) continue;
    const file = (name: string): string => path.join(folder, entry, name);
    try {
      const name = readFileSync(file('name'), 'utf8').trim();
      if (!/^(package-\d+(-die-\d+)?|dram)$/.test(name)) continue;
      const rangeUj = Number(readFileSync(file('max_energy_range_uj'), 'utf8'));
      if (rangeUj > 0) zones.push({ name, file: file('energy_uj'), rangeUj });
    } catch {
      // Skip unreadable zones.
    }
  }
  return zones.some(({ name }) => name.startsWith('package')) ? zones : [];
}

/** @throws HelioError HELIO-6104, with the command that grants a denied permission; HELIO-6102 for an invalid value */
export function sampleZones(zones: readonly RaplZone[], atMs: number): RaplSample {
  const energyUj = zones.map(({ name, file }) => {
    let text: string;
    try {
      text = readFileSync(file, 'utf8');
    } catch (error) {
      throw explained(name, error);
    }
    const value = Number(text);
    if (text.trim() === '' || !(value >= 0))
      throw new HelioError(
        'HELIO-6102',
        `RAPL ${name} contains the invalid value ${JSON.stringify(text.slice(0, 40))}.`,
        'Another measurement method is used instead.',
      );
    return value;
  });
  return { atMs, energyUj };
}

export const RAPL_COMMAND = 'sudo chmod -R a+r /sys/class/powercap/intel-rapl*';

function explained(name: string, error: unknown): HelioError {
  const { code } = error as NodeJS.ErrnoException;
  if (code === 'EACCES' || code === 'EPERM')
    return new HelioError(
      'HELIO-6104',
      `Reading RAPL ${name} requires root (${code}).`,
      `To allow it until the next reboot: ${RAPL_COMMAND}. For a permanent udev rule, see docs/guides/meters.md.`,
      { cause: error },
    );
  return new HelioError(
    'HELIO-6101',
    `RAPL ${name} cannot be read (${code}).`,
    'Another measurement method is used instead.',
    { cause: error },
  );
}

/** Mean power between two samples, across wraparound; undefined if a counter was reset or may have wrapped twice. */
export function powerBetween(zones: readonly RaplZone[], before: RaplSample, after: RaplSample): number | undefined {
  const seconds = (after.atMs - before.atMs) / 1_000;
  if (!(seconds > 0)) return undefined;
  let joules = 0;
  for (const [i, { rangeUj }] of zones.entries()) {
    if (rangeUj / 1e6 < MAX_PACKAGE_W * seconds) return undefined;
    const rise = after.energyUj[i]! - before.energyUj[i]!;
    const zoneJoules = (rise < 0 ? rise + rangeUj : rise) / 1e6;
    // A counter that was reset, as by a suspend, looks like one that has wrapped.
    if (zoneJoules > MAX_PACKAGE_W * seconds) return undefined;
    joules += zoneJoules;
  }
  return joules / seconds;
}

/** Whether RAPL is readable under `root`, which contains /sys. `fix` is a command that grants access. */
export function raplFinding(root: string): { readonly found: string; readonly fix?: string } {
  const zones = findZones(root);
  if (zones.length === 0) return { found: 'no RAPL energy counters: power is modelled from CPU load' };
  try {
    sampleZones(zones, 0);
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    return { found: error.what, fix: error.code === 'HELIO-6104' ? RAPL_COMMAND : error.remedy };
  }
  return { found: `measured by RAPL: ${zones.map(({ name }) => name).join(', ')}` };
}
