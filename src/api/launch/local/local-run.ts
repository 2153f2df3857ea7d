/** Behind `train`: supervises a local `serve` process and one `join` process per island, and restarts crashed ones. */

import type { ChildProcess } from 'node:child_process';
import path from 'node:path';
import { createInterface } from 'node:readline';
import type { LiveRecord, ServeLine } from '../../../coordinator/report/records.ts';
import type { Summary } from '../../../coordinator/report/summary.ts';
import { joinTraces } from '../../../island/node/storage/trace-file.ts';
import { tryParseJson } from '../../../util/attempt.ts';
import { type ErrorCode, HelioError } from '../../../util/errors.ts';
import { tryOptionalOutput } from '../../../util/optional-output.ts';
import { mayBeKilled } from '../../../util/platform/processes.ts';
import { runArgument } from '../../../util/run-argument.ts';
import {
  diskFull,
  type ExpectedIslands,
  type IslandOptions,
  IslandSupervisor,
  MAX_RESTARTS,
} from './island-supervisor.ts';
import { spawnSelf } from './spawn.ts';

export { IslandSupervisor, spawnSelf };

type Serving = ServeLine & { readonly kind: 'serving' };

export interface LocalRunOptions extends IslandOptions {
  /** Arguments of `serve`: a run file, or `--resume RUN`. */
  readonly serveArguments: readonly string[];
  /** The address options of `serve`, if other machines may join. */
  readonly addressArguments?: readonly string[] | undefined;
  /** With the number of islands and the runs folder, their processes load while the coordinator prepares the run. */
  readonly expected?: ExpectedIslands;
  /** Called once the run is prepared. A result replaces `engineArguments`. */
  readonly reselect?: (line: Serving) => Promise<LocalRunOptions['engineArguments']>;
  readonly onServing: (line: Serving) => void;
  readonly onRecord: (record: LiveRecord) => void;
  readonly signal: AbortSignal;
}

export interface LocalRun {
  /** Undefined if the run was stopped while paused. */
  readonly summary: Summary | undefined;
  readonly folder: string;
}

/** @throws HelioError the error of `serve`, or HELIO-5002 if an island or the coordinator keeps failing */
export async function runLocally(options: LocalRunOptions): Promise<LocalRun> {
  const islands = new IslandSupervisor(options);
  const coordinator = new CoordinatorSupervisor(options, islands);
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
    const running = coordinator.run();
    if (options.expected !== undefined) islands.startEarly(options.expected);
    result = await Promise.race([running, hopeless]);
  } finally {
    options.signal.removeEventListener('abort', onStop);
    await islands.shutDown();
    coordinator.shutDown();
  }
  if (result.summary === undefined) return result;
  const traces = result.summary.islandDetails.map(({ island }) =>
    path.join(result.folder, 'islands', island, 'trace.json'),
  );
  await tryOptionalOutput('the trace', options.onNotice, () =>
    joinTraces(traces, path.join(result.folder, 'trace.json')),
  );
  return result;
}

/** Starts the coordinator, and restarts it from its committed state if it is killed. */
class CoordinatorSupervisor {
  readonly #options: LocalRunOptions;
  readonly #islands: IslandSupervisor;
  #serve: ChildProcess | undefined;
  #served: Serving | undefined;
  #stopping = false;

  constructor(options: LocalRunOptions, islands: IslandSupervisor) {
    this.#options = options;
    this.#islands = islands;
  }

  async run(): Promise<LocalRun> {
    for (let restarts = 0; ; restarts++) {
      const { summary, failure, how, killed, isInOrder: isCleanExit } = await this.#once();
      const folder = this.#served?.folder;
      if (failure !== undefined)
        throw failure.code === 'HELIO-3002' && folder !== undefined ? diskFull(failure.what, folder) : failure;
      if (summary !== undefined || (folder !== undefined && this.#stopping && isCleanExit))
        return { summary, folder: folder! };
      const again = killed && folder !== undefined && !this.#stopping && restarts < MAX_RESTARTS;
      if (!again) throw ended(how, folder);
      this.#options.onNotice(`the coordinator ended (${how}); restarting it while the islands finish their round`);
    }
  }

  stop(): void {
    this.#stopping = true;
    // Closing stdin, unlike a signal, also works before the process has installed its handlers.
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
    const { serveArguments, addressArguments = ['--host', '127.0.0.1', '--port', '0'] } = this.#options;
    if (this.#served === undefined) return [...serveArguments, ...addressArguments];
    // Restart on the same port, where the islands reconnect.
    const { folder, port } = this.#served;
    return ['--resume', folder, ...addressArguments, '--port', String(port)];
  }

  /** Runs one coordinator process until it exits. */
  async #once() {
    const serve = spawnSelf(
      ['serve', ...this.#arguments(), '--jsonl', '--exit-on-stdin-close'],
      'inherit',
      this.#options.variables,
    );
    this.#serve = serve;
    if (this.#stopping) serve.stdin?.end();
    let summary: Summary | undefined;
    let failure: HelioError | undefined;
    const exited = new Promise<{ how: string; killed: boolean; isInOrder: boolean }>((resolve) => {
      serve.once('exit', (code, signal) => {
        const how = signal === null ? `exit status ${code}` : `signal ${signal}`;
        resolve({ how, killed: mayBeKilled(code, signal), isInOrder: code === 0 });
      });
    });
    for await (const text of createInterface({ input: serve.stdout! })) {
      const line = parseLine(text);
      switch (line?.kind) {
        case 'serving':
          if (this.#served === undefined) {
            const engineArguments = await this.#options.reselect?.(line);
            this.#options.onServing(line);
            this.#islands.start(line, engineArguments);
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

/** Parses a line of the coordinator's output. Undefined for a partial line, which a killed process may leave. */
function parseLine(text: string): ServeLine | undefined {
  return tryParseJson(text) as ServeLine | undefined;
}

const ended = (how: string, folder: string | undefined): HelioError =>
  new HelioError(
    'HELIO-5002',
    `The coordinator ended unexpectedly (${how}).`,
    folder === undefined
      ? 'Run `heliotrope doctor`.'
      : `Resume from its last committed state: \`heliotrope train --resume ${runArgument(folder)}\`.`,
  );
