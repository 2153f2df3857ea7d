import path from 'node:path';
import { hostOptions, listenAddress, type ServeOptions } from '../../api/host-options.ts';
import { loadRun, type RunFileSource, readRunFile } from '../../coordinator/config/run-file.ts';
import type { ServeLine } from '../../coordinator/report/records.ts';
import { verificationLines } from '../../coordinator/run/market/verification-summary.ts';
import { findingsIn } from '../../coordinator/run/verification/findings-file.ts';
import { findRun } from '../../coordinator/run-folder/run-folder.ts';
import { lastServed, readServed } from '../../host/listener/addresses.ts';
import { hostRun } from '../../host/serve-one.ts';
import { requireReachable } from '../../market/agents/tenant/reachability.ts';
import { type Conditions, requireRentable, wantsFor } from '../../market/agents/tenant/requirements.ts';
import type { RentalSummary } from '../../market/agents/tenant/tenant.ts';
import { fundsOf } from '../../market/core/ledger/accounts.ts';
import { formatCredits, parseCredits } from '../../market/core/ledger/money.ts';
import { HelioError } from '../../util/errors.ts';
import { integer } from '../../util/format.ts';
import { shellCommand } from '../../util/platform/shell.ts';
import { runArgument } from '../../util/run-argument.ts';
import { type CommandContext, printJson, reportsToParent, stopSignalFor, tell } from '../common/context.ts';
import { exitStatusOf } from '../common/exit-status.ts';
import { printSummary } from '../common/print-summary.ts';
import { ProgressDisplay, UNKNOWN_RUN_LENGTH } from '../live/progress-display.ts';
import { type MarketOptions, openMarket } from './open.ts';
import { rentedLines, rentFor } from './rent.ts';
import { withSdl } from './sdl-option.ts';
import { storeConditions, withStoredConditions } from './stored-conditions.ts';

export interface OnMarket
  extends MarketOptions,
    Conditions,
    Pick<ServeOptions, 'host' | 'port' | 'announce' | 'tls' | 'tlsCert' | 'tlsKey'> {
  readonly budget?: string;
  readonly islands?: number;
  readonly resume?: string;
  readonly keepOpen?: boolean;
  readonly verbose?: boolean;
  readonly exitOnStdinClose?: boolean;
}

const LEASE_S = 15;
const STORE_TIMEOUT_S = 60;

/** `train --on market`: hosts a run on this machine and rents its islands. */
export async function trainOnMarket(
  file: RunFileSource | undefined,
  asked: OnMarket,
  context: CommandContext,
): Promise<number> {
  const folder = asked.resume === undefined ? undefined : findRun(context.runs, asked.resume);
  const options = folder === undefined ? withSdl(asked) : withStoredConditions(folder, withSdl(asked), tell);
  if (options.budget === undefined)
    throw new HelioError(
      'HELIO-1006',
      '--on market needs --budget.',
      'Set the maximum cost in credits, such as --budget 20.',
    );
  const budgetMicro = parseCredits(options.budget);
  const loaded = loadRun(file ?? path.join(folder!, 'run.yaml'));
  requireRentable(loaded.job);
  const client = await openMarket(options, context);
  const { funds, key } = await client.mine();
  // Fail early. A resumed run may already have its credits in escrow.
  if (options.resume === undefined && funds.availableMicro < budgetMicro)
    throw new HelioError(
      'HELIO-7003',
      `You have ${formatCredits(funds.availableMicro)} credits on this market, less than the budget of ${options.budget}.`,
      `Lower --budget, or ask the market's operator to top up your account ${fundsOf(key)}.`,
    );
  const before = folder === undefined ? undefined : lastServed(folder);
  // Listen on all interfaces for remote islands, unless the market is local.
  const at = listenAddress(before !== undefined || client.isHere ? options : { host: '0.0.0.0', ...options }, before);
  const stop = new AbortController();
  stopSignalFor(options).addEventListener('abort', () => stop.abort());
  const over = new AbortController();
  let display = new ProgressDisplay(process.stderr, UNKNOWN_RUN_LENGTH, context.environment, undefined, options);
  let renting: Promise<RentalSummary | undefined> = Promise.resolve(undefined);
  let failure: unknown;
  const begin = (line: ServeLine & { readonly kind: 'serving' }): void => {
    display = new ProgressDisplay(process.stderr, line, context.environment, undefined, options);
    display.say(`${integer(line.parameters)} parameters, folder ${path.relative('', line.folder) || '.'}`);
    if (line.dashboard !== null) display.say(`to watch it in a browser: ${line.dashboard}`);
    for (const notice of line.notices) display.say(notice);
    const { job } = readRunFile(path.join(line.folder, 'run.yaml'));
    const progress = { done: line.fromStep / Math.max(1, line.steps), others: 0 };
    const wants = wantsFor(job, line.islands, line.parameters, options, progress);
    storeConditions(line.folder, options);
    const say = (sentence: string): void => display.say(sentence);
    const reachable = requireReachable(client, {
      ...readServed(line.folder),
      isAnnounced: options.announce !== undefined,
    });
    renting = reachable
      .then(() =>
        rentFor(line.folder, wants, {
          client,
          budgetMicro,
          prefer: options.prefer ?? job.market?.prefer,
          accepts: true,
          stands: options.keepOpen === true,
          say,
          signal: over.signal,
        }),
      )
      .catch((error: unknown) => {
        failure = error;
        return undefined;
      })
      // If the credits run out, the run stops with a checkpoint and can be resumed.
      .finally(() => stop.abort());
  };
  const summary = await hostRun({
    ...hostOptions({ ...options, lan: false, heartbeatTimeout: LEASE_S, storeTimeout: STORE_TIMEOUT_S }, at, context),
    source:
      folder === undefined
        ? { kind: 'file', file: loaded.file, loaded, runs: context.runs }
        : { kind: 'resume', folder },
    islands: options.islands,
    rentsIslands: true,
    emit: (line) => {
      if (line.kind === 'serving') begin(line);
      if (line.kind === 'record') display.take(line.record);
      if (line.kind === 'notice') display.say(line.sentence);
      if (line.kind === 'fault') display.say(`internal error (${line.place}): ${line.what}`);
    },
    stop: stop.signal,
  }).finally(() => over.abort());
  display.finish();
  const rented = await renting;
  // A market failure does not invalidate a finished run.
  if (failure !== undefined && summary?.status !== 'finished') throw failure;
  if (failure !== undefined) tell(`${String(failure)} See \`heliotrope market status\`.`);
  if (summary === undefined) return 0;
  if (context.json)
    printJson({ ...summary, rented: rented ?? null, checks: findingsIn(path.join(context.runs, summary.name)) });
  if (!context.json || reportsToParent(context.environment)) {
    const where = path.join(path.relative('', context.runs), summary.name);
    const checks = [...verificationLines(path.join(context.runs, summary.name))];
    const sections = [rented === undefined ? [] : rentedLines(rented), checks];
    printSummary(summary, where, { verbose: options.verbose, environment: context.environment, sections });
  }
  if (summary.status === 'interrupted') {
    const words = ['--budget', options.budget, ...(options.market === undefined ? [] : ['--market', options.market])];
    const run = runArgument(path.join(context.runs, summary.name));
    tell(`To resume: heliotrope train --resume ${run} --on market ${shellCommand(words)}`);
  }
  return exitStatusOf(summary);
}
