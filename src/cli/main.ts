#!/usr/bin/env node
import { setFlagsFromString } from 'node:v8';
import { explainSystemError, type HelioError } from '../util/errors.ts';
import { printError, runCommand } from './run-command.ts';

/** A changed V8 flag invalidates the compile cache, so it waits until the threads of a run have started. */
const STARTED_MS = 5_000;
// V8 counts the buffers of a merge toward the limit of a small heap, and would mark the whole heap after every second
// merge. This is its own largest growth factor. Its separate limit on uncollected buffers still applies.
if (['serve', 'join'].includes(process.argv[2] ?? ''))
  setTimeout(() => setFlagsFromString('--heap-growing-percent=300'), STARTED_MS).unref();

/** A closed terminal also sends SIGHUP, on which a command saves its work and stops. */
const isClosedTerminal = (stream: NodeJS.WriteStream, error: NodeJS.ErrnoException): boolean =>
  stream.isTTY && error.code === 'EIO';

let outputError: HelioError | undefined;
process.stdout.on('error', (error: NodeJS.ErrnoException) => {
  if (isClosedTerminal(process.stdout, error)) return;
  // The reader has closed the pipe, as in `sample RUN | head`.
  if (error.code === 'EPIPE') process.exit(0);
  // The command continues, so that a run still saves its model.
  if (outputError !== undefined) return;
  outputError = explainSystemError(error, 'write the output');
  printError(outputError);
});
// A run whose parent has died must still write its checkpoint.
process.stderr.on('error', (error: NodeJS.ErrnoException) => {
  if (error.code !== 'EPIPE' && !isClosedTerminal(process.stderr, error)) throw error;
});
process.exitCode = await runCommand(process.argv);
// Exit explicitly: a parent's pipe or a signal handler could keep the process alive.
// A failed write emits its error after the callback.
process.stdout.write('', () => setImmediate(() => process.exit(process.exitCode || outputError?.exitCode)));
