/**
 * Estimates CPU power from utilization when there is no measurement. Uses CodeCarbon 3.3's machine mode, TDP · (0.1 +
 * 0.9 · load³), with an excerpt of its TDP table (data/meters/cpu-tdp.csv) and 4 W per thread for unlisted CPUs.
 */

/** @param load 0 to 1 */
export const modelledPower = (tdpW: number, load: number): number =>
  tdpW * (0.1 + 0.9 * Math.min(1, Math.max(0, load)) ** 3);

const UNKNOWN_W_PER_THREAD = 4;

export interface RatedPower {
  readonly tdpW: number;
  /** Source of the value, for reports. */
  readonly from: string;
}

/**
 * @param table CSV with a header and the columns name and TDP
 * @param model CPU name as the OS reports it: `Intel(R) Core(TM) i7-8700K CPU @ 3.70GHz`
 */
export function ratedPower(table: string, model: string, threads: number): RatedPower {
  const wanted = normalizeName(model);
  for (const line of table.split('\n')) {
    const comma = line.lastIndexOf(',');
    if (comma > 0 && normalizeName(line.slice(0, comma)) === wanted) {
      const tdpW = Number(line.slice(comma + 1));
      return { tdpW, from: `TDP ${tdpW} W` };
    }
  }
  const tdpW = UNKNOWN_W_PER_THREAD * threads;
  return { tdpW, from: `unknown CPU, ${UNKNOWN_W_PER_THREAD} W × ${threads} threads` };
}

/** Normalizes a CPU name by removing trademarks, clock speed and core count. */
const normalizeName = (model: string): string =>
  model
    .replace(/\((?:R|TM|C)\)/gi, ' ')
    .replace(/@.*$/, ' ')
    .replace(/\b(?:CPU|Processor|(?:\d+|Dual|Quad|Six|Eight|Twelve|Sixteen)-Core)\b/gi, ' ')
    .replace(/\bwith Radeon.*$/i, ' ')
    .replace(/^\s*(?:\d+th Gen)\b/i, ' ')
    .replace(/\s+/g, ' ')
    .trim()
    .toLowerCase();
