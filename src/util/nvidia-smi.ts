/** The only place that starts `nvidia-smi`, and the format of its queries. */
import { type CommandResult, runProgram } from './run-program.ts';

interface Machine {
  readonly platform: NodeJS.Platform;
  readonly environment: NodeJS.ProcessEnv;
  /** @returns undefined if the program is not installed */
  run(program: string, args: readonly string[]): Promise<CommandResult | undefined>;
}

const MAX_LINES = 256;

/**
 * The exit status is ignored: one failed card makes the command fail although it lists the others, and a GPU that
 * refuses a setting does not. The output may therefore contain error messages between its rows.
 * @returns the output; undefined if the program is not installed
 */
export async function runNvidiaSmi(
  args: readonly string[],
  machine: Machine = { platform: process.platform, environment: process.env, run: runProgram },
): Promise<string | undefined> {
  // A service's PATH lacks WSL's folder, and older Windows drivers install the program outside PATH.
  const outsidePath =
    machine.platform === 'win32'
      ? `${machine.environment.ProgramFiles ?? 'C:\\Program Files'}\\NVIDIA Corporation\\NVSMI\\nvidia-smi.exe`
      : '/usr/lib/wsl/lib/nvidia-smi';
  return ((await machine.run('nvidia-smi', args)) ?? (await machine.run(outsidePath, args)))?.output;
}

/** The arguments that list these comma-separated fields, in one row for each GPU. */
export const gpuQuery = (fields: string): readonly string[] => [
  `--query-gpu=${fields}`,
  '--format=csv,noheader,nounits',
];

/** Splits each line of a query's output into fields. An unknown value is text, such as `[N/A]` or `[GPU is lost]`. */
export const gpuRows = (output = ''): readonly (readonly string[])[] =>
  output.split('\n', MAX_LINES).map((line) => line.split(',').map((field) => field.trim()));

/** The value of a numeric field; undefined if it is unknown. */
export const gpuNumber = (field = ''): number | undefined => (/^\d+(\.\d+)?$/.test(field) ? Number(field) : undefined);

/** The line that explains a failure. */
export const firstLineOf = (output: string): string => output.trim().split(/\r?\n/, 1)[0]!.slice(0, 160);
