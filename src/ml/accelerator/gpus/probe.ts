import { accessSync, constants, readdirSync, readFileSync } from 'node:fs';
import { release, totalmem } from 'node:os';
import { orUndefined } from '../../../util/attempt.ts';
import { type CommandResult, runProgram } from '../../../util/run-program.ts';

export type { CommandResult };

/** Everything that GPU detection reads from the machine. Tests substitute recorded output. No method throws. */
export interface SystemProbe {
  readonly platform: NodeJS.Platform;
  /** The kernel release, as in `uname -r`. */
  readonly release: string;
  readonly memoryBytes: number;
  readonly environment: NodeJS.ProcessEnv;
  /** @returns undefined if the program is not installed */
  run(program: string, args: readonly string[]): Promise<CommandResult | undefined>;
  read(file: string): string | undefined;
  list(folder: string): readonly string[];
  canWrite(file: string): boolean;
}

export const systemProbe = (environment: NodeJS.ProcessEnv = process.env): SystemProbe => ({
  platform: process.platform,
  release: release(),
  memoryBytes: totalmem(),
  environment,
  run: (program, args) => runProgram(program, args, { env: environment }),
  read: (file) => orUndefined(() => readFileSync(file, 'utf8')),
  list: (folder) => orUndefined(() => readdirSync(folder)) ?? [],
  canWrite: (file) =>
    orUndefined(() => {
      accessSync(file, constants.R_OK | constants.W_OK);
      return true;
    }) ?? false,
});
