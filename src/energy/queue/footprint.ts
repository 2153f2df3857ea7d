/**
 * A job's emissions, and those of one machine of the same kind that starts at its submission and is off afterwards.
 * Both use the power that the providers state, so an error in that power cancels.
 */

import { gramsCO2e, percent } from '../../util/format.ts';
import type { Emissions } from '../accounting/emissions.ts';
import { HOUR_S } from './outlook.ts';
import { TUNING } from './tuning.ts';

/** From the submission on: the time, the emissions of 1 kW at the fleet's mean rate, and the time with a known rate. */
type Point = readonly [elapsedS: number, gPerKW: number, knownS: number];

export interface Footprint {
  /** Ever further apart, so that months need a few hundred points. The last one is the latest sample. */
  readonly reference: readonly Point[];
  /** The emissions of all leased time, including downloads and hand-overs. */
  readonly usedG: number;
  /** The time and energy that one machine needs for the progress so far. */
  readonly aloneS: number;
  readonly aloneWh: number;
  /** The tokens that the machines' offers promised for their training time. */
  readonly promisedTokens: number;
  /** Whether every rate was marginal. */
  readonly isMarginal: boolean;
  /** Whether there was never anything to wait for. Absent in records of earlier versions. */
  readonly hasNoSignal?: boolean;
}

export const NO_FOOTPRINT: Footprint = {
  reference: [[0, 0, 0]],
  usedG: 0,
  aloneS: 0,
  aloneWh: 0,
  promisedTokens: 0,
  isMarginal: true,
  hasNoSignal: true,
};

/** The state of a job and its fleet, which holds until the next sample. */
export interface Sample {
  /** The mean rate of the machines that fit the job; undefined if there are none. */
  readonly fleetGPerKWh: number | undefined;
  readonly leased: readonly { readonly watts: number; readonly gPerKWh: number }[];
  /** The progress of the islands that train, in seconds of one machine per second, and that machine's power. */
  readonly speedup: number;
  readonly watts: number;
  readonly tokensPerS: number;
  readonly isMarginal: boolean;
  readonly hasNoSignal?: boolean;
}

/** Samples are at most a minute apart, unless the server was down. */
const MAX_GAP_S = 900;
/** A saving is claimed only if the rates of this share of the baseline's time are known. */
const MIN_KNOWN_SHARE = 0.9;

/** Adds the time up to `elapsedS` after the submission. */
export function withSample(before: Footprint, sample: Sample, elapsedS: number): Footprint {
  const { reference } = before;
  const [lastS, gPerKW, knownS] = reference.at(-1)!;
  const seconds = elapsedS - lastS;
  if (seconds <= 0 || sample.fleetGPerKWh === undefined) return before;
  const countedS = Math.min(seconds, MAX_GAP_S);
  const keptS = reference.at(-2)?.[0];
  const isDense = keptS !== undefined && lastS - keptS < Math.max(60, keptS / 32);
  const point: Point = [elapsedS, gPerKW + (sample.fleetGPerKWh * seconds) / HOUR_S, knownS + countedS];
  const gPerHour = sample.leased.reduce((sum, { watts, gPerKWh }) => sum + (watts * gPerKWh) / 1000, 0);
  return {
    reference: [...(isDense ? reference.slice(0, -1) : reference), point],
    usedG: before.usedG + (gPerHour * countedS) / HOUR_S,
    aloneS: before.aloneS + sample.speedup * countedS,
    aloneWh: before.aloneWh + (sample.speedup * sample.watts * countedS) / HOUR_S,
    promisedTokens: before.promisedTokens + sample.tokensPerS * countedS,
    isMarginal: before.isMarginal && sample.isMarginal,
    hasNoSignal: before.hasNoSignal === true && sample.hasNoSignal === true,
  };
}

export interface Comparison {
  readonly signal: 'marginal' | 'average';
  readonly gCO2e: number;
  readonly oneMachineGCO2e: number;
  /** The share saved, which is negative for a loss. Null if the rates support no claim. */
  readonly saving: number | null;
  readonly text: string;
}

/**
 * @param overheadWh the server's and the network's energy
 * @param reported the job's figure from its energy logs. The model then gives only the ratio to the baseline.
 * @returns null before the job has trained
 */
export function comparisonOf(footprint: Footprint, overheadWh: number, reported?: Emissions): Comparison | null {
  const { reference, usedG, aloneS, aloneWh, isMarginal } = footprint;
  if (aloneS === 0) return null;
  const [lifeS, lifeGPerKW] = reference.at(-1)!;
  // Several islands may end the job before one machine would have. Its rate is then assumed to continue.
  const untilS = Math.min(aloneS, lifeS);
  const [, gPerKW, knownS] = pointAt(reference, untilS);
  const modelledG = usedG + (overheadWh / 1000) * ((lifeGPerKW * HOUR_S) / lifeS);
  // An island of an earlier version offers marginal rates but does not report by them, so its figure cannot be compared.
  const isComparable = reported !== undefined && (reported.method === 'marginal' || !isMarginal);
  const gCO2e = isComparable ? reported.gCO2e : modelledG;
  const scale = gCO2e > 0 && modelledG > 0 ? gCO2e / modelledG : 1;
  const oneMachineGCO2e = scale * (aloneWh / 1000) * ((gPerKW * HOUR_S) / untilS);
  const isKnown = knownS >= MIN_KNOWN_SHARE * untilS;
  const saving = isMarginal && isKnown && oneMachineGCO2e > 0 ? 1 - gCO2e / oneMachineGCO2e : null;
  const both = `${gramsCO2e(gCO2e)} against ${gramsCO2e(oneMachineGCO2e)}`;
  const than = 'than one machine that starts at once';
  const lost = gCO2e > oneMachineGCO2e ? `The job emitted more ${than}: ${both}` : undefined;
  const why = !isMarginal
    ? 'at average grid intensity, because a provider had no marginal signal'
    : isKnown
      ? 'at marginal rates'
      : 'at marginal rates, which are unknown for part of that time';
  const text =
    footprint.hasNoSignal === true
      ? `The job emitted ${gramsCO2e(gCO2e)} at an assumed grid intensity. ${NO_SIGNAL}`
      : saving === null
        ? `${lost ?? `The job emitted ${both} for one machine that starts at once`}, ${why}. No marginal saving is claimed.`
        : `The job emitted ${percent(Math.abs(saving))} ${saving < 0 ? 'more' : 'less'} ${than}: ${both}, ${why}.`;
  const isShortLoss = lost !== undefined && footprint.hasNoSignal !== true && aloneS <= TUNING.minStayS;
  const method = isShortLoss ? `${SHORT_JOB} ${METHOD}` : METHOD;
  return { signal: isMarginal ? 'marginal' : 'average', gCO2e, oneMachineGCO2e, saving, text: `${text} ${method}` };
}

const NO_SIGNAL = 'Waiting buys nothing: no machine has had a grid signal, a varying price or solar surplus.';
const SHORT_JOB = 'The baseline omits start-up and the coordinator, which are a large part of so short a job.';
const METHOD = 'Modelled, without the idle power of waiting machines.';

function pointAt(points: readonly Point[], elapsedS: number): Point {
  const next = points.findIndex(([atS]) => atS >= elapsedS);
  const [from, to] = [points[next - 1]!, points[next]!];
  const between = (i: 1 | 2): number => from[i] + ((to[i] - from[i]) * (elapsedS - from[0])) / (to[0] - from[0]);
  return [elapsedS, between(1), between(2)];
}
