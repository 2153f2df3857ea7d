import type { Command } from 'commander';
import { loadCommands, programWith } from './load-program.ts';

const ALL_COMMANDS = await loadCommands();

/** The parser with every command loaded, for tests and generated docs. The CLI itself loads one (`load-program.ts`). */
export const buildProgram = (finish: (status: number) => void): Command => programWith(ALL_COMMANDS, finish);
