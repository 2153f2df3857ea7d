import { type ChildProcess, type ChildProcessByStdio, fork, spawn, spawnSync } from 'node:child_process';
import { chmodSync, existsSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Readable, Writable } from 'node:stream';
import type { Saved } from '../../src/coordinator/run/views/write-report.ts';
import { REUSE_FLAGS } from '../reuse-flags.ts';
import type { CommandReply, CommandRequest, Task } from './command-server.ts';
import { idleServers, running, type Server } from './processes.ts';

/** Helpers that run the real CLI in child processes, as a user would. */

export const ROOT = path.resolve(import.meta.dirname, '../..');
export const SOURCE_CLI = path.join(ROOT, 'src/cli/main.ts');
/** The CLI under test: the bundle that `npm test` builds (scripts/build/bundle.mjs), or else the source. */
export const MAIN = process.env.TEST_CLI ?? SOURCE_CLI;
const NODE_FLAGS = ['--disable-warning=ExperimentalWarning'];

export interface Outcome {
  readonly status: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

export interface Running {
  readonly child: ChildProcess;
  readonly done: Promise<Outcome>;
  /** Returns the stderr output so far. */
  stderr(): string;
  /** Resolves once stderr contains the text. @throws Error with the full stderr output on timeout */
  said(text: string | RegExp): Promise<void>;
}

const TIMEOUT_MS = 400_000;

const environmentIn = (cwd: string): NodeJS.ProcessEnv => ({
  ...process.env,
  npm_lifecycle_event: '',
  NO_COLOR: '1',
  HELIOTROPE_HOME: path.join(cwd, 'home'),
});

export function start(args: readonly string[], cwd: string, env: NodeJS.ProcessEnv = {}, hasStdin = false): Running {
  const child = spawn(process.execPath, [...NODE_FLAGS, env.TEST_CLI ?? MAIN, ...args], {
    cwd,
    env: { ...environmentIn(cwd), ...env },
    stdio: [hasStdin ? 'pipe' : 'ignore', 'pipe', 'pipe'],
  }) as ChildProcessByStdio<Writable | null, Readable, Readable>;
  running.add(child);
  child.once('close', () => running.delete(child));
  const output = new Output();
  for (const stream of ['stdout', 'stderr'] as const)
    child[stream].on('data', (data) => output.add(stream, String(data)));
  const done = new Promise<Outcome>((resolve) =>
    child.once('close', (status) => resolve({ status, stdout: output.stdout, stderr: output.stderr })),
  );
  return { child, done, said: (text) => output.said(text, done), stderr: () => output.stderr };
}

/** What a command has printed so far. */
class Output {
  stdout = '';
  stderr = '';
  readonly #listeners = new Set<() => void>();

  add(stream: 'stdout' | 'stderr', text: string): void {
    this[stream] += text;
    for (const listen of this.#listeners) listen();
  }

  said(text: string | RegExp, done: Promise<Outcome>): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => reject(new Error(`has not said ${text}, but:\n${this.stderr}`)), TIMEOUT_MS);
      const listen = (): void => {
        if (typeof text === 'string' ? this.stderr.includes(text) : text.test(this.stderr)) {
          this.#listeners.delete(listen);
          clearTimeout(timer);
          resolve();
        }
      };
      this.#listeners.add(listen);
      listen();
      void done
        .then(({ status }) => reject(new Error(`ended with ${status} before it said ${text}:\n${this.stderr}`)), reject)
        .finally(() => clearTimeout(timer));
    });
  }
}

/** Commands that terminate on their own and do not rely on process exit to release a port, a lock or a child. */
const SHORT_COMMAND =
  /^(status|runs|run|sample|export|receipts|invite|admit|token|pause|resume|drain|plan|simulate|predict|ledger|deploy|meters|completion|site (audit|approve|revoke|budget)|market (?!serve|order|provide))/;

/** A command in a reused process. SIGKILL ends that process; other signals only reach the command's handlers. */
export interface WarmCommand extends Omit<Running, 'child'> {
  readonly child: { kill(signal: NodeJS.Signals): void };
  stdout(): string;
}

/** Variables that differ between test files, and that each command reads anew. */
const PER_COMMAND = /^(HELIOTROPE_HOME|XDG_STATE_HOME|TEST_FILE|VITEST_.*)$/;

function takeServer(command: string, cwd: string, env: NodeJS.ProcessEnv): Server {
  const all = Object.entries({ ...process.env, ...env });
  const variables = JSON.stringify(all.filter(([name]) => !PER_COMMAND.test(name)).toSorted());
  const fitting = [...idleServers].filter((server) => server.variables === variables);
  const server = fitting.findLast(({ commands }) => commands.has(command)) ??
    fitting.at(-1) ?? {
      process: fork(path.join(import.meta.dirname, 'command-server.ts'), [MAIN], {
        execArgv: [...NODE_FLAGS, ...REUSE_FLAGS],
        env: { ...environmentIn(cwd), ...env },
        stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
      }),
      variables,
      commands: new Set(),
    };
  idleServers.delete(server);
  running.add(server.process);
  server.commands.add(command);
  return server;
}

function inServer(task: Task, cwd: string, env: NodeJS.ProcessEnv): WarmCommand {
  const server = takeServer('args' in task ? task.args[0]! : 'serve', cwd, env);
  const output = new Output();
  let isRunning = true;
  const done = new Promise<Outcome>((resolve, reject) => {
    const exited = (status: number | null): void => {
      running.delete(server.process);
      // `endCommands` kills a command that its test has left running.
      if (isRunning && !server.process.killed)
        reject(new Error(`${JSON.stringify(task)} exited with ${status}:\n${output.stderr}`));
      else resolve({ status, stdout: output.stdout, stderr: output.stderr });
      isRunning = false;
    };
    const receive = (reply: CommandReply): void => {
      if ('stream' in reply) output.add(reply.stream, reply.text);
      else if (isRunning) {
        isRunning = false;
        server.process.off('exit', exited).off('message', receive);
        running.delete(server.process);
        idleServers.add(server);
        resolve(reply);
      }
    };
    server.process.once('exit', exited).on('message', receive);
  });
  server.process.send({ ...task, cwd, env: { ...environmentIn(cwd), ...env } } satisfies CommandRequest);
  const kill = (signal: NodeJS.Signals): void => {
    if (!isRunning) return;
    // As a message, the signal cannot arrive during the process's next command.
    if (signal !== 'SIGKILL') return void server.process.send({ signal } satisfies CommandRequest);
    isRunning = false;
    server.process.kill(signal);
  };
  const said = (text: string | RegExp): Promise<void> => output.said(text, done);
  return { child: { kill }, done, said, stdout: () => output.stdout, stderr: () => output.stderr };
}

/**
 * Like {@link start}, in a process that earlier commands have warmed up, which costs about half as
 * much. Not for tests of signals, stdin, priority, memory use or `--log json`.
 */
export const startWarm = (args: readonly string[], cwd: string, env: NodeJS.ProcessEnv = {}): WarmCommand =>
  inServer({ args }, cwd, env);

export const runWarm = (args: readonly string[], cwd: string, env: NodeJS.ProcessEnv = {}): Promise<Outcome> =>
  startWarm(args, cwd, env).done;

/** Runs a command to completion: short commands in a reused process, others in a new one. */
export function run(args: readonly string[], cwd: string, env: NodeJS.ProcessEnv = {}): Promise<Outcome> {
  // Other variables may be read when the program loads.
  const isShort = SHORT_COMMAND.test(args.join(' ')) && Object.keys(env).every((name) => name === 'HELIOTROPE_HOME');
  return (isShort ? startWarm : start)(args, cwd, env).done;
}

/**
 * Like `train FILE --json`, with the host and all islands in one reused process. It costs less than half as much. Use it
 * to test what a run learns and writes, and `run(['train', …])` to test processes, signals and terminal output.
 * @param join further options of each island
 */
export const trainInOneProcess = (runFile: string, cwd: string, join: readonly string[] = []): Promise<Outcome> =>
  inServer({ serve: [runFile, '--local-islands'], join }, cwd, {}).done;

/** Like {@link trainInOneProcess}, for `train --resume RUN --json`. */
export const resumeInOneProcess = (run: string, cwd: string): Promise<Outcome> =>
  inServer({ serve: ['--resume', run, '--local-islands'], join: [] }, cwd, {}).done;

export const scratch = (): string => mkdtempSync(path.join(tmpdir(), 'heliotrope-e2e-'));

/** Returns the data embedded in a run's `report.html`, keyed by the API paths that the dashboard requests. */
export function reportIn(folder: string): Readonly<Record<string, unknown>> {
  const [, saved] = /id="saved">(.*?)<\/script>/s.exec(readFileSync(path.join(folder, 'report.html'), 'utf8'))!;
  return (JSON.parse(saved!) as Saved).answers;
}

export const NOVEL = path.join(ROOT, 'data/austen/persuasion.txt');

/** Settings for {@link tinyRun} in tests that assert how well a model learns: a whole novel and a wider model. */
export const LEARNING = {
  data: NOVEL,
  model: { layers: 2, width: 64, heads: 4 },
  tokenizer: { vocabularySize: 512 },
  evaluation: { tokens: 8192 },
} as const;

let excerpt: string | undefined;
/** The first chapters of the novel. The host and every island tokenize the whole corpus when they start. */
function excerptFile(): string {
  if (excerpt === undefined) {
    const folder = scratch();
    // Some tests run the program as another user.
    chmodSync(folder, 0o755);
    excerpt = path.join(folder, 'persuasion.txt');
    writeFileSync(excerpt, readFileSync(NOVEL, 'utf8').slice(0, 60_000));
  }
  return excerpt;
}

/** Writes the run file of the cheapest run that still learns; `more` replaces or adds top-level keys. */
export function tinyRun(folder: string, name: string, more: Readonly<Record<string, unknown>> = {}): string {
  const file = path.join(folder, `${name}.yaml`);
  const tiny = {
    data: excerptFile(),
    model: { layers: 1, width: 32, heads: 2 },
    tokenizer: { vocabularySize: 300 },
    inner: { rate: 0.03 },
    context: 64,
    batch: 4,
    islands: 4,
    outer: { innerSteps: 10 },
    stop: { steps: 100 },
    evaluation: { tokens: 1024 },
    ...more,
  };
  writeFileSync(file, JSON.stringify(tiny));
  return file;
}

/**
 * Returns the PIDs whose command line contains all `texts`. Uses /proc if available, because minimal systems lack `ps`.
 */
export function processesWith(...texts: readonly string[]): readonly number[] {
  const matching = commandLines().filter(([, line]) => texts.every((text) => line.includes(text)));
  return matching.map(([pid]) => pid);
}

function commandLines(): readonly (readonly [pid: number, line: string])[] {
  if (!existsSync('/proc/self/cmdline')) {
    const { stdout } = spawnSync('ps', ['-eo', 'pid=,args='], { encoding: 'utf8' });
    return stdout.split('\n').map((line) => [Number.parseInt(line, 10), line]);
  }
  return readdirSync('/proc').flatMap((entry) => {
    if (!/^\d+$/.test(entry)) return [];
    try {
      return [[Number(entry), readFileSync(`/proc/${entry}/cmdline`, 'utf8').replaceAll('\0', ' ')] as const];
    } catch {
      // The process exited during the scan.
      return [];
    }
  });
}

/** The invitation link that a host has printed. */
export const linkIn = (stderr: string): string => /heliotrope join '(http:[^']+)'/.exec(stderr)![1]!;
