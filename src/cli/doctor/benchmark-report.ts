/** The lines and the report file of `doctor --benchmark`. `doctor --gpu` writes the same file. */
import { arch, homedir, platform, release } from 'node:os';
import { compact, duration, integer, percent } from '../../util/format.ts';
import { VERSION } from '../../util/package.ts';
import type { Finding } from './finding.ts';
import type { TrainingBenchmark } from './training-benchmark.ts';

export interface BenchmarkReport {
  readonly heliotrope: string;
  readonly system: string;
  readonly findings: readonly Finding[];
  /** Null without `--benchmark`, or if training failed. The findings then say why. */
  readonly training: TrainingBenchmark | null;
}

/**
 * The folders of an absolute path, except the system's. Such a path may name a user or an employer, as `/mnt/c/Users/…`
 * does under WSL. A folder's name may contain one space.
 */
const PRIVATE_FOLDERS =
  /(?<=^|[\s"'`(=])(?!\/(?:usr|bin|lib|dev|proc|sys)\/)(?:[A-Za-z]:)?[\\/]+(?:[^\s\\/]+(?: [^\s\\/]+)?[\\/]+)+/g;

export function trainingFindings(benchmark: TrainingBenchmark): readonly Finding[] {
  const { parameters, batchSize, sequenceLength, measuredS, tokensPerS, utilization, energy } = benchmark;
  const run = `a Llama of ${compact(parameters)} parameters, ${batchSize} × ${sequenceLength} tokens per step`;
  return Object.entries({
    Throughput: `${integer(tokensPerS)} tokens/s over ${duration(measuredS)}, training ${run}`,
    Utilization: `${percent(utilization)} of the time in training steps`,
    Energy:
      energy === null
        ? 'unknown: this machine gave no power reading'
        : `${energy.joulesPerToken.toPrecision(3)} J/token at ${integer(energy.watts)} W (${energy.quality}: ${energy.method})`,
  }).map(([name, found]) => ({ name, ok: true, found }));
}

/**
 * A report that its owner can publish. Remedies and error messages may hold paths, so the home folder, which usually
 * contains the user's name, is replaced. Any other path is reduced to its last component.
 *
 * @param findings on the hardware and the engine only: those of the site file would reveal a location
 */
export function benchmarkReport(
  findings: readonly Finding[],
  training: TrainingBenchmark | null,
  home = homedir(),
): BenchmarkReport {
  const report = { heliotrope: VERSION, system: `${platform()}-${arch()} ${release()}`, findings, training };
  // The home folder of a service account can be the root folder.
  const withoutHome = (text: string): string => (home.length > 1 ? text.replaceAll(home, '~') : text);
  const hide = (_: string, value: unknown): unknown =>
    typeof value === 'string' ? withoutHome(value).replace(PRIVATE_FOLDERS, '…/') : value;
  return JSON.parse(JSON.stringify(report, hide)) as BenchmarkReport;
}
