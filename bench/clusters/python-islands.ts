import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { BUNDLED_CLI, bundle } from '../../scripts/build/bundle.mjs';
import { orUndefined } from '../../src/util/attempt.ts';
import { shellWord } from '../../src/util/package.ts';
import { findPyTorch } from '../common/pytorch.ts';
import type { Deployment } from './deployment.ts';

/** A stack of square layers, and the number of ranks of each island. */
export interface Islands {
  readonly layers: number;
  readonly width: number;
  readonly ranks: readonly number[];
}

export interface IslandResult {
  readonly joinS: number;
  /** The duration of each optimizer step, with the exchange that it waited for. */
  readonly stepsS: readonly number[];
  /** By rank: the most memory that the exchange has added. */
  readonly peakBytes: readonly number[];
}

export const parametersOf = ({ layers, width }: Islands): number => layers * width ** 2;

/** A run of these islands, with a merge after every second step. */
export const jobOf = ({ ranks }: Islands, merges: number, outer: object = {}): object => ({
  model: { architecture: 'external' },
  islands: ranks.length,
  outer: { innerSteps: 2, ...outer },
  stop: { steps: 2 * merges },
});

/** Trains until the run has finished. */
export async function train(islands: Islands, deployment: Deployment): Promise<readonly IslandResult[]> {
  const [results] = await Promise.all([run({ ...islands, link: await deployment.invitation }), deployment.result]);
  return results;
}

/** The same islands without a host: each step ends with a float32 all-reduce over gloo and an outer step. */
export const allReduce = (islands: Islands, merges: number): Promise<readonly IslandResult[]> =>
  run({ ...islands, merges });

async function run(setup: object): Promise<readonly IslandResult[]> {
  const python = findPyTorch();
  if (python === undefined) throw new Error('The section needs PyTorch. Install it: npm run pytorch');
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-islands-'));
  const args = [path.join(import.meta.dirname, 'islands.py'), JSON.stringify({ ...setup, folder })];
  // Users run the bundle, which needs less memory than the source.
  await bundle();
  const env = {
    ...process.env,
    HELIOTROPE_COMMAND: [process.execPath, BUNDLED_CLI].map((word) => shellWord(word)).join(' '),
  };
  // Its own process group, which includes the ranks.
  const child = spawn(python, args, { env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
  const kill = (): void => void orUndefined(() => process.kill(-child.pid!, 'SIGKILL'));
  process.once('exit', kill);
  try {
    const [output, log, [code]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'exit')]);
    if (code !== 0) throw new Error(`the islands failed:\n${log.slice(-4_000)}`);
    return JSON.parse(output) as IslandResult[];
  } finally {
    process.off('exit', kill);
    rmSync(folder, { recursive: true, force: true });
  }
}
