import { accessSync, constants, existsSync, readFileSync, statfsSync, statSync } from 'node:fs';
import { arch, availableParallelism, cpus, freemem, platform, totalmem } from 'node:os';
import path from 'node:path';
import { measureMachine } from '../../engine-choice/benchmark.ts';
import { onnxRuntimeError } from '../../ml/engine/native-library.ts';
import { nodeProviders } from '../../ml/engine/node-runtime.ts';
import { bitRate } from '../../protocol/link-quality.ts';
import { ENTRY } from '../../util/cli-entry.ts';
import { bytes, integer } from '../../util/format.ts';
import { VERSION } from '../../util/package.ts';
import { siteFolder } from '../../util/state-folder.ts';
import { type CommandContext, print, printJson, type Registrar } from '../common/context.ts';
import { energyFindings } from '../doctor/energy-findings.ts';
import { engineFindings } from '../doctor/engine-findings.ts';
import type { Finding } from '../doctor/finding.ts';

/** A typical intercontinental round-trip time. */
const ROUND_TRIP_S = 0.08;
/** Measured share of a TCP send buffer that holds in-flight data (`npm run bench network -- --only links`). */
const IN_FLIGHT_SHARE = 0.6;
const ENOUGH_BITS_PER_S = 1e9;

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

export function registerDoctor({ command, finish, context }: Registrar): void {
  command('doctor', 'check what this machine has for training, and report what is missing', '  heliotrope doctor')
    .option('--site <file>', "site file to check; default: this provider's")
    .action(async (options: { readonly site?: string }) => finish(await doctor(options, context())));
}

/** Checks this machine's resources for training, and suggests a fix for each problem. */
export async function doctor({ site }: { readonly site?: string }, context: CommandContext): Promise<number> {
  const energy = await energyFindings({
    siteFile: path.resolve(site ?? path.join(siteFolder(context.environment), 'site.yaml')),
    nowMs: Date.now(),
    builtMs: statSync(ENTRY).mtimeMs,
    environment: context.environment,
  });
  const findings = [
    node(),
    cpu(),
    memory(),
    disk(context.runs),
    ...providers(),
    ...(onnxRuntimeError() === undefined ? await engineFindings(context.environment) : []),
    ...linkFinding(),
    ...energy,
    ...(await speed()),
  ];
  if (context.json) printJson({ heliotrope: VERSION, findings });
  else {
    print(`heliotrope ${VERSION} on ${platform()}-${arch()}`);
    for (const { name, ok, found, fix } of findings) {
      print(`  ${ok ? '✓' : '✗'} ${name.padEnd(22)}${found}`);
      if (fix !== undefined) print(`    ${' '.repeat(22)}${fix}`);
    }
  }
  return findings.every((f) => f.ok) ? 0 : 1;
}

function node(): Finding {
  const major = Number(process.versions.node.split('.')[0]);
  const fix = major >= 24 ? {} : { fix: 'Install Node 24, or start the `heliotrope` command, which downloads it.' };
  return { name: 'Node', ok: major >= 24, found: process.versions.node, ...fix };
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

function disk(runs: string): Finding {
  let folder = path.resolve(runs);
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
