import { accessSync, constants, existsSync, readFileSync, statfsSync, statSync } from 'node:fs';
import { arch, availableParallelism, cpus, freemem, platform, totalmem } from 'node:os';
import path from 'node:path';
import { bitRate } from '../../exchange/protocol/link-quality.ts';
import { oldPythonProblem } from '../../ml/accelerator/install/environment.ts';
import { onnxRuntimeError } from '../../ml/engine/native-library.ts';
import { nodeProviders } from '../../ml/engine/node-runtime.ts';
import { measureMachine } from '../../ml/engine-choice/benchmark.ts';
import { MACHINE } from '../../ml/engine-choice/select-engine.ts';
import { describeSelection, type Selection } from '../../ml/engine-choice/selection.ts';
import { ENTRY } from '../../util/cli-entry.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { bytes, integer } from '../../util/format.ts';
import { VERSION } from '../../util/package.ts';
import { siteFolder } from '../../util/state-folder.ts';
import { type CommandContext, print, printJson, type Registrar, stopSignal, tell } from '../common/context.ts';
import { benchmarkReport, trainingFindings } from '../doctor/benchmark-report.ts';
import { energyFindings } from '../doctor/energy-findings.ts';
import { checkEngines } from '../doctor/engine-findings.ts';
import type { Finding } from '../doctor/finding.ts';
import { checkGpu } from '../doctor/gpu-check.ts';
import { benchmarkTraining, type TrainingBenchmark } from '../doctor/training-benchmark.ts';

/** A typical intercontinental round-trip time. */
const ROUND_TRIP_S = 0.08;
/** Share of a TCP send buffer that holds in-flight data, measured on emulated high-latency links. */
const IN_FLIGHT_SHARE = 0.6;
const ENOUGH_BITS_PER_S = 1e9;

const BENCHMARK_TRAINING_MINUTES = 1.5;
/** Counted from the start of the command. It leaves half a minute of five for stopping the run. */
const BENCHMARK_TIMEOUT_MS = 270_000;

/** TCP throughput limit at high latency: one send buffer per round trip. Empty if the buffer size is unknown. */
export function linkFinding(file = '/proc/sys/net/ipv4/tcp_wmem'): readonly Finding[] {
  let bytes: number;
  try {
    bytes = Number(readFileSync(file, 'utf8').trim().split(/\s+/)[2]);
  } catch {
    return [];
  }
  if (!(bytes > 0)) return [];
  const bitsPerS = (8 * IN_FLIGHT_SHARE * bytes) / ROUND_TRIP_S;
  const found = `one TCP connection sends at most about ${bitRate(bitsPerS)} at a round-trip time of ${1000 * ROUND_TRIP_S} ms`;
  if (bitsPerS >= ENOUGH_BITS_PER_S) return [{ name: 'TCP throughput', ok: true, found }];
  const fix = "On a faster link: join or relay with --streams 4; or sysctl -w net.ipv4.tcp_wmem='4096 16384 67108864'";
  return [{ name: 'TCP throughput', ok: true, found, fix }];
}

export interface DoctorOptions {
  readonly site?: string;
  readonly benchmark?: boolean;
  readonly gpu?: boolean;
}

export function registerDoctor({ command, finish, context }: Registrar): void {
  command(
    'doctor',
    'check what this machine has for training, and report what is missing',
    '  heliotrope doctor\n  heliotrope doctor --benchmark\n  heliotrope doctor --gpu',
  )
    .option('--site <file>', "site file to check; default: this provider's")
    .option('--benchmark', 'also train, and write a report on speed and energy; takes up to five minutes')
    .option('--gpu', "also check fine-tuning on the GPU against the CPU's, and write a report; takes a few minutes")
    .action(async (options: DoctorOptions) => finish(await doctor(options, context())));
}

/** Checks this machine's resources for training, and suggests a fix for each problem. */
export async function doctor({ site, benchmark, gpu }: DoctorOptions, context: CommandContext): Promise<number> {
  if (benchmark === true || gpu === true) requireReportFolder();
  const deadline = AbortSignal.timeout(BENCHMARK_TIMEOUT_MS);
  const energy = await energyFindings({
    siteFile: path.resolve(site ?? path.join(siteFolder(context.environment), 'site.yaml')),
    nowMs: Date.now(),
    builtMs: statSync(ENTRY).mtimeMs,
    environment: context.environment,
  });
  const machine = [node(), cpu(), memory()];
  const checked =
    onnxRuntimeError() === undefined
      ? await checkEngines(context.environment, benchmark === true ? deadline : undefined)
      : undefined;
  const engines = [...providers(), ...(checked?.findings ?? [])];
  const trained = benchmark === true ? await tryBenchmark(checked?.selection, deadline) : undefined;
  const speeds = trained?.findings ?? (await speed());
  const work = [...speeds, ...(gpu === true ? await tryGpu(checked?.selection, context.environment) : [])];
  const findings = [...machine, runsFolderFinding(context), ...engines, ...linkFinding(), ...energy, ...work];
  const report =
    trained !== undefined || gpu === true
      ? benchmarkReport([...machine, ...engines, ...work], trained?.figures ?? null)
      : undefined;
  if (context.json) printJson({ heliotrope: VERSION, findings, ...(report && { training: report.training }) });
  else {
    print(`heliotrope ${VERSION} on ${platform()}-${arch()}`);
    for (const { name, ok, found, fix } of findings) {
      print(`  ${ok ? '✓' : '✗'} ${name.padEnd(22)}${found}`);
      if (fix !== undefined) print(`    ${' '.repeat(22)}${fix}`);
    }
  }
  if (report !== undefined) {
    const file = `heliotrope-${gpu === true ? 'gpu' : 'benchmark'}-${new Date().toISOString().slice(0, 19).replaceAll(':', '')}.json`;
    writeFileAtomic(file, `${JSON.stringify(report, null, 2)}\n`);
    tell(`wrote ${file}, which holds no keys, tokens or location`);
  }
  return findings.every((f) => f.ok) ? 0 : 1;
}

function requireReportFolder(): void {
  try {
    accessSync('.', constants.W_OK);
  } catch (cause) {
    throw new HelioError(
      'HELIO-3003',
      `The report is written to the current folder, but ${process.cwd()} is not writable.`,
      'Run the command in another folder.',
      { cause },
    );
  }
}

/** A failure becomes a finding, because the report of a GPU that does not train is useful too. */
async function tryBenchmark(
  selection: Selection | undefined,
  deadline: AbortSignal,
): Promise<{ readonly findings: readonly Finding[]; readonly figures: TrainingBenchmark | null }> {
  // Another finding says why no engine was chosen.
  if (selection === undefined) return { findings: [], figures: null };
  tell(`training with ${describeSelection(selection)}; this takes two to four minutes`);
  try {
    const signal = AbortSignal.any([deadline, stopSignal()]);
    const figures = await benchmarkTraining(selection, {
      trainingMinutes: BENCHMARK_TRAINING_MINUTES,
      signal,
      say: tell,
    });
    return { findings: trainingFindings(figures), figures };
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    return { findings: [{ name: 'Training', ok: false, found: error.what, fix: error.remedy }], figures: null };
  }
}

/** Without a GPU that has passed its self-test, PyTorch runs the same checks on the CPU, with a tiny model. */
async function tryGpu(selection: Selection | undefined, environment: NodeJS.ProcessEnv): Promise<readonly Finding[]> {
  const name = 'Checked device';
  const python = selection?.pytorch?.python ?? MACHINE.findPytorch(environment)?.python;
  if (python === undefined)
    return [
      {
        name,
        ok: false,
        found: `none, because ${oldPythonProblem(environment) ?? 'PyTorch is not installed'}`,
        fix: 'Run `heliotrope pytorch install`.',
      },
    ];
  const choice = { kind: 'pytorch', python, device: 'cpu', ...selection?.pytorch } as const;
  const found =
    choice.device === 'cpu'
      ? 'the CPU, because PyTorch has no usable GPU'
      : `${selection?.gpus?.name ?? choice.device}${(choice.gpus ?? 1) > 1 ? `, the first of ${choice.gpus}` : ''}`;
  tell(`checking ${found}; this takes a few minutes`);
  return [{ name, ok: true, found }, ...(await checkGpu(choice, { signal: stopSignal(), say: tell }))];
}

function node(): Finding {
  const major = Number(process.versions.node.split('.')[0]);
  const fix = major >= 26 ? {} : { fix: 'Install Node 26, or start the `heliotrope` command, which downloads it.' };
  return { name: 'Node', ok: major >= 26, found: process.versions.node, ...fix };
}

function cpu(): Finding {
  return { name: 'CPU', ok: true, found: `${cpus()[0]?.model ?? 'unknown'}, ${availableParallelism()} threads` };
}

function memory(): Finding {
  // macOS fills unused memory with caches and does not count them as free.
  const ok = (platform() === 'darwin' ? totalmem() : freemem()) > 1e9;
  return {
    name: 'Memory',
    ok,
    found: `${bytes(freemem())} free of ${bytes(totalmem())}`,
    ...(ok ? {} : { fix: 'Close some programs: an island of a small model needs about 0.5 GB.' }),
  };
}

export function runsFolderFinding(context: CommandContext): Finding {
  let folder: string;
  try {
    folder = context.runs;
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    return { name: 'Runs folder', ok: false, found: error.what, fix: error.remedy };
  }
  while (!existsSync(folder)) folder = path.dirname(folder);
  try {
    accessSync(folder, constants.W_OK);
  } catch {
    return {
      name: 'Runs folder',
      ok: false,
      found: `${folder} is not writable`,
      fix: 'Choose another with --runs DIR.',
    };
  }
  const { bavail, bsize } = statfsSync(folder);
  const ok = bavail * bsize > 1e9;
  return {
    name: 'Runs folder',
    ok,
    found: `${folder}, ${bytes(bavail * bsize)} free`,
    ...(ok ? {} : { fix: 'Free some space, or choose another with --runs DIR.' }),
  };
}

/** Checks ONNX Runtime's execution providers. */
function providers(): readonly Finding[] {
  const error = onnxRuntimeError();
  if (error !== undefined) return [{ name: 'ONNX Runtime', ok: false, found: error.what, fix: error.remedy }];
  const found = nodeProviders();
  return [{ name: 'ONNX Runtime', ok: found.includes('cpu'), found: found.join(', ') }];
}

async function speed(): Promise<readonly Finding[]> {
  if (onnxRuntimeError() !== undefined) return [];
  const counts = [...new Set([1, availableParallelism()])];
  const findings: Finding[] = [];
  for (const threads of counts) {
    const tokensPerS = await measureMachine(threads);
    findings.push({
      name: `Speed, ${threads} thread${threads === 1 ? '' : 's'}`,
      ok: true,
      found: `${integer(tokensPerS)} tokens/s training a GPT-2 of 0.94 M parameters`,
    });
  }
  return findings;
}
