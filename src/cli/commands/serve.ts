import { existsSync, statSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { readRunFile } from '../../config/run-file.ts';
import { RunHost } from '../../host/host.ts';
import { hostRun } from '../../host/serve-one.ts';
import { siteFolder } from '../../island/node/state-folder.ts';
import { marketFolder } from '../../market/server/market-host.ts';
import { isLoopback } from '../../net/address.ts';
import { LinkTurns } from '../../net/bandwidth-limiter.ts';
import { describeCode, describeRecord } from '../../report/describe-record.ts';
import { jsonLog } from '../../report/json-log.ts';
import type { ServeLine, Summary } from '../../report/records.ts';
import { reportLines } from '../../report/summary-text.ts';
import { resumeCommand } from '../../run/folder/resume-command.ts';
import { findRun, readJson } from '../../run/folder/run-folder.ts';
import type { RunOrigin } from '../../run/lifecycle/open-run.ts';
import { lastServed, type Served } from '../../run/network/addresses.ts';
import { hostFolder, readHostAddress, writeHostAddress } from '../../run/network/host-address.ts';
import type { TlsOptions } from '../../run/network/tls.ts';
import { HelioError } from '../../util/errors.ts';
import { count, integer, severalOf } from '../../util/format.ts';
import { json } from '../../util/terminal-text.ts';
import {
  type CommandContext,
  colorful,
  onParentGone,
  print,
  printJson,
  stopSignal,
  tell,
  untilAborted,
} from '../context.ts';
import { exitStatusOf } from '../exit-status.ts';
import { NOTHING_YET, ProgressDisplay } from '../live/progress-display.ts';
import { joinCluster, type SharedStores } from './serve-cluster.ts';
import { standBy } from './stand-by.ts';
import { describeJoinRequest } from './status.ts';

export interface ServeOptions extends TlsOptions, SharedStores {
  readonly islands?: number;
  readonly resume?: string;
  readonly continue?: boolean;
  readonly standby?: boolean;
  readonly log?: 'json';
  readonly host?: string;
  readonly port?: number;
  readonly announce?: readonly string[];
  readonly allowOrigin?: readonly string[];
  readonly dataRoot?: readonly string[];
  readonly withMarket?: boolean;
  readonly lan: boolean;
  readonly wait: number;
  readonly lease: number;
  /** Seconds. */
  readonly linger?: number;
  readonly storePatience: number;
  /** bit/s. */
  readonly maxUp?: number;
  readonly jsonl?: boolean;
  readonly parent?: boolean;
}

/** Hosts a run: prints the invitation that islands join with, and shows the run as it goes. Without a run, it is a host that takes some. */
export async function serve(file: string | undefined, options: ServeOptions, context: CommandContext): Promise<number> {
  if (file !== undefined && options.resume !== undefined) {
    throw new HelioError(
      'HELIO-1006',
      'serve takes either a run file or --resume RUN.',
      'For example: `heliotrope serve examples/minimal.yaml`. Without both it hosts the runs that are submitted to it.',
    );
  }
  if (options.dataRoot !== undefined && (file ?? options.resume) !== undefined) {
    throw new HelioError(
      'HELIO-1006',
      '--data-root is given with a run, which reads what its own run file names.',
      'Leave it out; or host runs that others submit: `heliotrope serve --data-root FOLDER`.',
    );
  }
  if (options.standby === true && (file ?? options.resume) === undefined) {
    throw new HelioError(
      'HELIO-1006',
      '--standby is given without a run to take over.',
      'Name it: `heliotrope serve RUN.yaml --standby`.',
    );
  }
  if (options.withMarket === true && (file ?? options.resume) !== undefined) {
    throw new HelioError(
      'HELIO-1006',
      '--with-market is given with a run, and a market outlasts every run.',
      'Host one beside it: `heliotrope market serve`; or leave the run file out, and submit the run.',
    );
  }
  // Whoever has started its islands as well ends them with it.
  const parentGone = new AbortController();
  if (options.parent === true) onParentGone(() => parentGone.abort());
  const interrupt = stopSignal(['SIGINT', 'SIGHUP']);
  const handOver = stopSignal(['SIGTERM']);
  const anyEnd = AbortSignal.any([parentGone.signal, interrupt, handOver]);
  if (file === undefined && options.resume === undefined) return serveMany(options, context, anyEnd);
  const stoodBy = options.standby === true ? await standBy(file, options, context, anyEnd) : undefined;
  if (stoodBy?.kind === 'stopped') return handOver.aborted ? 0 : 130;
  if (stoodBy?.kind === 'over') return 0;
  const source = stoodBy?.source ?? sourceOf(file, options, context);
  if (source === 'finished') {
    await stoodBy?.cluster?.end();
    return 0;
  }
  const at = placeOf(options, source.kind === 'resume' ? lastServed(source.folder) : undefined);
  const tls = { ...options, tls: tlsChoice(at) };
  const emit =
    options.jsonl === true ? writeLine : options.log === 'json' ? jsonLog() : show({ ...tls, host: at.host }, context);
  const onInterrupt = (): void => emit({ kind: 'notice', sentence: INTERRUPTED });
  interrupt.addEventListener('abort', onInterrupt);
  // The report does not wait for sites that download the result.
  const onSummary = (summary: Summary): void => {
    interrupt.removeEventListener('abort', onInterrupt);
    if (options.jsonl === true) writeLine({ kind: 'result', summary });
    else if (context.json) printJson(summary);
    else
      for (const line of reportLines(summary, path.join(context.runs, summary.name), colorful(context.environment)))
        print(line);
  };
  const summary = await hostRun({
    ...hostOptions(options, at, context),
    cluster: stoodBy?.cluster,
    source,
    islands: options.islands,
    emit,
    onSummary,
    lingerS: options.linger,
    stop: parentGone.signal,
    interrupt,
    // Another one takes its place: it does not wait for a report.
    handOver: options.standby === true ? AbortSignal.any([handOver, interrupt]) : handOver,
  });
  if (summary === undefined) {
    if (options.jsonl !== true) tell('stopped; resume the run with --resume or --continue');
    return 0;
  }
  if (interrupt.aborted && summary.status === 'interrupted')
    tell(`its islands wait for it. To go on: ${resumeCommand(path.join(context.runs, summary.name))}`);
  return exitStatusOf(summary);
}

const INTERRUPTED = 'saving the run; its islands train on and wait until it is resumed (Ctrl-C again: end at once)';

/** A database that is away is waited for. */
const STILL_ENDING_MS = 4_000;
const STILL_ENDING =
  'still saving its runs (Ctrl-C again: end at once; they go on from their last merge that is stored)';

/** What a host of one run and one of many are told alike. */
export const hostOptions = (
  options: ServeOptions,
  { host, port, ...at }: Place,
  { runs, environment }: CommandContext,
) => ({
  runs,
  home: siteFolder(environment),
  host,
  port,
  announced: options.announce ?? [],
  origins: options.allowOrigin ?? [],
  lan: options.lan,
  tls: { ...options, tls: tlsChoice({ host, ...at }) },
  gatherS: options.wait,
  leaseS: options.lease,
  storePatienceS: options.storePatience,
  up: cappedAt(options.maxUp),
  store: options.store,
  blobs: options.blobs,
});

function cappedAt(bitsPerS: number | undefined): LinkTurns | undefined {
  if (bitsPerS === undefined) return undefined;
  const turns = new LinkTurns();
  turns.share.bitsPerS = bitsPerS;
  return turns;
}

/** A host until it is told to end: its runs go on when it begins anew. */
async function serveMany(options: ServeOptions, context: CommandContext, signal: AbortSignal): Promise<number> {
  const dataRoots = (options.dataRoot ?? []).map(openedFolder);
  const at = placeOf(options, readHostAddress(hostFolder(context.runs)));
  const log = options.log === 'json' ? jsonLog() : undefined;
  const cluster = await joinCluster(options, context);
  const host = await RunHost.open({
    ...hostOptions(options, at, context),
    cluster,
    // A code names no run: it is for hosts of one.
    lan: false,
    folder: hostFolder(context.runs),
    dataRoots,
    isLasting: true,
    hasMarket: options.withMarket === true,
    emit: (run, line) => {
      if (options.jsonl === true) process.stdout.write(`${json({ run: run ?? null, ...line })}\n`);
      else if (log !== undefined) log(line, run);
      else {
        const sentence = describeLine(line);
        if (sentence !== undefined) tell(run === undefined ? sentence : `${run}: ${sentence}`);
      }
    },
  });
  // Who reads that it hosts finds it.
  const resumed = host.resumeAll();
  tell('to watch its runs in a browser:');
  print(host.dashboard);
  tell(`hosting the runs of ${path.relative('', context.runs) || '.'} on ${at.host}:${host.address.listens.port}`);
  tell(
    options.dataRoot === undefined
      ? 'it takes no runs yet: start it with --data-root FOLDER, in which runs may read their data'
      : 'submit one: heliotrope run submit RUN.yaml',
  );
  if (options.withMarket === true) openForBusiness(host, context);
  await resumed;
  await untilAborted(signal);
  tell('ending; the runs go on when `heliotrope serve` begins anew');
  const late = setTimeout(() => tell(STILL_ENDING), STILL_ENDING_MS);
  await host.close();
  clearTimeout(late);
  return 0;
}

/** A folder in which submitted runs may read. @throws HelioError where there is none: each of them would be refused */
function openedFolder(folder: string): string {
  const opened = path.resolve(folder);
  if (statSync(opened, { throwIfNoEntry: false })?.isDirectory() === true) return opened;
  throw new HelioError('HELIO-1006', `--data-root ${folder} is no folder.`, 'Check its name, or make it.');
}

/** Says where the market is, to people and to commands on this machine. */
export function openForBusiness(host: RunHost, { runs }: CommandContext): void {
  writeHostAddress(marketFolder(runs), host.address);
  tell(`its market, for providers and tenants: --market '${host.marketUrl}'`);
}

/** What the operator of many runs reads of each; the page shows the rest. */
function describeLine(line: ServeLine): string | undefined {
  switch (line.kind) {
    case 'serving':
      return `waiting for ${count(line.islands, 'island')}. To join: ${toJoin(line.isExternal, line.invitation)}`;
    case 'awaits-model':
      return `waiting for its first island, which gives the model. To join: ${toJoin(true, line.invitation)}`;
    case 'record':
      return line.record.kind === 'phase' || line.record.kind === 'offence' ? describeRecord(line.record) : undefined;
    case 'join-request':
      return describeJoinRequest(line);
    case 'notice':
      return line.sentence;
    case 'fault':
      return `an internal error (${line.place}): ${line.what}`;
    case 'error':
      return `${line.what} ${line.remedy} The other runs go on.`;
    case 'code':
    case 'result':
      return undefined;
  }
}

/** An island of this package is a command; one of PyTorch is its owner's own program. */
const toJoin = (isExternal: boolean, invitation: string): string =>
  isExternal ? `HELIOTROPE_INVITATION='${invitation}' python train.py` : `heliotrope join '${invitation}'`;

interface Place {
  readonly host: string;
  readonly port: number;
  readonly tls?: string | undefined;
  readonly tlsCert?: string | undefined;
}

/** Where to listen, and whether encrypted: as it is told, or where a run that goes on was before, as its islands look for it there. */
export function placeOf(
  { host, port, tls, tlsCert }: Pick<ServeOptions, 'host' | 'port' | 'tls' | 'tlsCert'>,
  before: Pick<Served, 'listens' | 'secure'> | undefined,
): Place {
  const asBefore = before !== undefined && host === undefined && tls === undefined && tlsCert === undefined;
  return {
    host: host ?? before?.listens.host ?? '127.0.0.1',
    port: port ?? before?.listens.port ?? 7_420,
    tls: asBefore ? (before.secure ? 'self-signed' : 'none') : tls,
    tlsCert,
  };
}

/** Beyond loopback, connections are encrypted unless the host says otherwise: a proxy may do it. */
export function tlsChoice({ tls, tlsCert, host }: Omit<Place, 'port'>): 'self-signed' | undefined {
  if (tls === 'none' || tlsCert !== undefined) return undefined;
  return tls === 'self-signed' || !isLoopback(host) ? 'self-signed' : undefined;
}

/** What to begin or go on with. */
function sourceOf(file: string | undefined, options: ServeOptions, { runs }: CommandContext): RunOrigin | 'finished' {
  if (file === undefined) return { kind: 'resume', folder: findRun(runs, options.resume!) };
  const { job } = readRunFile(file);
  const folder = path.join(runs, job.name);
  // Whoever takes another's place never begins anew.
  const goesOn = options.continue === true || options.standby === true;
  if (!goesOn || !existsSync(path.join(folder, 'run.yaml'))) return { kind: 'file', file, runs };
  if (readJson<Summary>(path.join(folder, 'summary.json'))?.status !== 'finished') {
    tellOfChanges(file, folder, options.islands === undefined ? job.islands : undefined);
    return { kind: 'resume', folder };
  }
  tell(`${folder} is finished; nothing to do`);
  return 'finished';
}

/**
 * What a run goes on with is in its folder, whatever has become of the file that it began with.
 *
 * @param asked the file's number of islands, unless the command line says another
 */
function tellOfChanges(file: string, folder: string, asked: number | undefined): void {
  const kept = path.join(folder, 'run.yaml');
  const { job: before } = readRunFile(kept);
  // Defaults follow the number of islands: another number alone is not to look like another `outer`.
  const job = { ...readRunFile(file, before.islands).job, islands: asked ?? before.islands };
  const changed = (['islands', 'outer', 'inner', 'batch', 'context', 'stop', 'seed'] as const).filter(
    (key) => !isDeepStrictEqual(job[key], before[key]),
  );
  if (changed.length === 0) return;
  const what = `${file}, with today's defaults, has other ${severalOf(changed)} than the run that goes on, which keeps its own`;
  const islands = changed.includes('islands') ? '; --islands N says for how many it waits' : '';
  tell(`${what}: see ${kept}${islands}`);
}

function writeLine(line: ServeLine): void {
  // Deprecated: the earlier name of this line, for scripts that still wait for it.
  if (line.kind === 'join-request') process.stdout.write(`${json({ ...line, kind: 'knock' })}\n`);
  process.stdout.write(`${json(line)}\n`);
}

function show(
  options: Omit<ServeOptions, 'tls' | 'host'> & { readonly tls: string | undefined; readonly host: string },
  context: CommandContext,
): (line: ServeLine) => void {
  let display = new ProgressDisplay(process.stderr, NOTHING_YET, context.environment);
  let run = '';
  return (line) => {
    if (line.kind === 'record') display.take(line.record);
    if (line.kind === 'join-request')
      display.say(`${describeJoinRequest(line)}. Let it in: heliotrope admit ${run} ${line.island}`);
    if (line.kind === 'notice') display.say(line.sentence);
    if (line.kind === 'fault') display.say(`closed a connection after an internal error (${line.place}): ${line.what}`);
    if (line.kind === 'code') display.say(describeCode(line));
    if (line.kind !== 'serving' && line.kind !== 'awaits-model') return;
    if (line.kind === 'serving') display = new ProgressDisplay(process.stderr, line, context.environment);
    const hasAwaited = run !== '';
    run = path.basename(line.folder);
    if (hasAwaited && line.kind === 'serving') {
      display.say(
        `the model is there: ${integer(line.parameters)} parameters; waiting for ${count(line.islands, 'island')}`,
      );
      for (const notice of line.notices) display.say(notice);
      return;
    }
    if (line.keptAs !== null)
      display.say(
        `this run is new; the earlier one of its name is kept in ${path.relative('', line.keptAs)} (to resume instead: --continue)`,
      );
    display.say(`listening on ${options.host}:${line.port}${(options.tls ?? options.tlsCert) ? ', encrypted' : ''}`);
    const isExternal = line.kind === 'awaits-model' || line.isExternal;
    const whom =
      line.kind === 'awaits-model'
        ? 'the first island, which gives the model'
        : line.fromStep > 0
          ? 'its islands'
          : count(line.islands, 'island');
    display.say(`folder ${path.relative('', line.folder) || '.'}; waiting for ${whom}. To join:`);
    display.say(toJoin(isExternal, line.invitation));
    if (isLoopback(options.host) && options.announce === undefined)
      display.say('only this machine can use this link: to invite others, serve the run with --host 0.0.0.0');
    if (line.dashboard !== null) display.say(`to see it in a browser: ${line.dashboard}`);
    display.say(
      isExternal
        ? 'only PyTorch knows the model: an island is a training loop of yours, with data of its own; see docs/pytorch.md'
        : line.isPrivate
          ? 'the data of this run stay with their owners: add --data FILES, which each site keeps to itself'
          : 'it is sent its share of the data; with --data FILES it trains on files of its own instead',
    );
    if (line.kind === 'serving') {
      if (line.code !== null && !isExternal)
        display.say(`or, on this network, by the code: heliotrope join ${line.code}`);
      for (const notice of line.notices) display.say(notice);
    }
    if (!isLoopback(options.host) && options.tls === undefined && options.tlsCert === undefined)
      display.say(
        'Connections are not encrypted (--tls none): only an encrypting proxy, or a network that you trust, should reach this port.',
      );
  };
}
