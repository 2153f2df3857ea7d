/** Commander answers a mistyped command with the parent's help if `--help` follows it, or `help` precedes it. */
import type { Command } from 'commander';

/** Commander's own error, with its spelling suggestion. The method is public, but missing from its typings. */
type WithUnknownCommand = Command & { unknownCommand(): never };

function refuseUnknownCommand(command: Command): void {
  if (command.commands.length === 0 || command.registeredArguments.length > 0) return;
  const name = command.args[0] === 'help' ? command.args[1] : command.args[0];
  if (name === undefined || name === 'help' || name.startsWith('-')) return;
  if (command.commands.some((each) => each.name() === name || each.aliases().includes(name))) return;
  command.args = [name];
  (command as WithUnknownCommand).unknownCommand();
}

export function refuseHelpOfUnknownCommands(program: Command): void {
  program.on('beforeAllHelp', ({ command }: { readonly command: Command }) => refuseUnknownCommand(command));
}
