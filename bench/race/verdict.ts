/** Which runs a comparison needs, and the figure that follows from them. A figure uses only runs that took place. */
import { type Figure, median } from '../common/figures.ts';
import type { Run } from './runs.ts';

export interface Rule {
  /** Under `race.`. */
  readonly id: string;
  /** `speedup` is the peer's time over ours. `time` and `cpu` are ours over the peer's. */
  readonly kind: 'speedup' | 'time' | 'cpu';
  readonly target?: number;
  /** The share by which our test loss may exceed the peer's. Absent if the runs are not scored. */
  readonly lossTolerance?: number;
  /** Lets our run be shorter or longer. The length is guessed from loss ∝ length^−lossExponent, and then run. */
  readonly lossExponent?: number | undefined;
}

/** Our runs by their length, in percent of the peer's tokens. */
export type RunsByLength = ReadonlyMap<number, readonly Run[]>;

export const EQUAL_TOKENS = 100;
const LENGTH_STEP = 5;
const [MIN_LENGTH, MAX_LENGTH] = [30, 200];
const MAX_LENGTHS = 5;
/** A shorter run is tried only if our loss is this much lower than the peer's. */
const CLEAR_LEAD = 0.01;
/** Runs further apart than this have not met the same load and temperature. */
const SITTING_MS = 45 * 60_000;

export const medianOf = (runs: readonly Run[], key: 'wallS' | 'cpuS' | 'energyWh' | 'uploadBytes' | 'loss'): number =>
  median(runs.map((run) => run[key] ?? Number.NaN));

const roundUp = (length: number): number => LENGTH_STEP * Math.ceil(length / LENGTH_STEP);

/** The shortest length whose median loss meets the rule. If none does, the longest. */
function countedLength(rule: Rule, ours: RunsByLength, peer: readonly Run[]): { length: number; isReached: boolean } {
  if (rule.lossTolerance === undefined) return { length: EQUAL_TOKENS, isReached: true };
  const maxLoss = medianOf(peer, 'loss') * (1 + rule.lossTolerance);
  const lengths = [...ours.keys()].toSorted((a, b) => a - b);
  const reached = lengths.find((length) => medianOf(ours.get(length)!, 'loss') <= maxLoss);
  return { length: reached ?? lengths.at(-1)!, isReached: reached !== undefined };
}

/** The length of our next run, or undefined once the length that counts has as many runs as the peer. */
export function nextLength(rule: Rule, ours: RunsByLength, peer: readonly Run[]): number | undefined {
  if ((ours.get(EQUAL_TOKENS)?.length ?? 0) < peer.length) return EQUAL_TOKENS;
  const { length, isReached } = countedLength(rule, ours, peer);
  const runs = ours.get(length)!;
  const { lossExponent, lossTolerance = 0 } = rule;
  if (lossExponent !== undefined && ours.size < MAX_LENGTHS) {
    const lossRatio = medianOf(runs, 'loss') / medianOf(peer, 'loss');
    const guess = (ratio: number): number => length * ratio ** (1 / lossExponent);
    const halfway = [...ours.keys()].filter((tooShort) => tooShort < length).map((tooShort) => (tooShort + length) / 2);
    // A shorter run aims at the peer's loss itself, so that the tolerance is never spent on speed.
    const shorter = roundUp(Math.max(guess(lossRatio), MIN_LENGTH, ...halfway));
    const longer = roundUp(Math.min(guess(lossRatio / (1 + lossTolerance)), MAX_LENGTH));
    if (isReached && lossRatio < 1 - CLEAR_LEAD && shorter < length) return shorter;
    if (!isReached && longer > length) return longer;
  }
  return runs.length < peer.length ? length : undefined;
}

/** `140 s (median of 3, 138 to 143)` */
export function describeTimes(runs: readonly Run[], key: 'wallS' | 'cpuS'): string {
  const times = runs.map((run) => run[key]);
  const [middle, min, max] = [median(times), Math.min(...times), Math.max(...times)].map((s) =>
    Number(s.toPrecision(3)),
  );
  return `${middle} s (${runs.length === 1 ? 'one run' : `median of ${runs.length}, ${min} to ${max}`})`;
}

export function figureOf(rule: Rule, ours: RunsByLength, peer: readonly Run[]): Figure {
  const { length, isReached } = countedLength(rule, ours, peer);
  const runs = ours.get(length)!;
  const key = rule.kind === 'cpu' ? 'cpuS' : 'wallS';
  const ratioOf = (own: readonly Run[]): number =>
    rule.kind === 'speedup' ? medianOf(peer, key) / medianOf(own, key) : medianOf(own, key) / medianOf(peer, key);
  const lossOf = (each: readonly Run[]): string => medianOf(each, 'loss').toFixed(3);
  const isSameSitting = (run: Run): boolean =>
    runs.some(({ checkout, beganMs }) => checkout === run.checkout && Math.abs(beganMs - run.beganMs) < SITTING_MS);
  const equal = ours.get(EQUAL_TOKENS)!;
  const notes = [
    !isReached && 'LOSS NOT REACHED, so the true figure is worse',
    `ours ${describeTimes(runs, key)} against ${describeTimes(peer, key)}`,
    rule.lossTolerance !== undefined && `test loss ${lossOf(runs)} against ${lossOf(peer)}`,
    length !== EQUAL_TOKENS &&
      `ours with ${length} % of the tokens (at equal tokens: ${ratioOf(equal).toFixed(2)}, loss ${lossOf(equal)})`,
    'warm caches',
    !peer.every(isSameSitting) && 'not all runs of the peer are from the same sitting as ours',
  ];
  const { target } = rule;
  const value = ratioOf(runs);
  return {
    id: `race.${rule.id}`,
    value,
    unit: '×',
    target: target === undefined ? null : `${rule.kind === 'speedup' ? '≥' : '≤'} ${target}`,
    met: target === undefined ? null : isReached && (rule.kind === 'speedup' ? value >= target : value <= target),
    note: notes.filter((note) => note !== false).join('; '),
  };
}
