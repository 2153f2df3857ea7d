import { type ChildProcess, spawn } from 'node:child_process';
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { joinTraces } from '../../island/node/storage/trace-file.ts';
import type { LiveRecord, ServeLine } from '../../report/records.ts';
import type { Summary } from '../../report/summary.ts';
import { ENTRY } from '../../util/cli-entry.ts';
import { type ErrorCode, HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import { LogFile } from '../../util/log-file.ts';
import { byProduct } from '../../util/optional-output.ts';
import { secretFile } from '../folder/run-secrets.ts';

type Serving = ServeLine & { readonly kind: 'serving' };

/** `serve` and N × `join` as processes of this machine, watched over: what `train` is. */
export interface LocalRunOptions {
  /** Arguments of `serve`: a run file, or `--resume RUN`. */
  readonly serveArguments: readonly string[];
  /** Where islands compute. */
  readonly device: string;
  /** Names of the islands, and what each is started with beside; island-1, island-2 … when left out. */
  readonly homes?: readonly { readonly name: string; readonly joinArguments: readonly string[] }[];
  /** The last `islands` of them train with PyTorch, in this Python. */
  readonly torch?: { readonly islands: number; readonly python: string };
  /** Of each island; left out, its share of this machine's. */
  readonly threads?: number;
  readonly onServing: (line: Serving) => void;
  readonly onRecord: (record: LiveRecord) => void;
  /** Something that the user should know, as a sentence. */
  readonly onNotice: (sentence: string) => void;
  readonly signal: AbortSignal;
}

/** Error codes after which a restart would not help: any explained error but one of the engine or the connection. */
const HOPELESS = /error HELIO-(?!0000|2001|4002|4004|5001)/;
const DISK_FULL = /error HELIO-3002 (.+)/;
const MAX_RESTARTS = 20;
/** Of one file of what an island says; there are three at most. */
const ISLAND_LOG_BYTES = 4 * 2 ** 20;
/** Times that an island may end with the same explained error: a restart does not mend that either. */
const MAX_SAME_WORDS = 3;
const RESTART_MS = 500;
/** How long islands may take to end after the run is over. */
const SHUTDOWN_MS = 10_000;

export interface LocalRun {
  /** Undefined where it was stopped while it was paused: it goes on when it is resumed. */
  readonly summary: Summary | undefined;
  readonly folder: string;
}

/** @throws HelioError what `serve` ended with, or HELIO-5002 when an island or the coordinator cannot be kept running */
export async function runLocally(options: LocalRunOptions): Promise<LocalRun> {
  const islands = new IslandKeeper(options);
  const coordinator = new CoordinatorKeeper(options, islands);
  const onStop = (): void => {
    islands.noMoreRestarts();
    coordinator.stop();
  };
  options.signal.addEventListener('abort', onStop);
  if (options.signal.aborted) onStop();
  const hopeless = islands.hopeless.then((error) => {
    coordinator.kill();
    throw error;
  });
  let result: LocalRun;
  try {
    result = await Promise.race([coordinator.run(), hopeless]);
  } finally {
    options.signal.removeEventListener('abort', onStop);
    await islands.shutDown();
    coordinator.shutDown();
  }
  if (result.summary === undefined) return result;
  const traces = result.summary.islandDetails.map(({ island }) =>
    path.join(result.folder, 'islands', island, 'trace.json'),
  );
  await byProduct('the trace', options.onNotice, () => joinTraces(traces, path.join(result.folder, 'trace.json')));
  return result;
}

/** Starts the coordinator, and starts it again where it was killed: its run goes on from what it has committed. */
class CoordinatorKeeper {
  readonly #options: LocalRunOptions;
  readonly #islands: IslandKeeper;
  #serve: ChildProcess | undefined;
  #served: Serving | undefined;
  #stopping = false;

  constructor(options: LocalRunOptions, islands: IslandKeeper) {
    this.#options = options;
    this.#islands = islands;
  }

  async run(): Promise<LocalRun> {
    for (let restarts = 0; ; restarts++) {
      const { summary, failure, how, killed, isInOrder } = await this.#once();
      const folder = this.#served?.folder;
      if (failure !== undefined)
        throw failure.code === 'HELIO-3002' && folder !== undefined ? diskFull(failure.what, folder) : failure;
      if (summary !== undefined || (folder !== undefined && this.#stopping && isInOrder))
        return { summary, folder: folder! };
      const again = killed && folder !== undefined && !this.#stopping && restarts < MAX_RESTARTS;
      if (!again) throw ended(how, folder);
      this.#options.onNotice(`the coordinator ended (${how}); the islands train on; starting it again`);
    }
  }

  stop(): void {
    this.#stopping = true;
    // Unlike a signal it waits until the process listens.
    this.#serve?.stdin?.end();
  }

  kill(): void {
    this.#stopping = true;
    this.#serve?.kill('SIGKILL');
  }

  shutDown(): void {
    this.#serve?.stdin?.end();
  }

  #arguments(): readonly string[] {
    if (this.#served === undefined) return [...this.#options.serveArguments, '--host', '127.0.0.1', '--port', '0'];
    // Under the same address: the islands look for it there.
    const { folder, port } = this.#served;
    return ['--resume', folder, '--host', '127.0.0.1', '--port', String(port)];
  }

  /** The coordinator's life until it ends. */
  async #once() {
    const serve = spawnSelf(['serve', ...this.#arguments(), '--jsonl', '--parent'], 'inherit');
    this.#serve = serve;
    if (this.#stopping) serve.stdin?.end();
    let summary: Summary | undefined;
    let failure: HelioError | undefined;
    const exited = new Promise<{ how: string; killed: boolean; isInOrder: boolean }>((resolve) => {
      serve.once('exit', (code, signal) => {
        const how = signal === null ? `exit status ${code}` : `signal ${signal}`;
        resolve({ how, killed: signal !== null, isInOrder: code === 0 });
      });
    });
    for await (const text of createInterface({ input: serve.stdout! })) {
      const line = parseLine(text);
      switch (line?.kind) {
        case 'serving':
          if (this.#served === undefined) {
            this.#options.onServing(line);
            this.#islands.start(line);
          }
          this.#served = line;
          break;
        case 'record':
          if (line.record.kind === 'phase' && ['finished', 'interrupted', 'failed'].includes(line.record.phase))
            this.#islands.noMoreRestarts();
          this.#options.onRecord(line.record);
          break;
        case 'notice':
          this.#options.onNotice(line.sentence);
          break;
        case 'result':
          summary = line.summary;
          break;
        case 'error':
          failure = new HelioError(line.code as ErrorCode, line.what, line.remedy);
          break;
      }
    }
    return { summary, failure, ...(await exited) };
  }
}

/** A coordinator that is killed may leave half a line. */
function parseLine(text: string): ServeLine | undefined {
  try {
    return JSON.parse(text) as ServeLine;
  } catch {
    return undefined;
  }
}

/** A run that has begun is gone on with: the command that began it would begin another. */
const diskFull = (what: string, folder: string): HelioError =>
  new HelioError('HELIO-3002', what, `Free some space, then \`heliotrope train --resume ${path.basename(folder)}\`.`);

const ended = (how: string, folder: string | undefined): HelioError =>
  new HelioError(
    'HELIO-5002',
    `The coordinator ended unexpectedly (${how}).`,
    folder === undefined
      ? 'Run `heliotrope doctor`.'
      : `Go on from what it has committed: \`heliotrope train --resume ${path.basename(folder)}\`.`,
  );

/** Starts islands, and starts them again when they crash. */
class IslandKeeper {
  readonly #device: string;
  readonly #threads: number | undefined;
  readonly #homes: LocalRunOptions['homes'];
  readonly #torch: LocalRunOptions['torch'];
  readonly #notice: (sentence: string) => void;
  readonly #running = new Map<string, ChildProcess>();
  readonly #hopeless = Promise.withResolvers<HelioError>();
  #restarts = 0;
  readonly #lastWords = new Map<string, { readonly words: string; readonly times: number }>();
  #restarting = true;

  constructor({ device, threads, homes, torch, onNotice }: LocalRunOptions) {
    this.#device = device;
    this.#threads = threads;
    this.#homes = homes;
    this.#torch = torch;
    this.#notice = onNotice;
  }

  /** Resolves when an island ended with something that a restart does not mend. */
  get hopeless(): Promise<HelioError> {
    return this.#hopeless.promise;
  }

  start(serving: Serving): void {
    const threads = this.#threads ?? Math.max(1, Math.floor(availableParallelism() / serving.islands));
    const inNode = Math.max(0, serving.islands - (this.#torch?.islands ?? 0));
    const plain = Array.from({ length: serving.islands }, (_, i) =>
      i < inNode
        ? { name: `island-${i + 1}`, joinArguments: [] }
        : { name: `torch-${i + 1 - inNode}`, joinArguments: undefined },
    );
    for (const { name, joinArguments } of this.#homes ?? plain) this.#launch(name, serving, threads, joinArguments);
  }

  noMoreRestarts(): void {
    this.#restarting = false;
  }

  async shutDown(): Promise<void> {
    this.#restarting = false;
    const timer = setTimeout(() => {
      for (const child of this.#running.values()) child.kill('SIGKILL');
    }, SHUTDOWN_MS);
    for (const child of this.#running.values()) child.stdin?.end();
    await Promise.all(
      [...this.#running.values()].map((child) => new Promise((resolve) => child.once('exit', resolve))),
    );
    clearTimeout(timer);
  }

  /** @param more arguments of `join`; undefined: it trains with PyTorch */
  #launch(name: string, serving: Serving, threads: number, more: readonly string[] | undefined): void {
    const { invitation, folder } = serving;
    const state = path.join(folder, 'islands', name);
    makeFolder(state);
    const everywhere = ['join', '--name', name, '--threads', String(threads), '--state', state, '--parent', '--quiet'];
    const secret = {
      HELIOTROPE_INVITATION: invitation,
      HELIOTROPE_KEY_FILE: secretFile(folder, `islands/${name}/island.key`),
    };
    const child =
      more === undefined
        ? spawnApart([this.#torch!.python, '-m', 'heliotrope', ...everywhere], 'pipe', secret)
        : spawnSelf(
            [
              ...everywhere,
              '--device',
              this.#device,
              '--trace',
              path.join(state, 'trace.json'),
              // The run file is this machine's own: its islands read what it names.
              '--run-folder',
              folder,
              ...more,
            ],
            'pipe',
            secret,
          );
    this.#running.set(name, child);
    const log = new LogFile(state, 'island.log', ISLAND_LOG_BYTES, (sentence) => this.#notice(sentence));
    let lastWords = '';
    child.stderr!.on('data', (data: Buffer) => {
      lastWords = (lastWords + data.toString()).slice(-4_000);
      log.append(data.toString().trimEnd());
    });
    child.stdout!.resume();
    child.once('exit', (code, signal) => {
      this.#running.delete(name);
      if (!this.#restarting || code === 0) return;
      const how = signal === null ? `exit status ${code}` : `signal ${signal}`;
      const giveUp = (why: string): void => this.#giveUp(name, `${why}: ${lastWords.trim()}`, folder);
      const full = DISK_FULL.exec(lastWords)?.[1];
      if (full !== undefined) return this.#hopeless.resolve(diskFull(`${name} cannot run: ${full}`, folder));
      if (HOPELESS.test(lastWords)) return giveUp(`${how})`);
      if (this.#repeated(name, lastWords.trim()) >= MAX_SAME_WORDS) return giveUp(`${how}, ${MAX_SAME_WORDS} times)`);
      if (++this.#restarts > MAX_RESTARTS) return giveUp(`${how}) after ${MAX_RESTARTS} restarts`);
      this.#notice(`${name} crashed (${how}); the run goes on without it; starting it again`);
      setTimeout(() => {
        if (this.#restarting) this.#launch(name, serving, threads, more);
      }, RESTART_MS);
    });
  }

  /** How often in a row an island has ended with these words; 0 where it explained nothing, as one that was killed. */
  #repeated(name: string, words: string): number {
    const before = this.#lastWords.get(name);
    const times = !words.includes('error HELIO-') ? 0 : before?.words === words ? before.times + 1 : 1;
    this.#lastWords.set(name, { words, times });
    return times;
  }

  #giveUp(name: string, how: string, folder: string): void {
    this.#hopeless.resolve(
      new HelioError(
        'HELIO-5002',
        `${name} cannot run (${how}`,
        `Fix that, and resume: \`heliotrope train --resume ${path.basename(folder)}\`.`,
      ),
    );
  }
}

/** Starts this same program. */
export const spawnSelf = (
  args: readonly string[],
  stderr: 'inherit' | 'pipe',
  environment?: NodeJS.ProcessEnv,
): ChildProcess => spawnApart([process.execPath, ...process.execArgv, ENTRY, ...args], stderr, environment);

/** In a process group of its own, so that Ctrl-C reaches it only through us. */
function spawnApart(
  [program, ...args]: readonly string[],
  stderr: 'inherit' | 'pipe',
  environment: NodeJS.ProcessEnv = {},
): ChildProcess {
  return spawn(program!, args, {
    env: { ...process.env, ...environment },
    stdio: ['pipe', 'pipe', stderr],
    detached: true,
  });
}
