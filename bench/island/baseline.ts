import { spawn } from 'node:child_process';
import { once } from 'node:events';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { median } from '../common/figures.ts';
import { type Measurement, PowerSampler } from './measurement.ts';

export interface Settings extends Pick<Job, 'batch' | 'context' | 'inner'> {
  readonly base: string;
  readonly lora: Job['model']['lora'];
  readonly text: string;
  /** `float32` or `bfloat16`. */
  readonly precision: string;
  readonly threads: number;
  /** Timed rounds, which follow one round of warm-up. */
  readonly rounds: number;
  readonly steps: number;
}

interface Round extends Omit<Measurement, 'powerW'> {
  /** The number of trainable parameters. */
  readonly trained: number;
  readonly versions: string;
}

/** Runs baseline.py. */
export async function runBaseline(python: string, settings: Settings): Promise<Measurement & Round> {
  const child = spawn(python, [path.join(import.meta.dirname, 'baseline.py'), JSON.stringify(settings)], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const closed = once(child, 'close');
  const sampler = new PowerSampler();
  const rounds: Round[] = [];
  let powerW: Measurement['powerW'];
  for await (const line of createInterface({ input: child.stdout })) {
    if (!line.startsWith('{')) continue;
    rounds.push(JSON.parse(line) as Round);
    sampler.start();
    if (rounds.length > settings.rounds) powerW = sampler.stop();
  }
  const [status] = await closed;
  if (status !== 0) throw new Error(`the PyTorch baseline exited with ${status}; see its error above`);
  return { ...rounds.at(-1)!, tokensPerS: median(rounds.slice(1).map(({ tokensPerS }) => tokensPerS)), powerW };
}
