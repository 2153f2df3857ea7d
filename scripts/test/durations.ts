/**
 * The recorded times of each test file, which `npm test -- --record` updates.
 * - durations.json: elapsed seconds on two 2 GHz cores that the whole suite shares. Tiers, shards and the order of
 *   starting follow from them, because a file occupies a worker also while it waits.
 * - cpu-seconds.json: CPU seconds on an AMD EPYC (Zen 5), as cpu-time.ts measures them. A test caps their total.
 */
import { readFileSync, writeFileSync } from 'node:fs';

export type Durations = ReadonlyMap<string, number>;

/** Fewer files than this say too little about a machine's speed. */
const MIN_COMPARED_FILES = 20;
/** Shorter durations are mostly noise. */
const MIN_COMPARED_SECONDS = 2;
/** The result of `probeSeconds` on the machine of cpu-seconds.json. */
const REFERENCE_PROBE_SECONDS = 0.03;

function read(name: string): Durations {
  try {
    return new Map(Object.entries(JSON.parse(readFileSync(new URL(name, import.meta.url), 'utf8'))));
  } catch (error) {
    const remedy = 'After a merge conflict, keep either value of each file.';
    throw new Error(`scripts/test/${name} cannot be read: ${(error as Error).message}. ${remedy}`);
  }
}

function write(name: string, durations: Durations): void {
  const sorted = [...durations].toSorted(([a], [b]) => (a < b ? -1 : 1));
  writeFileSync(new URL(name, import.meta.url), `${JSON.stringify(Object.fromEntries(sorted), undefined, 2)}\n`);
}

export const readDurations = (): Durations => read('durations.json');
export const readCpuSeconds = (): Durations => read('cpu-seconds.json');

/** The key in cpu-seconds.json of the time that belongs to no single file of a tier. */
export const sharedBy = (tier: string): string => `shared by the ${tier} tier`;
export const SHARED: readonly string[] = ['fast', 'integration'].map(sharedBy);

/** The CPU time of a fixed piece of work on this machine: the shortest of several tries. */
function probeSeconds(): number {
  const tries = Array.from({ length: 10 }, () => {
    const before = process.threadCpuUsage();
    const rows = Array.from({ length: 50_000 }, (_, index) => ({ name: Math.sin(index).toString(36), index }));
    JSON.parse(JSON.stringify(rows.toSorted((a, b) => (a.name < b.name ? -1 : 1))));
    const { user, system } = process.threadCpuUsage(before);
    return (user + system) / 1e6;
  });
  return Math.min(...tries);
}

/**
 * Replaces recorded times by measured ones, and drops those of files that are not in `files`. The measurements are
 * scaled by the median ratio to the recorded ones, so that a faster machine neither moves a file into another tier nor
 * lowers the total.
 *
 * @param scaleOfFew the scale if too few files can be compared
 */
export function updated(recorded: Durations, measured: Durations, files: readonly string[], scaleOfFew = 1): Durations {
  const ratios = [...measured]
    .filter(([file, seconds]) => seconds > 0 && (recorded.get(file) ?? 0) >= MIN_COMPARED_SECONDS)
    .map(([file, seconds]) => recorded.get(file)! / seconds)
    .toSorted((a, b) => a - b);
  const scale = ratios.length < MIN_COMPARED_FILES ? scaleOfFew : ratios[ratios.length >> 1]!;
  const rounded = (seconds: number): number => (seconds < 10 ? Math.round(seconds * 10) / 10 : Math.round(seconds));
  const scaled = [...measured].map(([file, seconds]) => [file, rounded(seconds * scale)] as const);
  return new Map([...recorded, ...scaled].filter(([file]) => files.includes(file)));
}

/** @param files all test files of the repository */
export function record(durations: Durations, cpuSeconds: Durations, files: readonly string[]): void {
  write('durations.json', updated(readDurations(), durations, files));
  const speed = REFERENCE_PROBE_SECONDS / probeSeconds();
  write('cpu-seconds.json', updated(readCpuSeconds(), cpuSeconds, [...files, ...SHARED], speed));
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
