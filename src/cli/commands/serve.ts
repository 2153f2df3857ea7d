import { statSync } from 'node:fs';
import path from 'node:path';
import { Option } from 'commander';
import { hostOptions, listenAddress, type ServeOptions, tlsChoice } from '../../api/host-options.ts';
import { MergedSteps, type StepScale } from '../../api/schemas/progress.ts';
import { listenAddressOf, runOriginOf, SERVE_DEFAULTS, serveRun } from '../../api/serve.ts';
import { loadRun } from '../../coordinator/config/run-file.ts';
import { describeCode, describeJoinRequest, describeRecord } from '../../coordinator/report/describe-record.ts';
import { jsonLog } from '../../coordinator/report/json-log.ts';
import type { ServeLine } from '../../coordinator/report/records.ts';
import type { Summary } from '../../coordinator/report/summary.ts';
import { resumeCommand } from '../../coordinator/run-folder/resume-command.ts';
import { isLoopback } from '../../exchange/net/address.ts';
import { MAX_SLICES } from '../../exchange/protocol/slices.ts';
import { tenantOfRun } from '../../host/auth/visitor.ts';
import type { CommunitySettings } from '../../host/community/community.ts';
import { RunHost } from '../../host/host.ts';
import { hostFolder, readHostAddress } from '../../host/listener/host-address.ts';
import { uploadFolderOf } from '../../host/new-run/data-folders.ts';
import { HelioError } from '../../util/errors.ts';
import { count, integer } from '../../util/format.ts';
import { json } from '../../util/terminal-text.ts';
import {
  collect,
  duration,
  exitOnStdinCloseOption,
  ISLANDS_OPTION,
  linkCap,
  seconds,
  whole,
  withAddress,
} from '../common/arguments.ts';
import { configure } from '../common/config.ts';
import {
  type CommandContext,
  onParentGone,
  print,
  printJson,
  type Registrar,
  reportsToParent,
  stopSignal,
  tell,
  untilAborted,
} from '../common/context.ts';
import { exitStatusOf } from '../common/exit-status.ts';
import { printSummary, VERBOSE_OPTION } from '../common/print-summary.ts';
import {
  flaggedRunFile,
  hasRunFlags,
  NAME_OPTION,
  type RunFlags,
  SHARE_OPTION,
  settingsOnResume,
  splitArguments,
  withRunAsModel,
  withRunFlags,
} from '../common/run-flags.ts';
import { refuseRunAsFile } from '../common/run-lookup.ts';
import { ProgressDisplay, UNKNOWN_RUN_LENGTH } from '../live/progress-display.ts';
import { announceMarket } from '../market/serve.ts';
import { joinCluster, standBy } from '../serve/standby.ts';

/** These describe one run. HELIOTROPE_NAME and HELIOTROPE_DATA, for example, are meant for `join`. */
const RUN_OPTIONS = ['model', 'data', 'lr', 'epochs', 'steps', 'batchSize', 'set', 'name'];

type Options = ServeOptions & RunFlags & { readonly verbose?: boolean; readonly name?: string };

export function registerServe({ command, finish, context }: Registrar): void {
  const serving = command(
    'serve',
    'host a run for islands to join; without a run file or --data, start and host runs from a browser',
    '  heliotrope serve                            # then open the link, and choose New run\n  heliotrope serve run.yaml\n  heliotrope serve --model HuggingFaceTB/SmolLM2-135M-Instruct --data chats.jsonl\n  heliotrope serve --data-root /srv/texts     # then: heliotrope runs submit run.yaml\n  heliotrope serve run.yaml --host 0.0.0.0 --port 7420 --islands 8\n\nTo serve a trained model to OpenAI clients: heliotrope chat RUN --serve',
  );
  const config = new Option(
    '--config <file>',
    'YAML file with these options; environment variables (HELIOTROPE_PORT …) override it',
  );
  withAddress(withRunFlags(serving, config), 7_420)
    .option(...NAME_OPTION)
    .option(...SHARE_OPTION)
    .option(...ISLANDS_OPTION)
    .option(...VERBOSE_OPTION)
    .option('--resume <run>', 'resume an interrupted run from its last checkpoint')
    .addOption(
      new Option(
        '--idle-timeout <seconds>',
        'fail a run after this long without any island; default: wait until islands return',
      ).argParser(seconds(1, 1e7)),
    )
    .option(
      '--linger <time>',
      'after the run ends, keep serving its dashboard, public page and model downloads: 30m, 24h',
      duration,
    )
    .addOption(
      new Option('--heartbeat-timeout <seconds>', 'time without a heartbeat after which an island is dropped')
        .argParser(seconds(1, 3_600))
        .default(SERVE_DEFAULTS.heartbeatTimeout),
    )
    .option('--no-lan', 'do not announce the run on the local network')
    .option(
      '--store <url>',
      "postgres://USER@HOST:PORT/DATABASE for the run's event log; default: a file in the run folder",
    )
    .option('--blobs <url>', 's3://BUCKET/PREFIX for checkpoints and merges; default: files in the run folder')
    .addOption(
      new Option('--store-timeout <seconds>', 'how long to retry while --store or --blobs is unreachable')
        .argParser(seconds(1, 86_400))
        .default(SERVE_DEFAULTS.storeTimeout),
    )
    .option(
      '--merge-workers <n>',
      'processes on other machines that hold and merge the weights; needs --blobs; default: none, or as before a resume',
      whole(0, MAX_SLICES),
    )
    .option('--max-up <rate>', 'limit on total upload bandwidth to all islands: 100Mbit/s', linkCap)
    .option('--data-root <folder>', 'folder from which submitted runs may read data; may be repeated', collect)
    .addOption(
      new Option('--max-runs <n>', 'maximum runs on this host when several hosts share --store and --blobs')
        .argParser(whole(1, 10_000))
        .default(1_000),
    )
    .addOption(
      new Option(
        '--peer-address <host:port>',
        'address at which other hosts with the same --store reach this one; default: its network addresses',
      ).argParser(collect),
    )
    .option('--with-market', 'also host a market for offering and renting islands')
    .option('--market <url>', "market on which submitted runs rent islands; default: this host's own")
    .option('--continue', 'resume the unfinished run with this name, if there is one')
    .option(
      '--standby',
      'wait as a standby and take over when the process that hosts the run stops; failover between machines needs --store and --blobs',
    )
    .addOption(new Option('--log <format>', 'write structured logs to stderr').choices(['json']))
    .option('--jsonl', 'print every event as a line of JSON on stdout')
    .addOption(exitOnStdinCloseOption())
    .addOption(new Option('--local-islands').hideHelp())
    .hook('preAction', (_, self) => configure(self, process.env, RUN_OPTIONS))
    .action(async (first: string | undefined, others: readonly string[], options: Options) => {
      const file = await runFileOf(...splitArguments(first, others, options), context());
      finish(await serve(file, options, context()));
    });
}

/** The run file with the flags applied. Undefined for a run to resume, and for a multi-run host. */
async function runFileOf(
  given: string | undefined,
  options: Options,
  { runs }: CommandContext,
): Promise<string | undefined> {
  const flags = { ...options, runName: options.name };
  if (!hasRunFlags(flags)) return given;
  if (options.resume !== undefined) throw settingsOnResume('serve', options.resume);
  if (given !== undefined) refuseRunAsFile(given, runs, 'serve');
  return flaggedRunFile(given, withRunAsModel(flags, runs), 'serve');
}

/** Hosts one run, printing its invitation and progress. Without a run, starts a multi-run host. */
export async function serve(file: string | undefined, options: Options, context: CommandContext): Promise<number> {
  if (file !== undefined && options.resume !== undefined) {
    throw new HelioError(
      'HELIO-1006',
      'serve takes either a run file or --resume RUN.',
      'For example: `heliotrope serve examples/minimal.yaml`. Without both it hosts the runs that are submitted to it.',
    );
  }
  if (file !== undefined) refuseRunAsFile(file, context.runs, 'serve');
  if (options.dataRoot !== undefined && (file ?? options.resume) !== undefined) {
    throw new HelioError(
      'HELIO-1006',
      '--data-root applies only to a multi-run host, but a run is given.',
      'Remove --data-root, or host submitted runs: `heliotrope serve --data-root FOLDER`.',
    );
  }
  if (options.standby === true && (file ?? options.resume) === undefined) {
    throw new HelioError(
      'HELIO-1006',
      '--standby is given without a run to take over.',
      'Give the run: `heliotrope serve RUN.yaml --standby`.',
    );
  }
  if ((options.mergeWorkers ?? 0) > 0 && (file ?? options.resume) === undefined) {
    throw new HelioError(
      'HELIO-1006',
      '--merge-workers applies only to a host of one run, but no run is given.',
      'Give the run: `heliotrope serve RUN.yaml --merge-workers N --blobs s3://BUCKET`.',
    );
  }
  if (options.withMarket === true && (file ?? options.resume) !== undefined) {
    throw new HelioError(
      'HELIO-1006',
      '--with-market applies only to a multi-run host, but a run is given.',
      'Host the market separately with `heliotrope market serve`, or omit the run file and submit the run.',
    );
  }
  // With --exit-on-stdin-close, `train` started this host and its islands, and stops the islands itself.
  const parentGone = new AbortController();
  if (options.exitOnStdinClose === true) onParentGone(() => parentGone.abort());
  const interrupt = stopSignal(['SIGINT', 'SIGHUP', 'SIGBREAK']);
  const handOver = stopSignal(['SIGTERM']);
  const anyStop = AbortSignal.any([parentGone.signal, interrupt, handOver]);
  if (file === undefined && options.resume === undefined) return serveMany(options, context, anyStop);
  const run = file === undefined ? undefined : loadRun(file);
  const standby = options.standby === true ? await standBy(run, options, context, anyStop) : undefined;
  if (standby?.kind === 'stopped') return handOver.aborted ? 0 : 130;
  if (standby?.kind === 'over') return 0;
  const source = standby?.source ?? runOriginOf(run, options, { ...context, notify: tell });
  if (source === 'finished') {
    await standby?.cluster?.end();
    return 0;
  }
  const at = listenAddressOf(source, options);
  const tls = { ...options, tls: tlsChoice(at) };
  const output =
    options.jsonl === true ? writeLine : options.log === 'json' ? jsonLog() : show({ ...tls, host: at.host }, context);
  const connected = new Set<string>();
  const emit = (line: ServeLine): void => {
    if (line.kind === 'record' && line.record.kind === 'island')
      connected[line.record.status === 'gone' ? 'delete' : 'add'](line.record.island);
    output(line);
    if ((line.kind === 'serving' || line.kind === 'awaits-model') && reportsToParent(context.environment))
      process.stderr.write(`${json({ hosting: line })}\n`);
  };
  let hasIslands = false;
  const onInterrupt = (): void => {
    hasIslands = connected.size > 0;
    const waiting = hasIslands ? '; the islands wait until it is resumed' : '';
    emit({ kind: 'notice', sentence: `saving the run${waiting} (Ctrl-C again: exit immediately)` });
  };
  interrupt.addEventListener('abort', onInterrupt);
  // Print the run's summary at once, without waiting for federation sites to download the model.
  const onSummary = (summary: Summary): void => {
    interrupt.removeEventListener('abort', onInterrupt);
    if (options.jsonl === true) return writeLine({ kind: 'result', summary });
    if (context.json) printJson(summary);
    if (!context.json || reportsToParent(context.environment))
      printSummary(summary, path.join(context.runs, summary.name), { ...context, verbose: options.verbose });
  };
  const summary = await serveRun(source, options, context, {
    cluster: standby?.cluster,
    emit,
    onSummary,
    stop: parentGone.signal,
    interrupt,
    // A standby will take over, so Ctrl-C hands the run over without writing a report.
    handOver: options.standby === true ? AbortSignal.any([handOver, interrupt]) : handOver,
  });
  if (summary === undefined) {
    if (options.jsonl !== true) tell('stopped; resume the run with --resume or --continue');
    return 0;
  }
  if (interrupt.aborted && summary.status === 'interrupted')
    tell(
      `${hasIslands ? 'The islands are waiting for the host. ' : ''}To resume: ${resumeCommand(path.join(context.runs, summary.name))}`,
    );
  return exitStatusOf(summary);
}

/** Shutdown can take long while an unreachable database is retried. */
const SLOW_SHUTDOWN_MS = 4_000;
const SLOW_SHUTDOWN =
  'still saving the runs (Ctrl-C again: exit immediately; they resume from their last stored merge)';

/** A job starts with the islands that it has after this time, since rented islands are not paid for waiting. */
const JOB_GATHER_S = 60;

/** Hosts submitted runs until `signal` aborts. The runs resume when the host is restarted. */
export async function serveMany(
  options: ServeOptions,
  context: CommandContext,
  signal: AbortSignal,
  community?: CommunitySettings,
): Promise<number> {
  const dataRoots = (options.dataRoot ?? []).map(requireDataRoot);
  const at = listenAddress(options, readHostAddress(hostFolder(context.runs)));
  const log = options.log === 'json' ? jsonLog() : undefined;
  const cluster = await joinCluster(options, context);
  const merged = new Map<string | undefined, MergedSteps>();
  const host = await RunHost.open({
    ...hostOptions(options, at, context),
    cluster,
    // A join code does not identify a run, so only single-run hosts offer one.
    lan: false,
    folder: hostFolder(context.runs),
    dataRoots,
    // Another host could not take over a run whose data were uploaded here.
    uploads: cluster === undefined ? uploadFolderOf(context.runs) : undefined,
    rentsAt: options.market,
    isLasting: true,
    hasMarket: options.withMarket === true,
    ...(community && { community, rentsIslands: true, briefGatherS: JOB_GATHER_S }),
    emit: (run, emitted) => {
      // A job's machines come from the market, so it has no invitation to print.
      const isJobStart = emitted.kind === 'serving' && tenantOfRun(run ?? '') !== undefined;
      const line: ServeLine = isJobStart ? { kind: 'notice', sentence: 'the job has started' } : emitted;
      if (options.jsonl === true) process.stdout.write(`${json({ run: run ?? null, ...line })}\n`);
      else if (log !== undefined) log(line, run);
      else {
        if (!merged.has(run)) merged.set(run, new MergedSteps());
        if (line.kind === 'record') merged.get(run)!.observe(line.record);
        const sentence = describeLine(line, merged.get(run)!.at);
        if (sentence !== undefined) tell(run === undefined ? sentence : `${run}: ${sentence}`);
      }
    },
  });
  // Start resuming before announcing the host, so that clients find its runs.
  const resumed = host.resumeAll();
  tell(
    community === undefined
      ? 'to start and watch runs in a browser:'
      : "the operator's sign-in link (keep it private):",
  );
  print(host.dashboard);
  tell(
    `hosting the runs in ${path.relative('', context.runs) || '.'}${path.sep} on ${at.host}:${host.address.listens.port}`,
  );
  if (community !== undefined) tell('to invite a tenant: heliotrope community invite NAME');
  else
    tell(
      options.dataRoot === undefined
        ? 'to let runs read data that are already on this machine, restart with --data-root FOLDER'
        : 'submit one: heliotrope runs submit RUN.yaml',
    );
  if (community === undefined) tell('to serve a trained model to OpenAI clients instead: heliotrope chat RUN --serve');
  if (options.withMarket === true) announceMarket(host, context);
  await resumed;
  await untilAborted(signal);
  tell(`shutting down; the runs resume when \`heliotrope ${community ? 'community ' : ''}serve\` is started again`);
  const late = setTimeout(() => tell(SLOW_SHUTDOWN), SLOW_SHUTDOWN_MS);
  await host.close();
  clearTimeout(late);
  return 0;
}

/** Resolves a --data-root. @throws HelioError if it is not a folder, since every submission would be refused */
function requireDataRoot(folder: string): string {
  const opened = path.resolve(folder);
  if (statSync(opened, { throwIfNoEntry: false })?.isDirectory() === true) return opened;
  throw new HelioError('HELIO-1006', `--data-root ${folder} is not a folder.`, 'Check the path, or create the folder.');
}

/** The events that a multi-run host prints. The dashboard shows the rest. */
function describeLine(line: ServeLine, at: StepScale): string | undefined {
  switch (line.kind) {
    case 'serving':
      return `waiting for ${count(line.islands, 'island')}. To join: ${joinCommand(line.isExternal, line.invitation)}`;
    case 'awaits-model':
      return `waiting for the first island, which uploads the model. To join: ${joinCommand(true, line.invitation)}`;
    case 'record':
      return ['phase', 'offence', 'rollback', 'schedule'].includes(line.record.kind)
        ? describeRecord(line.record, at)
        : undefined;
    case 'join-request':
      return describeJoinRequest(line);
    case 'notice':
      return line.sentence;
    case 'fault':
      return `an internal error (${line.place}): ${line.what}`;
    case 'error':
      return `${line.what} ${line.remedy} The other runs continue.`;
    case 'code':
    case 'result':
      return undefined;
  }
}

/** The command for joining: `heliotrope join`, or the user's own script for an external PyTorch model. */
const joinCommand = (isExternal: boolean, invitation: string): string =>
  isExternal ? `HELIOTROPE_INVITATION='${invitation}' python train.py` : `heliotrope join '${invitation}'`;

function writeLine(line: ServeLine): void {
  process.stdout.write(`${json(line)}\n`);
}

function show(
  options: Omit<Options, 'tls' | 'host'> & { readonly tls: string | undefined; readonly host: string },
  context: CommandContext,
): (line: ServeLine) => void {
  let display = new ProgressDisplay(process.stderr, UNKNOWN_RUN_LENGTH, context.environment, undefined, options);
  let run = '';
  return (line) => {
    if (line.kind === 'record') display.take(line.record);
    if (line.kind === 'join-request')
      display.say(`${describeJoinRequest(line)}. To accept it: heliotrope admit ${run} ${line.island}`);
    if (line.kind === 'notice') display.say(line.sentence);
    if (line.kind === 'fault') display.say(`closed a connection after an internal error (${line.place}): ${line.what}`);
    if (line.kind === 'code') display.say(describeCode(line));
    if (line.kind !== 'serving' && line.kind !== 'awaits-model') return;
    if (line.kind === 'serving')
      display = new ProgressDisplay(process.stderr, line, context.environment, undefined, options);
    const hasAwaited = run !== '';
    run = path.basename(line.folder);
    if (hasAwaited && line.kind === 'serving') {
      display.say(
        `model received: ${integer(line.parameters)} parameters; waiting for ${count(line.islands, 'island')}`,
      );
      for (const notice of line.notices) display.say(notice);
      return;
    }
    if (line.keptAs !== null)
      display.say(
        `starting a new run; the earlier one with this name is kept in ${path.relative('', line.keptAs)} (to resume instead: --continue)`,
      );
    display.say(`listening on ${options.host}:${line.port}${(options.tls ?? options.tlsCert) ? ', encrypted' : ''}`);
    const isExternal = line.kind === 'awaits-model' || line.isExternal;
    const awaited =
      line.kind === 'awaits-model'
        ? 'the first island, which uploads the model'
        : line.fromStep > 0
          ? 'its islands'
          : count(line.islands, 'island');
    display.say(`folder ${path.relative('', line.folder) || '.'}; waiting for ${awaited}. To join:`);
    display.say(joinCommand(isExternal, line.invitation));
    if (line.kind === 'serving' && !isExternal && line.isPrivate && line.islands < 3)
      display.say('masks need three sites: unless the run adds noise, each site must agree with --allow-unmasked');
    if (line.kind === 'serving' && !isExternal && !line.isPrivate)
      display.say('this host does not train: to let it, run that command here too, or use `heliotrope train --host`');
    if (isLoopback(options.host) && options.announce === undefined)
      display.say('only this machine can use this link: to invite others, serve the run with --host 0.0.0.0');
    if (line.dashboard !== null) display.say(`to see it in a browser: ${line.dashboard}`);
    display.say(
      isExternal
        ? 'this run has an external PyTorch model: each island is your own training loop with its own data; see docs/guides/pytorch.md'
        : line.isPrivate
          ? 'this run trains on private data: each site adds --data FILES, which stay on its machine'
          : `an island downloads its part of the data${line.refusesLocalData ? '' : '; with --data FILES it trains on local files instead'}`,
    );
    if (line.kind === 'serving') {
      if (line.code !== null && !isExternal)
        display.say(`or, on this network, with the join code: heliotrope join ${line.code}`);
      for (const notice of line.notices) display.say(notice);
    }
    if (!isLoopback(options.host) && options.tls === undefined && options.tlsCert === undefined)
      display.say(
        'Connections are not encrypted (--tls none): only an encrypting proxy, or a network that you trust, should reach this port.',
      );
  };
}
