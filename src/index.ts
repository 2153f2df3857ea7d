/**
 * The public API: `import { train } from 'heliotrope'`.
 *
 * Each call runs in a child process (`api/task.ts`), with the same code as the CLI command of that name. The caller's
 * process gets no output, signal handlers or leftover handles, and may use Node 20 or later.
 */

import type { Client, ConnectOptions } from './api/client/types.ts';
import { startTask } from './api/task.ts';
import type * as api from './api/types.ts';
import { HelioError } from './util/errors.ts';

export type {
  Client,
  ConnectOptions,
  DownloadOptions,
  ExtendOptions,
  LogOptions,
  QuoteOptions,
  SubmitOptions,
  TransferOptions,
  Upload,
} from './api/client/types.ts';
export type { HostedJob, JobEvent, JobQuote, TenantAccount } from './api/schemas/community.ts';
export type { JobMachines } from './api/schemas/machines.ts';
export type { Sweep, SweepTrial } from './api/schemas/sweeps.ts';
export type * from './api/types.ts';
export type { LiveRecord as RunRecord } from './coordinator/report/records.ts';
export type { Summary as RunSummary } from './coordinator/report/summary.ts';
export type { Quantity } from './energy/meters/core/reading.ts';
export type { CustomMeter, MeterFactory } from './energy/meters/plugin-meter.ts';
export type { HandedIn as AveragingInput, Rule as AveragingRule } from './exchange/outer/averaging/rule.ts';
export type { Codec } from './exchange/outer/codecs/codec.ts';
export type { Optimizer as OuterOptimizer } from './exchange/outer/optimizers/optimizer.ts';
export type { CodecName } from './exchange/protocol/codec-names.ts';
export { type ErrorCode, HelioError } from './util/errors.ts';

/**
 * Trains a model on this machine, with a coordinator process and one process per island.
 *
 * Aborting the signal stops the run with a checkpoint. The task then resolves with the status `interrupted`, and
 * `train({ resume: folder })` continues the run.
 *
 * @throws HelioError if the configuration is invalid or the run fails
 * @example
 * ```ts
 * const run = train({ name: 'novel', data: './novel.txt', islands: 2, stop: { steps: 100 } });
 * for await (const event of run)
 *   if (event.kind === 'record' && event.record.kind === 'evaluation') console.log(event.record.loss);
 * const { folder, summary } = await run;
 * console.log(folder, summary.validationLoss.after);
 * ```
 */
export function train(run: api.RunSource, options?: api.TrainOptions): api.Task<api.TrainEvent, api.RunResult> {
  return startTask('train', run, options);
}

/**
 * Hosts one run for islands to join, until the run ends.
 *
 * Aborting the signal saves the run and resolves with the status `interrupted`. The islands keep trying to reconnect
 * until `serve({ resume: folder })` continues the run.
 *
 * @throws HelioError if the configuration is invalid, the port is in use or the run fails
 * @example
 * ```ts
 * const host = serve('run.yaml', { host: '0.0.0.0' });
 * const { invitation } = await host.ready;
 * console.log(`Join with: heliotrope join '${invitation}'`);
 * const { summary } = await host;
 * console.log(summary.status);
 * ```
 */
export function serve(run: api.RunSource, options?: api.ServeOptions): api.ServeTask {
  let onReady: (info: api.HostInfo) => void;
  const listening = new Promise<api.HostInfo>((resolve) => {
    onReady = resolve;
  });
  const task = startTask<api.ServeEvent, api.RunResult>('serve', run, options, (event) => {
    if (event.kind !== 'serving' && event.kind !== 'awaits-model') return;
    const { invitation, dashboard, port, folder } = event;
    onReady({ invitation, dashboard, port, folder });
  });
  const ended = async (): Promise<never> => {
    const { folder } = await task;
    throw new HelioError('HELIO-1005', `The run in ${folder} has already ended.`, 'Await the task for its result.');
  };
  // A getter, because a promise that the caller never asked for must not reject.
  return Object.defineProperty(task, 'ready', { get: () => Promise.race([listening, ended()]) }) as api.ServeTask;
}

/**
 * Joins a run as one island and trains until the run ends. `invitation` is a link, or a join code on the local network.
 *
 * Aborting the signal leaves the run, and the task resolves with the ending `interrupted`.
 *
 * @throws HelioError if the host is unreachable, refuses the island, or the run fails
 * @example
 * ```ts
 * const island = join('amber-fox-42', { name: 'attic', threads: 4 });
 * for await (const { sentence } of island) console.log(sentence);
 * console.log((await island).ending);
 * ```
 */
export function join(invitation: string, options?: api.JoinOptions): api.Task<api.Notice, api.JoinResult> {
  return startTask('join', invitation, options);
}

/**
 * Runs the real coordinator and island logic in virtual time, over simulated links and solar power. `world` is a world
 * file or a run file, by path or as an object. A run file, or a world with `train`, also trains its model.
 *
 * @throws HelioError if the description is invalid
 * @example
 * ```ts
 * const { status, endedMs } = await simulate({
 *   run: { parameters: 135e6, steps: 400, tokensPerStep: 8192 },
 *   islands: [{ name: 'office', count: 8, tokensPerS: 12_000, uplinkMbitPerS: 20 }],
 * });
 * console.log(status, endedMs / 3_600_000, 'hours');
 * ```
 */
export function simulate(
  world: string | api.WorldConfig | api.RunConfig,
  options?: api.SimulateOptions,
): api.Task<api.SimulateEvent, api.SimulateResult> {
  return startTask('simulate', world, options);
}

/**
 * Estimates the settings, time, cost and emissions of training a language model, without training. `model` is a number
 * of parameters, a size such as `107B`, or the path of a config.json or its folder.
 *
 * @throws HelioError if an option is invalid or the target loss is unreachable
 * @example
 * ```ts
 * const { plan: best, verdict } = await plan('7B', { islands: 20, uplinkMbitPerS: 1000, objective: 'cost' });
 * console.log(verdict.works, best.calendarS / 86_400, 'days', best.cost, 'dollars');
 * ```
 */
export function plan(model: number | string, options: api.PlanOptions): api.Task<api.Notice, api.PlanResult> {
  return startTask('plan', model, options);
}

/**
 * Reads and validates a run file. The result has absolute paths and all defaults filled in, so later changes to it do
 * not update the defaults that depend on them. A base model on the Hugging Face Hub is downloaded. The data of a
 * fine-tune are read, and it gets the length and the islands that {@link train} would choose.
 *
 * The result has the key names of stored runs, such as `batch` for `batchSize` and `inner.rate` for
 * `inner.learningRate`. Override a key under that name, because a configuration with both names of a key is refused.
 *
 * @throws HelioError HELIO-1001 with the line and column of the mistake
 * @example
 * ```ts
 * const config = await loadRunFile('run.yaml');
 * for (const seed of [1, 2, 3]) await train({ ...config, name: `seed-${seed}`, seed });
 * ```
 */
export async function loadRunFile(file: string, options?: api.TaskOptions): Promise<api.RunConfig> {
  return startTask<never, api.RunConfig>('loadRunFile', file, options);
}

/**
 * Connects to a community server as a tenant. The client runs in the caller's process.
 *
 * `quote` and `submit` upload the run's local files. The server's operator and the providers that train the job can
 * read them.
 *
 * @throws HelioError if the server is unreachable or refuses the token
 * @example
 * ```ts
 * const client = await connect();
 * const { id } = await client.submit('run.yaml', { budget: '20' });
 * for await (const { message } of client.logs(id, { follow: true })) console.log(message);
 * console.log(await client.download(id));
 * ```
 */
export async function connect(options?: ConnectOptions): Promise<Client<string | api.RunConfig>> {
  const { connectClient } = await import('./api/client/connect.ts');
  return connectClient(options ?? {}, (run, signal) => startTask('bundleRun', run, signal && { signal }));
}
