#!/usr/bin/env node
import { runCommand } from './run-command.ts';

// The reader has closed the pipe, as in `sample RUN | head`.
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (error.code !== 'EPIPE') throw error;
  process.exit(0);
});
process.exitCode = await runCommand(process.argv);
// Exit explicitly: a parent's pipe or a signal handler could keep the process alive.
process.stdout.write('', () => process.exit());
