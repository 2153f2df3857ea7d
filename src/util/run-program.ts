/** Runs a short program that reads or sets the state of the hardware. */
import { execFile } from 'node:child_process';

export interface CommandResult {
  readonly ok: boolean;
  /** Standard output; after a failure, also standard error. */
  readonly output: string;
}

/** Without persistence mode, `nvidia-smi` takes seconds for each GPU. */
const TIMEOUT_MS = 30_000;
const TIMED_OUT: CommandResult = { ok: false, output: 'timed out' };

/** The command lines whose process has timed out and not ended. Polling them again would pile up processes. */
const hanging = new Set<string>();

/** Never rejects. @returns undefined if the program is not installed */
export function runProgram(
  program: string,
  args: readonly string[],
  { env = process.env, timeoutMs = TIMEOUT_MS }: { readonly env?: NodeJS.ProcessEnv; readonly timeoutMs?: number } = {},
): Promise<CommandResult | undefined> {
  const line = JSON.stringify([program, ...args]);
  if (hanging.has(line)) return Promise.resolve(TIMED_OUT);
  return new Promise<CommandResult | undefined>((resolve) => {
    const child = execFile(program, args, { env, windowsHide: true }, (error, stdout, stderr) => {
      clearTimeout(timer);
      hanging.delete(line);
      if (error === null) resolve({ ok: true, output: stdout });
      else if (error.code === 'ENOENT') resolve(undefined);
      else resolve({ ok: false, output: `${stdout}${stderr}` || error.message });
    });
    // `execFile`'s own timeout waits for the exit, but a process that hangs inside a GPU driver survives SIGKILL.
    const timer = setTimeout(() => {
      resolve(TIMED_OUT);
      hanging.add(line);
      child.kill('SIGKILL');
      for (const stream of child.stdio) stream?.destroy();
      child.unref();
    }, timeoutMs);
    child.stdin?.end();
  }).catch(() => undefined);
}
