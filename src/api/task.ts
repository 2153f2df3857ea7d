/**
 * Runs one operation of the public API in a child process (`task-process.ts`).
 *
 * The child uses Node 26 even if the caller does not, and owns every socket, thread and native library. This file must
 * therefore run on Node 20, and import only types from the rest of `src/`, except for the error class.
 */
import { execFile, fork } from 'node:child_process';
import { statSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { CACHE_FOLDER, findNode, findOnnxRuntime, ROOT } from '../../bin/runtime.mjs';
import { HelioError } from '../util/errors.ts';
import type { Task, TaskOptions } from './types.ts';

export type OperationName = 'train' | 'serve' | 'join' | 'simulate' | 'plan' | 'loadRunFile' | 'bundleRun';

/** Messages to the child. */
export type TaskRequest =
  | { readonly kind: 'start'; readonly operation: OperationName; readonly input: unknown; readonly options: unknown }
  | { readonly kind: 'stop' };

/** Messages from the child. A result has no value if the operation was stopped before it had one. */
export type TaskReply =
  | { readonly kind: 'event'; readonly event: unknown }
  | { readonly kind: 'result'; readonly value?: unknown }
  | ({ readonly kind: 'error' } & ReturnType<HelioError['toJSON']>);

const MAX_UNREAD_EVENTS = 10_000;
const STDERR_TAIL_LENGTH = 2_000;
/** Operations that save a checkpoint when they are stopped. The others are killed. */
const GRACEFUL: readonly OperationName[] = ['train', 'serve', 'join'];

/** @param onEvent sees each event as it arrives, whether or not the task is iterated */
export function startTask<Event, Result>(
  operation: OperationName,
  input: unknown,
  options: TaskOptions = {},
  onEvent?: (event: Event) => void,
): Task<Event, Result> {
  const unread: Event[] = [];
  const readers: (() => void)[] = [];
  const wakeReaders = (): void => {
    for (const wake of readers.splice(0)) wake();
  };
  let isSettled = false;
  const result = runInChild(operation, input, options ?? {}, (event) => {
    onEvent?.(event as Event);
    if (unread.push(event as Event) > MAX_UNREAD_EVENTS) unread.shift();
    wakeReaders();
  }).finally(() => {
    isSettled = true;
    wakeReaders();
  }) as Promise<Result>;
  async function* events(): AsyncGenerator<Event> {
    // The caller's `for await` loop receives the error below, so it must not count as an unhandled rejection.
    result.catch(() => {});
    while (unread.length > 0 || !isSettled) {
      if (unread.length > 0) yield unread.shift()!;
      else await new Promise<void>((wake) => readers.push(wake));
    }
    await result;
  }
  return Object.assign(result, { [Symbol.asyncIterator]: events });
}

async function runInChild(
  operation: OperationName,
  input: unknown,
  { signal, cwd = '.', env, plugins = [], ...options }: TaskOptions,
  emit: (event: unknown) => void,
): Promise<unknown> {
  if (signal !== undefined && !(signal instanceof AbortSignal)) throw invalid('signal', 'an AbortSignal');
  if (typeof cwd !== 'string' || !isFolder(cwd)) throw invalid('cwd', 'the path of an existing folder');
  if (!Array.isArray(plugins) || !plugins.every((file) => typeof file === 'string' || file?.protocol === 'file:'))
    throw invalid('plugins', 'an array of paths or file URLs');
  if (env !== undefined && (typeof env !== 'object' || Array.isArray(env))) throw invalid('env', 'an object');
  const request: TaskRequest = {
    kind: 'start',
    operation,
    input: plainData(input, 'input'),
    options: plainData(options, 'options'),
  };
  // As in bin/heliotrope.mjs: a run starts several processes, which would otherwise each compile the same files.
  const environment: NodeJS.ProcessEnv = {
    NODE_COMPILE_CACHE: path.join(CACHE_FOLDER, 'node'),
    ...process.env,
    ...env,
  };
  const folder = path.resolve(cwd);
  const pluginFiles = plugins.map((file) =>
    typeof file === 'string' ? path.resolve(folder, file) : fileURLToPath(file),
  );
  environment.HELIOTROPE_PLUGINS = [environment.HELIOTROPE_PLUGINS ?? [], pluginFiles].flat().join(path.delimiter);
  signal?.throwIfAborted();
  const execPath = await requireRuntime(environment);
  signal?.throwIfAborted();

  const child = fork(new URL(`./task-process${path.extname(import.meta.url)}`, import.meta.url), {
    execPath,
    execArgv: ['--disable-warning=ExperimentalWarning'],
    cwd: folder,
    env: environment,
    stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
    // Ctrl-C in the caller's terminal must not kill the child before it has saved a checkpoint.
    detached: true,
  });
  // A failed send means that the child has exited, which is reported below.
  const send = (message: TaskRequest): void => void child.send(message, () => {});
  const stop = (): void => (GRACEFUL.includes(operation) ? send({ kind: 'stop' }) : void child.kill('SIGKILL'));
  let stderr = '';
  let last: TaskReply | undefined;
  child.stderr?.setEncoding('utf8').on('data', (text: string) => {
    stderr = (stderr + text).slice(-STDERR_TAIL_LENGTH);
  });
  child.on('message', (reply: TaskReply) => {
    if (reply.kind === 'event') emit(reply.event);
    else last = reply;
  });
  if (child.pid !== undefined) send(request);
  signal?.addEventListener('abort', stop);
  const exit = await new Promise<string>((resolve) => {
    child.on('error', (error) => resolve(error.message));
    child.on('close', (code, killedBy) => resolve(killedBy ?? `exit status ${code}`));
  });
  signal?.removeEventListener('abort', stop);

  if (last?.kind === 'error') throw new HelioError(last.code, last.what, last.remedy);
  if (last?.kind === 'result' && last.value !== undefined) return last.value;
  signal?.throwIfAborted();
  throw new HelioError(
    'HELIO-5003',
    `The process for ${operation} ended without a result (${exit}). ${stderr}`.trim(),
    'Check whether the machine ran out of memory, and run `heliotrope doctor`.',
  );
}

const isFolder = (file: string): boolean => statSync(file, { throwIfNoEntry: false })?.isDirectory() === true;

const invalid = (option: string, expected: string): HelioError =>
  new HelioError('HELIO-1006', `The option ${option} is invalid.`, `It must be ${expected}.`);

/** A copy that survives JSON, which would silently drop functions, and turn NaN into null and a promise into `{}`. */
function plainData(value: unknown, name: string, parents: readonly unknown[] = []): unknown {
  const refuse = (what: string, remedy: string): never => {
    throw new HelioError('HELIO-1006', `The value of ${name} ${what}.`, remedy);
  };
  if (value instanceof URL) return value.protocol === 'file:' ? fileURLToPath(value) : value.href;
  if (value instanceof Date) return value.toJSON();
  if (value instanceof Promise) refuse('is a promise', 'Await it first.');
  if (typeof value === 'number' && !Number.isFinite(value)) refuse(`is ${value}`, 'Use a finite number.');
  if (value === null || ['undefined', 'string', 'number', 'boolean'].includes(typeof value)) return value;
  if (parents.includes(value)) refuse('is a circular reference', 'Remove it.');
  const copy = (key: string | number, each: unknown) => plainData(each, `${name}.${key}`, [...parents, value]);
  if (Array.isArray(value)) return value.map((each, i) => copy(i, each));
  if (typeof value !== 'object' || Object(value)[Symbol.iterator] !== undefined)
    refuse(
      'is not plain data',
      'Use strings, numbers, arrays and plain objects. Put code into a plug-in, and iterate over the task for events.',
    );
  return Object.fromEntries(Object.entries(value as object).map(([key, each]) => [key, copy(key, each)]));
}

/** Returns the path of Node 26. If install scripts were disabled, the CLI's launcher downloads what is missing. */
async function requireRuntime(env: NodeJS.ProcessEnv): Promise<string> {
  const node = findNode();
  if (node !== undefined && findOnnxRuntime() !== undefined) return node;
  const launcher = [path.join(ROOT, 'bin/heliotrope.mjs'), '--version'];
  const stderr = await new Promise<string>((resolve) => {
    execFile(process.execPath, launcher, { env, windowsHide: true }, (_error, _stdout, text) => resolve(text));
  });
  // The launcher downloads Node and ONNX Runtime. Only Node is required here: ONNX Runtime is checked where it is used.
  const installed = findNode();
  if (installed !== undefined) return installed;
  throw new HelioError('HELIO-2003', `Node 26 is not available. ${stderr}`.trim(), 'Install Node 26 or later.');
}
