import path from 'node:path';
import { script } from './programs.ts';

export const BASE = 'HuggingFaceTB/SmolLM2-135M-Instruct';

/** Counts of conversations. `train` leaves whole batches. */
export const FULL = { train: 48, validation: 36, test: 108, maxTokens: 1_000 };
export const SHORT = { train: 16, validation: 3, test: 3, maxTokens: 120 };

type Split = 'train' | 'validation' | 'test';
export type Files = Readonly<Record<Split, string>>;

/** Writes the conversations, unless they are cached. `lengths` lists the tokens of each training conversation. */
export async function conversations(
  python: string,
  size: typeof FULL,
): Promise<{ readonly files: Files; readonly lengths: readonly number[] }> {
  const { folder, train } = await script<{ train: number[] }>(python, 'conversations', { base: BASE, ...size });
  const fileOf = (split: Split): string => path.join(folder, `${split}.jsonl`);
  return { files: { train: fileOf('train'), validation: fileOf('validation'), test: fileOf('test') }, lengths: train };
}
