import type { Notice } from '../../util/notices.ts';
import { sanitized } from '../../util/terminal-text.ts';

/** Commands, options, variables and keys of a terminal. No pattern here depends on how a message is worded. */
const TERMINAL_TOOLS = /\bheliotrope [a-z]|\bnpm run |(?:^|[\s`(])--[a-z]|\bCtrl-C\b|\b(?:HELIOTROPE|NODE)_[A-Z_]+/;

/** A message of the island without the sentences and clauses that only the user of a terminal can follow. */
export const withoutTerminalAdvice = (message: string): string =>
  message
    .split(/(?<=[.;?]) /)
    .filter((clause) => !TERMINAL_TOOLS.test(clause))
    .join(' ')
    .replace(/;(?= [A-Z]|$)/g, '.');

/** The page's "Last log" after a notice of the island. @returns undefined to keep the previous one */
export function lastLogOf({ sentence, code }: Notice): string | undefined {
  // The overview already has the policy's decisions, which would hide the island's progress.
  if (code === 'policy-decision' || code === 'site-file-changed') return undefined;
  // The overview shows the job, its price and its bill in plain words. An earlier message is out of date.
  if (code === 'market-progress') return '';
  return sanitized(withoutTerminalAdvice(sentence), 500) || undefined;
}
