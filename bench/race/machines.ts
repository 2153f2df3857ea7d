/** Times whole commands on machines that are network namespaces, with no link to this machine's network. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, mkdirSync, readFileSync } from 'node:fs';
import { availableParallelism, cpus } from 'node:os';
import path from 'node:path';
import { modelledPower, ratedPower } from '../../src/energy/meters/machine/load-model.ts';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import { userEnvironment } from '../../test/install/installed-copy.ts';
import { Network } from '../community/network.ts';
import { HUB_CACHE } from './workspace.ts';

export const UPLINK_BITS_PER_S = 20e6;
const COMMAND_TIMEOUT_MS = 30 * 60_000;

export interface MachineOptions {
  readonly name: string;
  /** Holds the machine's caches, which outlast a run. */
  readonly home: string;
  /** The CPU threads that the machine stands for. */
  readonly threads: number;
  readonly upBitsPerS?: number | undefined;
}

/** One finished command. Times are since the epoch. */
export interface Usage {
  readonly beganMs: number;
  readonly endedMs: number;
  readonly cpuS: number;
  readonly energyWh: number;
  readonly sentBytes: number;
}

export interface Machine {
  readonly address: string;
  /** The command's working folder. */
  readonly folder: string;
  /** @param onOutput receives everything that the command has printed so far @throws Error if the command fails */
  run(command: readonly string[], environment?: NodeJS.ProcessEnv, onOutput?: (all: string) => void): Promise<Usage>;
}

/**
 * Creates the machines of one run, each with a working folder in `folder`, and removes them with their processes.
 * @param python any Python, for measure.py
 */
export async function withMachines<T>(
  python: string,
  folder: string,
  options: readonly MachineOptions[],
  use: (machines: readonly Machine[]) => Promise<T>,
): Promise<T> {
  using network = new Network();
  const interrupt = (): void => {
    network[Symbol.dispose]();
    process.exit(1);
  };
  process.once('SIGINT', interrupt).once('SIGTERM', interrupt);
  try {
    return await use(options.map((each) => addMachine(network, python, path.join(folder, each.name), each)));
  } finally {
    process.off('SIGINT', interrupt).off('SIGTERM', interrupt);
  }
}

function addMachine(network: Network, python: string, folder: string, options: MachineOptions): Machine {
  const { namespace, address } = network.addMachine(options.name, options.upBitsPerS);
  const [log, usageFile] = [`${folder}.log`, `${folder}.json`];
  const inside = (...command: readonly string[]): string[] => ['netns', 'exec', namespace, ...command];
  mkdirSync(folder, { recursive: true });
  return {
    address,
    folder,
    async run(command, environment = {}, onOutput = () => {}) {
      const measure = [python, '-I', '-S', path.join(import.meta.dirname, 'measure.py'), usageFile];
      const child = spawn('ip', inside(...measure, ...command), {
        cwd: folder,
        env: { ...offlineEnvironment(options.home), ...environment },
        stdio: ['ignore', 'pipe', 'pipe'],
      });
      let output = '';
      for (const stream of [child.stdout, child.stderr])
        stream.setEncoding('utf8').on('data', (text: string) => {
          appendFileSync(log, text);
          output += text;
          onOutput(output);
        });
      const closed = once(child, 'close', { signal: AbortSignal.timeout(COMMAND_TIMEOUT_MS) });
      const [status] = await closed.catch(() => ['no status before the timeout']);
      if (status !== 0)
        throw new Error(`${command.join(' ')} ended with ${status}. ${log} ends:\n${output.slice(-2_000)}`);
      const usage = JSON.parse(readFileSync(usageFile, 'utf8')) as Omit<Usage, 'energyWh'>;
      return { ...usage, energyWh: energyWh(usage, options.threads) };
    },
  };
}

function offlineEnvironment(home: string): NodeJS.ProcessEnv {
  const inherited = Object.entries(userEnvironment(home, [path.dirname(process.execPath)]));
  return {
    ...Object.fromEntries(inherited.filter(([name]) => !/_proxy$|_NUM_THREADS$/i.test(name))),
    ...{ HF_HUB_CACHE: HUB_CACHE, HF_HUB_OFFLINE: '1', NO_COLOR: '1' },
  };
}

/** By the product's power model, for a machine that has `threads` of this CPU's threads while the command runs. */
function energyWh({ beganMs, endedMs, cpuS }: Omit<Usage, 'energyWh'>, threads: number): number {
  const table = readFileSync(path.join(PACKAGE_FOLDER, 'data/meters/cpu-tdp.csv'), 'utf8');
  const { tdpW } = ratedPower(table, cpus()[0]!.model, availableParallelism());
  const wallS = (endedMs - beganMs) / 1_000;
  return (modelledPower((tdpW * threads) / availableParallelism(), cpuS / wallS / threads) * wallS) / 3_600;
}
