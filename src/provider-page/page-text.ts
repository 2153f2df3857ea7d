/** Commands, options, variables and keys of a terminal. No pattern here depends on how a message is worded. */
const TERMINAL_TOOLS = /\bheliotrope [a-z]|\bnpm run |(?:^|[\s`(])--[a-z]|\bCtrl-C\b|\b(?:HELIOTROPE|NODE)_[A-Z_]+/;

/** A message of the island without the sentences and clauses that only the user of a terminal can follow. */
export const withoutTerminalAdvice = (message: string): string =>
  message
    .split(/(?<=[.;?]) /)
    .filter((clause) => !TERMINAL_TOOLS.test(clause))
    .join(' ')
    .replace(/;(?= [A-Z]|$)/g, '.');
