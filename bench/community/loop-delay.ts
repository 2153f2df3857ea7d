/** `community.loop-delay`: the longest time for which the server's main thread could not answer. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import type { Figure } from '../common/figures.ts';
import type { Machine, World } from './machine.ts';
import { SERVER_URL } from './server.ts';

export interface Stall {
  readonly wallS: number;
  /** The part in which the thread computed. In the rest, it waited for the disk or for a core. */
  readonly cpuS: number;
}

const stallFile = ({ folder }: World): string => path.join(folder, 'stalls.jsonl');

/** The world of the server's machine. */
export const withLoopProbe = (world: World): World => ({
  ...world,
  environment: {
    ...world.environment,
    BENCH_STALL_FILE: stallFile(world),
    NODE_OPTIONS: `--import ${pathToFileURL(path.join(import.meta.dirname, 'loop-probe.ts'))}`,
  },
});

/** Leaves no job, upload or account. @throws Error if an input gets no answer, or an error of the server */
export async function sendLargeInputs(server: Machine, tenant: Machine): Promise<void> {
  const own = (await tenant.heliotrope('login', '--show-token')).trim();
  const created = await server.heliotrope('token', 'create', '--name', 'large inputs', '--role', 'operator', '--json');
  const { token } = JSON.parse(created) as { readonly token: string };
  const script = path.join(import.meta.dirname, 'send-large-inputs.ts');
  console.error(await tenant.execute([process.execPath, script, SERVER_URL, own, token]));
}

export function loopDelayFigure(world: World): Figure {
  const lines = readFileSync(stallFile(world), 'utf8').trim().split('\n');
  const { wallS, cpuS } = lines.map((line): Stall => JSON.parse(line)).reduce((a, b) => (b.wallS > a.wallS ? b : a));
  return {
    ...{ id: 'community.loop-delay', value: wallS, unit: 's', target: '< 1 s', met: wallS < 1 },
    note: `longest stall of the server's main thread, which computed for ${cpuS.toFixed(2)} s of it; with oversized run files, workbooks, class lists and forms`,
  };
}
