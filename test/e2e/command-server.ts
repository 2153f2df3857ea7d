/**
 * A worker process that runs CLI commands sequentially, to avoid the startup cost of Node and the program for each one.
 * Its argument is the CLI's `main` file. `command.ts` decides which commands run here.
 */
import '../canned-samples.ts';
import '../reuse-flags.ts';
import '../reused-threads.ts';
import { copyFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { logOrphan } from '../../scripts/test/cpu-time.ts';
import type { ServeLine } from '../../src/coordinator/report/records.ts';
import { secretFile } from '../../src/coordinator/run-folder/run-secrets.ts';
import { STOP_SIGNALS } from '../../src/util/platform/processes.ts';
import type { Outcome } from './command.ts';

export type Task =
  { readonly args: readonly string[] } | { readonly serve: readonly string[]; readonly join: readonly string[] };
export type CommandRequest =
  | (Task & { readonly cwd: string; readonly env: NodeJS.ProcessEnv })
  | { readonly signal: NodeJS.Signals }
  | { readonly isReusable: true };
export type CommandReply = { readonly stream: 'stdout' | 'stderr'; readonly text: string } | Outcome;

const main = process.argv[2]!;
const program = path.join(path.dirname(main), `run-command${path.extname(main)}`);
const { runCommand } = await import(pathToFileURL(program).href);
const heliotrope = (...args: readonly string[]): Promise<number> => runCommand([process.execPath, main, ...args]);

const output = { stdout: '', stderr: '' };
let onOutput = (): void => {};
for (const name of ['stdout', 'stderr'] as const)
  process[name].write = (chunk: string | Uint8Array, ...rest: unknown[]) => {
    const text = Buffer.from(chunk).toString();
    output[name] += text;
    if (process.connected) process.send!({ stream: name, text } satisfies CommandReply);
    onOutput();
    (rest.find((each) => typeof each === 'function') as (() => void) | undefined)?.();
    return true;
  };

const serveLines = (): readonly ServeLine[] =>
  output.stdout
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line) as ServeLine);

/** `serve` and one `join` for each island, with the arguments that `train` gives them. Stdout is the summary. */
async function train(source: readonly string[], join: readonly string[]): Promise<Outcome> {
  const serving = Promise.withResolvers<ServeLine & { readonly kind: 'serving' }>();
  onOutput = () => {
    const line = serveLines().find((each) => each.kind === 'serving');
    if (line !== undefined) serving.resolve(line);
  };
  const host = heliotrope('serve', ...source, '--host', '127.0.0.1', '--port', '0', '--jsonl');
  const served = await Promise.race([serving.promise, host]);
  onOutput = () => {};
  if (typeof served === 'number') return { status: served, ...output };
  const { invitation, folder } = served;
  const islands = Array.from({ length: served.islands }, (_, i) => {
    const name = `island-${i + 1}`;
    const places = ['--state', path.join(folder, 'islands', name), '--run-folder', folder];
    // A resume moves the keys out of the run folder, and one process cannot name a key file for each island.
    const key = `islands/${name}/island.key` as const;
    if (source[0] === '--resume') copyFileSync(secretFile(folder, key), path.join(folder, key));
    // Without a device, each island would time the engines, and the machine's load would decide which one it uses.
    const engine = ['--device', 'cpu', '--threads', '1'];
    return heliotrope('join', invitation, '--name', name, ...engine, '--quiet', ...places, ...join);
  });
  const statuses = await Promise.all([host, ...islands]);
  const summary = serveLines().find((each) => each.kind === 'result')?.summary;
  const notices = serveLines().flatMap((each) => (each.kind === 'notice' ? `${each.sentence}\n` : []));
  return {
    status: Math.max(...statuses),
    stdout: JSON.stringify(summary ?? null),
    stderr: output.stderr + notices.join(''),
  };
}

const isQuiet = (): boolean => process.getActiveResourcesInfo().every((name) => /^(PipeWrap|MessagePort)$/.test(name));
/** A process grows with the threads and models of its commands. A larger one does not serve the next test file. */
const MAX_KEPT_BYTES = 500e6;

// The host and each island of a run add signal listeners.
process.setMaxListeners(0);
process.on('disconnect', () => {
  logOrphan();
  process.exit();
});
process.on('message', async (request: CommandRequest) => {
  if ('signal' in request) return void process.emit(request.signal, request.signal);
  if ('isReusable' in request) return void process.send!(isQuiet() && process.memoryUsage.rss() < MAX_KEPT_BYTES);
  process.chdir(request.cwd);
  for (const name of Object.keys(process.env)) delete process.env[name];
  Object.assign(process.env, request.env);
  Object.assign(output, { stdout: '', stderr: '' });
  const outcome =
    'serve' in request
      ? await train(request.serve, request.join)
      : { status: await heliotrope(...request.args), ...output };
  // Commands leave their listeners, which would take the next command's signal for a second Ctrl-C.
  for (const signal of STOP_SIGNALS) process.removeAllListeners(signal);
  process.send!(outcome satisfies CommandReply);
});
