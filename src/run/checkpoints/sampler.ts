import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Job } from '../../protocol/run-file/run-file.ts';

/** How long a sample may take; what takes longer is left out. */
const MOST_MS = 600_000;
const MOST_TOKENS = 120;
const MOST_CHARACTERS = 2_000;

const PROCESS = [
  path.join(import.meta.dirname, 'sample-process.ts'),
  path.join(import.meta.dirname, 'sample-process.js'),
];

/**
 * What a model writes, in a process of its own with a low priority: an engine would block this one, which has heartbeats to answer.
 *
 * @returns undefined where it took too long, failed, or was not wanted any more
 */
export function sampleModel(folder: string, { sample, seed }: Job, signal: AbortSignal): Promise<string | undefined> {
  const { prompt = '', chat, tokens, temperature } = sample;
  const options = JSON.stringify({ prompt, chat, tokens: Math.min(tokens, MOST_TOKENS), temperature, seed });
  const script = PROCESS.find((file) => existsSync(file))!;
  return new Promise((resolve) => {
    execFile(
      process.execPath,
      [...process.execArgv, script, folder, options],
      { timeout: MOST_MS, killSignal: 'SIGKILL', signal, maxBuffer: 2 ** 20 },
      (error, text) => resolve(error === null ? textOf(text)?.slice(prompt.length) : undefined),
    );
  });
}

function textOf(printed: string): string | undefined {
  try {
    return String(JSON.parse(printed)).slice(0, MOST_CHARACTERS);
  } catch {
    return undefined;
  }
}
