/** Runs the steps of a test suite as child processes. */
import { type SpawnOptions, spawn } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Results } from './tally.ts';

export const IS_CI: boolean = process.env.CI === 'true';

export interface StepOptions extends Pick<SpawnOptions, 'cwd' | 'env'> {
  /** Shows the output as it comes, not as one block at the end. */
  readonly live?: boolean;
  /** Like `live`, and the step may read from the terminal. */
  readonly interactive?: boolean;
}

/** @returns whether the command succeeded */
export function run(title: string, [command, ...args]: readonly string[], options: StepOptions = {}): Promise<boolean> {
  const { interactive = false, live = interactive, ...where } = options;
  const startMs = performance.now();
  if (live) process.stdout.write(`\n— ${title}\n`);
  const to = live ? 'inherit' : 'pipe';
  const spawnOptions: SpawnOptions = { ...where, stdio: [interactive ? 'inherit' : 'ignore', to, to] };
  // On Windows the programs of npm packages are batch files, which only a shell starts.
  const child =
    process.platform === 'win32'
      ? spawn([command, ...args.map((word) => `"${word}"`)].join(' '), { ...spawnOptions, shell: true })
      : spawn(command!, args, spawnOptions);
  let output = '';
  const collect = (data: string | Buffer): void => {
    output += data;
  };
  for (const stream of [child.stdout, child.stderr]) stream?.on('data', collect);
  child.on('error', (error) => collect(`${command} could not be started: ${error.message}\n`));
  return new Promise((resolve) =>
    child.on('close', (status) => {
      const seconds = Math.round((performance.now() - startMs) / 1000);
      process.stdout.write(`\n— ${title}: ${status === 0 ? 'done' : 'FAILED'} in ${seconds} s\n${output}`);
      resolve(status === 0);
    }),
  );
}

export const FAILED: Results = { passed: 0, failed: 1, skipped: [] };

/** Runs a command that counts as one test. */
export const check = async (title: string, command: readonly string[], options?: StepOptions): Promise<Results> =>
  (await run(title, command, options)) ? { passed: 1, failed: 0, skipped: [] } : FAILED;

/** Runs a test runner, which writes its report to the file that `command` is given. */
export async function runTests(
  title: string,
  command: (reportFile: string) => readonly string[],
  parse: (report: string) => Results,
  options?: StepOptions,
): Promise<Results> {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-test-'));
  const file = path.join(folder, 'report');
  const isOk = await run(title, command(file), options);
  const results = existsSync(file) ? parse(readFileSync(file, 'utf8')) : FAILED;
  rmSync(folder, { recursive: true });
  // A file that does not load fails the runner without a failed test.
  return isOk || results.failed > 0 ? results : { ...results, failed: 1 };
}
