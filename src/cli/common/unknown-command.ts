/** Improves Commander's answers to commands and options that it does not know. */
import type { Command } from 'commander';
import { withCommandPrefix } from '../../util/command-prefix.ts';
import { plain } from '../../util/terminal-text.ts';

/** Commander's own errors, with their spelling suggestions. The methods are public, but missing from its typings. */
type WithErrors = Command & Record<'unknownCommand' | 'unknownOption', (flag?: string) => never>;

/** Adds a line to the error for an unknown subcommand or option. @param hintFor receives the unknown word */
export function hintAtUnknown(
  command: Command,
  error: 'unknownCommand' | 'unknownOption',
  hintFor: (word: string) => string | undefined,
): Command {
  const refuse = (command as WithErrors)[error].bind(command);
  (command as WithErrors)[error] = (flag) => {
    const hint = hintFor(flag ?? command.args[0]!);
    if (hint !== undefined) command.showHelpAfterError(plain(withCommandPrefix(hint)));
    return refuse(flag);
  };
  return command;
}

/** Words that other tools have as commands, or that are subcommands here, and the command for each. */
const GUESSED_COMMANDS = new Map([
  ['rm', 'Delete the folder runs/RUN. On a running host, use: heliotrope runs remove RUN'] as const,
  ['cp', 'Use: heliotrope export RUN --out FOLDER. Commands take that folder in place of a run.'] as const,
  ['stop', 'Press Ctrl-C in its terminal. On a running host, use: heliotrope runs stop RUN'] as const,
  ...Object.entries({
    'runs compare RUN RUN': ['compare', 'diff'],
    'chat OWNER/NAME': ['pull'],
    'export RUN --push OWNER/NAME': ['push'],
    'train --model MODEL --data FILE': ['create', 'dpo'],
    'sample RUN --prompt TEXT': ['generate'],
  }).flatMap(([command, words]) => words.map((word) => [word, `Use: heliotrope ${command}`] as const)),
]);

/** Ollama's options, after the command that stands for its own. */
const GUESSED_OPTIONS = new Map(
  Object.entries({
    'heliotrope -v': 'Use: heliotrope --version',
    'chat --verbose': 'For the number of tokens, use: --json',
    'chat --format': 'Answers cannot be constrained. Remove it, and ask for the format: --system "Answer in JSON."',
    'chat --keepalive': 'To keep the model loaded, use: heliotrope chat RUN --serve',
    'status --modelfile': 'This writes a Modelfile: heliotrope export RUN --format gguf',
  }),
);

export function hintAtGuessedCommands(program: Command): void {
  hintAtUnknown(program, 'unknownCommand', (word) => GUESSED_COMMANDS.get(word));
  for (const command of [program, ...program.commands])
    hintAtUnknown(command, 'unknownOption', (flag) => GUESSED_OPTIONS.get(`${command.name()} ${flag.split('=')[0]}`));
}

function refuseUnknownCommand(command: Command): void {
  if (command.commands.length === 0 || command.registeredArguments.length > 0) return;
  const name = command.args[0] === 'help' ? command.args[1] : command.args[0];
  if (name === undefined || name === 'help' || name.startsWith('-')) return;
  if (command.commands.some((each) => each.name() === name || each.aliases().includes(name))) return;
  command.args = [name];
  (command as WithErrors).unknownCommand();
}

/** Commander answers a mistyped command with the parent's help if `--help` follows it, or `help` precedes it. */
export function refuseHelpOfUnknownCommands(program: Command): void {
  program.on('beforeAllHelp', ({ command }: { readonly command: Command }) => refuseUnknownCommand(command));
}
