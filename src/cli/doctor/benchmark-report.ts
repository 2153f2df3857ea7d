/** The lines and the report file of `doctor --benchmark`. */
import { arch, homedir, platform, release } from 'node:os';
import { compact, duration, integer, percent } from '../../util/format.ts';
import { VERSION } from '../../util/package.ts';
import type { Finding } from './finding.ts';
import type { TrainingBenchmark } from './training-benchmark.ts';

export interface BenchmarkReport {
  readonly heliotrope: string;
  readonly system: string;
  readonly findings: readonly Finding[];
  /** Null if training failed. The findings then say why. */
  readonly training: TrainingBenchmark | null;
}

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
 * contains the user's name, is replaced.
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
  const hide = (_: string, value: unknown): unknown =>
    typeof value === 'string' && home.length > 1 ? value.replaceAll(home, '~') : value;
  return JSON.parse(JSON.stringify(report, hide)) as BenchmarkReport;
}
