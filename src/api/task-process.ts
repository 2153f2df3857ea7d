/** The child process of `task.ts`: runs one operation, sends its events and its result, and exits. */
import path from 'node:path';
import { addPluginRules } from '../exchange/outer/plugin-rules.ts';
import { HelioError } from '../util/errors.ts';
import { loadPlugins } from '../util/plugins.ts';
import { asHelioError } from './known-error.ts';
import { OPERATIONS } from './operations.ts';
import type { TaskReply, TaskRequest } from './task.ts';

const stop = new AbortController();
/** Sending fails only if the parent has exited, and then the reply has no reader. */
const send = (reply: TaskReply): Promise<unknown> => new Promise((resolve) => process.send!(reply, resolve));

async function run({ operation, input, options }: TaskRequest & { kind: 'start' }): Promise<TaskReply> {
  try {
    addPluginRules(await loadPlugins());
    const emit = (event: unknown): void => void send({ kind: 'event', event });
    const value = await OPERATIONS[operation](input, options, {
      runs: path.resolve(process.env.HELIOTROPE_RUNS ?? 'runs'),
      environment: process.env,
      signal: stop.signal,
      emit,
      notify: (sentence) => emit({ kind: 'notice', sentence }),
    });
    return { kind: 'result', value };
  } catch (error) {
    const what = `${operation} failed unexpectedly: ${error instanceof Error ? error.stack : error}`;
    const known =
      asHelioError(error) ?? new HelioError('HELIO-5003', what, 'Report this with the call that led to it.');
    return { kind: 'error', ...known.toJSON() };
  }
}

process.on('message', async (request: TaskRequest) => {
  if (request.kind === 'stop') return stop.abort();
  await send(await run(request));
  process.exit();
});
// If the caller exits or is killed, a run still stops with a checkpoint.
process.on('disconnect', () => stop.abort()).on('SIGTERM', () => stop.abort());
process.stderr.on('error', () => {});
if (!process.connected) stop.abort();
