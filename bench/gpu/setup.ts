/** What the sections of the benchmark share. */
import { execFile } from 'node:child_process';
import path from 'node:path';
import { promisify } from 'node:util';
import type { Figure } from '../common/figures.ts';
import type { Product } from '../race/workspace.ts';

export interface Setup {
  /** Has PyTorch and `transformers`. */
  readonly python: string;
  readonly short: boolean;
  readonly ours: () => Promise<Product>;
  readonly release: () => Promise<Product>;
  /** The folder with `base/` and `chats.jsonl`, and the chats' ratio of all tokens to target tokens. */
  readonly inputs: () => Promise<{ readonly folder: string; readonly tokensPerTarget: number }>;
  /** A Python with TRL and Liger's kernels, or with Unsloth. */
  readonly peerPython: (peer: 'trl' | 'unsloth') => Promise<string>;
}

type Bound = { readonly min: number } | { readonly max: number };

export function figure(id: string, value: number, unit: string, note: string, bound?: Bound): Figure {
  const target = bound === undefined ? null : 'min' in bound ? `≥ ${bound.min}` : `≤ ${bound.max}`;
  const met = bound === undefined ? null : 'min' in bound ? value >= bound.min : value <= bound.max;
  return { id: `gpu.${id}`, value, unit, target, met, note };
}

/** Runs a script of this folder. @returns the JSON on its last line */
export async function runScript<T>(
  python: string,
  [script, ...args]: readonly [string, ...string[]],
  options: { readonly cwd?: string; readonly env?: NodeJS.ProcessEnv } = {},
): Promise<T> {
  const command = [path.join(import.meta.dirname, script), ...args];
  const { stdout } = await promisify(execFile)(python, command, { ...options, maxBuffer: 2 ** 28 });
  return JSON.parse(stdout.trimEnd().split('\n').at(-1)!) as T;
}
