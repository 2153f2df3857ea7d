import { flushCompileCache } from 'node:module';
import { CommanderError, InvalidArgumentError } from 'commander';
import pc from 'picocolors';
import { asHelioError } from '../api/known-error.ts';
import { withLateArguments } from '../api/launch/local/early-start.ts';
import { withCommandPrefix } from '../util/command-prefix.ts';
import { HelioError } from '../util/errors.ts';
import { withoutErrorLabel } from '../util/foreign-errors.ts';
import { loadPlugins } from '../util/plugins.ts';
import { json, plain } from '../util/terminal-text.ts';
import { withOwnCommand } from './guessed-commands.ts';
import { loadCommands, programWith } from './load-program.ts';

function usageError(error: CommanderError): HelioError {
  if (error instanceof InvalidArgumentError)
    return new HelioError('HELIO-1006', 'An argument of this command is invalid.', error.message);
  const what = error.code === 'commander.help' ? 'a command is missing' : withoutErrorLabel(error.message);
  const remedy = 'Correct the command line. `--help` lists the commands and options.';
  return new HelioError('HELIO-1006', what.replaceAll('\n', ' '), remedy);
}

export function printError({ code, what, remedy }: HelioError): void {
  const { red, dim } = pc.createColors(process.stderr.isTTY === true && !process.env.NO_COLOR);
  const [cause, advice] = [what, remedy].map((text) => plain(withCommandPrefix(text)));
  process.stderr.write(`${red('error')} ${dim(code)} ${cause}\n      ${advice}\n`);
}

/** Prints an error's code, cause and remedy, and returns its exit status. */
function explain(error: unknown, argv: readonly string[]): number {
  const isJson = argv.includes('--jsonl') || argv.includes('--json');
  if (error instanceof CommanderError && error.exitCode === 0) return 0;
  // Commander has printed its own errors as text, but not one that a command's action threw.
  if (error instanceof CommanderError && !(error instanceof InvalidArgumentError) && !isJson) return 2;
  const known = error instanceof CommanderError ? usageError(error) : asHelioError(error);
  if (isJson) {
    const body = known?.toJSON() ?? {
      code: 'HELIO-0000',
      what: String(error),
      remedy: 'Report this with the command that led to it.',
    };
    process.stdout.write(`${json({ kind: 'error', ...body })}\n`);
  } else if (known !== undefined) printError(known);
  if (known === undefined)
    process.stderr.write(
      `error HELIO-0000 ${plain(String(error instanceof Error ? error.stack : error))}\n      Report this with the command that led to it.\n`,
    );
  return known?.exitCode ?? 1;
}

/** Runs a command line in the form of `process.argv`, prints any error, and returns the exit status. */
export async function runCommand(argv: readonly string[]): Promise<number> {
  let status = 0;
  try {
    if (process.env.HELIOTROPE_PLUGINS)
      (await import('../exchange/outer/plugin-rules.ts')).addPluginRules(await loadPlugins());
    const args = await withOwnCommand(argv.slice(2));
    const program = programWith(await loadCommands(args), (result) => {
      status = result;
    });
    // Node writes the cache on exit: too late for the processes that this one starts, and never if it is killed.
    flushCompileCache();
    await program.parseAsync(await withLateArguments([...argv.slice(0, 2), ...args]));
    return status;
  } catch (error) {
    return explain(error, argv);
  }
}
