import { constants, getPriority, setPriority } from 'node:os';
import { Option } from 'commander';
import { LAN_SEARCH_S } from '../../api/join/link.ts';
import { islandNameOf, JOIN_DEFAULTS, type JoinOptions } from '../../api/join/options.ts';
import { joinRun } from '../../api/join.ts';
import { joinLoop } from '../../api/join-loop.ts';
import { FINISH_LINE } from '../../energy/provider/last-upload.ts';
import { type FoundRun, findRuns } from '../../exchange/net/lan/discovery.ts';
import { writeLink } from '../../exchange/protocol/invitation.ts';
import { orUndefined } from '../../util/attempt.ts';
import { isWarning, type NoticeCode } from '../../util/notices.ts';
import { sanitized } from '../../util/terminal-text.ts';
import {
  collect,
  deviceOption,
  engineOption,
  exitOnStdinCloseOption,
  linkCap,
  number,
  reconnectTimeoutOption,
  STREAMS_OPTION,
  whole,
  YES_OPTION,
} from '../common/arguments.ts';
import { configure } from '../common/config.ts';
import { confirmation } from '../common/confirm.ts';
import {
  type CommandContext,
  onParentGone,
  print,
  printJson,
  printNotice,
  type Registrar,
  stopSignal,
} from '../common/context.ts';
import { joinAsService } from '../provide/link-service.ts';

export function registerJoin({ command, finish, context }: Registrar): void {
  command(
    'join [invitation]',
    'join a run as an island, by invitation link or join code; without either, list the runs on the local network',
    "  heliotrope join                 # runs on this network\n  heliotrope join amber-fox-42\n  heliotrope join 'https://192.168.1.20:7420/join#fingerprint=…&invitation=…'\n  heliotrope join LINK --name attic --threads 4 --data ./my-texts",
  )
    .option('--name <name>', "the island's name; use the same name to rejoin")
    .option('--public-name <text>', "consent to show this name on the run's public page; default: anonymous")
    .option('--public-region <text>', 'with --public-name: also show this region')
    .option('--threads <n>', 'CPU threads to use; default: all', whole(1, 1_024))
    .addOption(
      new Option('--priority <level>', 'CPU priority; default: low with --site, otherwise normal').choices([
        'low',
        'normal',
      ]),
    )
    .addOption(deviceOption())
    .addOption(engineOption())
    .option(...YES_OPTION)
    .addOption(new Option('--selected <json>').hideHelp())
    .option(
      '--state <folder>',
      "folder for this island's key and checkpoints; default: in $HELIOTROPE_HOME, or ~/.local/state/heliotrope",
    )
    .option('--site <file>', 'site.yaml: train only when its energy policy and owner rules allow')
    .option(
      '--contract <file>',
      'accept only the terms signed with `heliotrope site approve`, and keep an audit log of all uploads',
    )
    .addOption(new Option('--simulated-home <file#name>').hideHelp())
    .addOption(new Option('--site-clock <clock>').hideHelp())
    .option('--data <path>', "train on these local files instead of the run's data; may be repeated", collect)
    .option(
      '--epsilon <ε>',
      'cap on the total ε per row of the --data files, over all runs and queries; runs without noise are refused',
      number(0, 1e6),
    )
    .option(
      '--data-cache <GB>',
      'size of the disk cache for data downloaded from the host',
      number(0, 1e6),
      JOIN_DEFAULTS.dataCache,
    )
    .addOption(new Option('--run-folder <folder>').hideHelp())
    .option(
      '--at <address>',
      'HOST:PORT of the host, to use a join code on a network without multicast; may be repeated',
      collect,
    )
    .addOption(reconnectTimeoutOption(JOIN_DEFAULTS.reconnectTimeout))
    .option('--allow-unmasked', 'send updates or scores of --data that neither masks nor noise protect')
    .option('--no-evaluate', 'do not run validation on this island')
    .addOption(
      new Option('--role <role>', 'role in reinforcement learning (default: chosen by the host)')
        .choices(['learner', 'rollout'])
        .env('HELIOTROPE_ROLE'),
    )
    .option('--no-fetch', 'do not download the trained model if the host offers it')
    .option('--no-compare', 'do not compare that model with one trained on the --data files alone')
    .addOption(exitOnStdinCloseOption())
    .addOption(new Option('--service').hideHelp())
    .addOption(new Option('--loop').hideHelp())
    .option('--quiet', 'print errors only')
    .option('--trace <file>', "write a trace of this island's activity, for ui.perfetto.dev")
    .option('--config <file>', 'YAML file with these options; environment variables (HELIOTROPE_NAME …) override it')
    .addOption(
      new Option(
        '--bind-address <address>',
        'local address to connect from; repeat it to fail over between uplinks',
      ).argParser(collect),
    )
    .option(
      '--listen <port>',
      'port for connections from other islands when outer.topology is butterfly; default: any free port',
      whole(1_024, 65_535),
    )
    .option('--no-listen', 'open no port; route all traffic through the coordinator')
    .option('--max-up <rate>', 'upload bandwidth limit: 5Mbit/s; set limits by time of day in site.yaml', linkCap)
    .option('--max-down <rate>', 'download bandwidth limit: 20Mbit/s', linkCap)
    .option(...STREAMS_OPTION)
    .hook('preAction', (_, self) => (self.opts().loop === true ? undefined : configure(self, process.env)))
    .action(async (link: string | undefined, { loop, ...options }: JoinOptions & { readonly loop?: boolean }) =>
      finish(loop === true ? await serveLoop(context()) : await join(link, options, context())),
    );
}

/** Is the island of the Python process that has started this one, and sends its options on standard input. */
async function serveLoop({ environment }: CommandContext): Promise<number> {
  // The training process handles stop signals, and then shuts this one down. Slurm signals both.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGBREAK'] as const) process.on(signal, () => {});
  await joinLoop({
    ...{ input: process.stdin, output: process.stdout, environment },
    notify: (island, sentence, code) => printNotice({ prefix: `${island}: `, sentence: sanitized(sentence), code }),
  });
  return 0;
}

/** Trains as one island until the run ends. Without an invitation, lists the runs on the local network. */
export async function join(
  argument: string | undefined,
  { priority, service, ...options }: JoinOptions & { readonly priority?: 'low' | 'normal'; readonly service?: boolean },
  context: CommandContext,
): Promise<number> {
  const name = islandNameOf(options);
  // Other users of a machine can see a command line, but not the environment.
  const invitation = argument ?? context.environment.HELIOTROPE_INVITATION;
  if (invitation === undefined) return listRuns(context);
  // Threads and Python start later, and inherit it. At the very lowest priority, a busy machine delays heartbeats.
  if (priority === 'low' || (priority === undefined && options.site !== undefined))
    orUndefined(() => setPriority(Math.max(getPriority(), constants.priority.PRIORITY_BELOW_NORMAL)));
  const parentGone = new AbortController();
  const finish = new AbortController();
  if (options.exitOnStdinClose === true) {
    process.stdin.on('data', (data) => String(data).trim() === FINISH_LINE && finish.abort());
    onParentGone(() => parentGone.abort());
  }
  const signal = AbortSignal.any([stopSignal(), parentGone.signal]);
  const notify = (message: string, code?: NoticeCode): void => {
    if (options.quiet !== true || isWarning(code))
      printNotice({ prefix: `${name}: `, sentence: sanitized(message), code });
  };
  // A quiet island cannot show what it would download, so it does not ask.
  const confirm = options.quiet === true && options.yes !== true ? undefined : confirmation(options.yes);
  const { environment } = context;
  const attempt = async () => {
    const joined = await joinRun(
      invitation,
      { ...options, name },
      { environment, notify, signal, finish: finish.signal, confirm },
    );
    if (joined === undefined) return { status: 130, isStoppedByHost: false };
    const { isStopped, ...result } = joined;
    if (context.json) printJson(result);
    const status = result.ending === 'failed' ? 1 : isStopped ? 130 : 0;
    return { status, isStoppedByHost: result.ending === 'interrupted' && !isStopped };
  };
  return service === true ? joinAsService({ join: attempt, say: notify, signal }) : (await attempt()).status;
}

/** Lists the runs that announce themselves on the local network. */
async function listRuns(context: CommandContext): Promise<number> {
  const found: FoundRun[] = [];
  await findRuns(LAN_SEARCH_S, (run) => found.push(run));
  const runs = found.toSorted((a, b) => (a.run < b.run ? -1 : 1));
  if (context.json) printJson(runs);
  else if (runs.length === 0)
    print('No run was found on this network. Join one by its invitation link: heliotrope join LINK');
  else {
    for (const { run, ...reached } of runs)
      print(
        `${run.padEnd(32)} to request access: heliotrope join '${writeLink({ ...reached, run: undefined, invitation: null })}'`,
      );
    print('With a code from the host: heliotrope join CODE');
  }
  return 0;
}
