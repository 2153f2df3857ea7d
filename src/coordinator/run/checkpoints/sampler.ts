import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';

/** A sample that takes longer is dropped. */
const TIMEOUT_MS = 600_000;
const MAX_TOKENS = 120;
const MAX_CHARACTERS = 2_000;

const PROCESS = [
  path.join(import.meta.dirname, 'sample-process.ts'),
  path.join(import.meta.dirname, 'sample-process.js'),
];

/** Samples text in a low-priority process, so heartbeats are not blocked. Undefined on timeout, failure or abort. */
export function sampleModel(folder: string, { sample, seed }: Job, signal: AbortSignal): Promise<string | undefined> {
  const { prompt = '', chat, tokens, temperature } = sample;
  const options = JSON.stringify({ prompt, chat, tokens: Math.min(tokens, MAX_TOKENS), temperature, seed });
  const script = PROCESS.find((file) => existsSync(file))!;
  return new Promise((resolve) => {
    execFile(
      process.execPath,
      [...process.execArgv, script, folder, options],
      { timeout: TIMEOUT_MS, killSignal: 'SIGKILL', signal, maxBuffer: 2 ** 20, windowsHide: true },
      (error, text) => resolve(error === null ? textOf(text)?.slice(prompt.length) : undefined),
    );
  });
}

function textOf(printed: string): string | undefined {
  try {
    return String(JSON.parse(printed)).slice(0, MAX_CHARACTERS);
  } catch {
    return undefined;
  }
}
