import type { Command } from 'commander';
import { flagWarnings } from '../../api/ignored-options.ts';
import { tell } from './context.ts';

/**
 * Makes every command below `parent` warn of options without effect. Call it after the commands are registered, so
 * that their own hooks have read `--config`.
 */
export function warnOfIgnoredOptions(parent: Command, path: readonly string[] = []): void {
  for (const command of parent.commands) {
    const names = [...path, command.name()];
    if (command.commands.length > 0) warnOfIgnoredOptions(command, names);
    else
      command.hook('preAction', () => {
        for (const warning of warningsOf(command, names.join(' '))) tell(warning);
      });
  }
}

function warningsOf(command: Command, name: string): readonly string[] {
  const options = command.optsWithGlobals();
  // Environment variables are shared by all commands, so they cause no warnings.
  const given = Object.keys(options).filter((key) => {
    const source = command.getOptionValueSourceWithGlobals(key);
    return source === 'cli' || (source === 'config' && options[key] !== false);
  });
  const argument = command.args[0] ?? (name === 'join' ? process.env.HELIOTROPE_INVITATION : undefined);
  return flagWarnings(name, { ...options, argument }, given);
}
