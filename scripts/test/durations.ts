/**
 * The duration of each test file, in seconds on two 2 GHz cores that the whole suite shares. Tiers, shards and the order
 * of starting follow from it. `npm test -- --record` updates it.
 */
import { readFileSync, writeFileSync } from 'node:fs';

export type Durations = ReadonlyMap<string, number>;

const FILE = new URL('./durations.json', import.meta.url);
/** Fewer files than this say too little about a machine's speed. */
const MIN_COMPARED_FILES = 20;
/** Shorter durations are mostly noise. */
const MIN_COMPARED_SECONDS = 2;

export function readDurations(): Durations {
  try {
    return new Map(Object.entries(JSON.parse(readFileSync(FILE, 'utf8'))));
  } catch (error) {
    const remedy = 'After a merge conflict, keep either value of each file.';
    throw new Error(`scripts/test/durations.json cannot be read: ${(error as Error).message}. ${remedy}`);
  }
}

export function writeDurations(durations: Durations): void {
  const sorted = [...durations].toSorted(([a], [b]) => (a < b ? -1 : 1));
  writeFileSync(FILE, `${JSON.stringify(Object.fromEntries(sorted), undefined, 2)}\n`);
}

/**
 * Replaces recorded durations by measured ones, and drops those of files that are not in `files`. The measurements are
 * scaled by the median ratio to the recorded ones, so that a faster machine moves no file into another tier.
 */
export function updated(recorded: Durations, measured: Durations, files: readonly string[]): Durations {
  const ratios = [...measured]
    .filter(([file, seconds]) => seconds > 0 && (recorded.get(file) ?? 0) >= MIN_COMPARED_SECONDS)
    .map(([file, seconds]) => recorded.get(file)! / seconds)
    .toSorted((a, b) => a - b);
  const scale = ratios.length < MIN_COMPARED_FILES ? 1 : ratios[ratios.length >> 1]!;
  const rounded = (seconds: number): number => (seconds < 10 ? Math.round(seconds * 10) / 10 : Math.round(seconds));
  const scaled = [...measured].map(([file, seconds]) => [file, rounded(seconds * scale)] as const);
  return new Map([...recorded, ...scaled].filter(([file]) => files.includes(file)));
}

export const totalSeconds = (files: readonly string[], durations: Durations): number =>
  files.reduce((sum, file) => sum + (durations.get(file) ?? 0), 0);

/**
 * The order in which `workers` take files from a queue. Slow files start first, so that no run ends with one long file
 * on one core. Those that mostly wait are spaced to occupy one worker at a time: side by side, they leave the cores idle.
 */
export function startOrder(
  files: readonly string[],
  waiting: readonly string[],
  workers: number,
  durations: Durations,
): string[] {
  const secondsOf = (file: string): number => durations.get(file) ?? 0;
  const starts = (areWaiting: boolean, lanes: number): { file: string; atS: number }[] =>
    files
      .filter((file) => waiting.includes(file) === areWaiting)
      .toSorted((a, b) => secondsOf(b) - secondsOf(a))
      .map((file, at, all) => ({ file, atS: totalSeconds(all.slice(0, at), durations) / lanes }));
  return [...starts(true, 1), ...starts(false, workers - 1)].toSorted((a, b) => a.atS - b.atS).map(({ file }) => file);
}

/** Splits files into `count` groups of similar duration: the longest file first, into the group with the least work. */
export function shards(files: readonly string[], count: number, durations: Durations): string[][] {
  const groups = Array.from({ length: count }, () => ({ files: [] as string[], seconds: 0 }));
  // The files of the real suite have no duration, and are dealt in turn.
  const secondsOf = (file: string): number => durations.get(file) ?? 1;
  for (const file of files.toSorted().toSorted((a, b) => secondsOf(b) - secondsOf(a))) {
    const group = groups.reduce((least, each) => (each.seconds < least.seconds ? each : least));
    group.files.push(file);
    group.seconds += secondsOf(file);
  }
  return groups.map((group) => group.files);
}
