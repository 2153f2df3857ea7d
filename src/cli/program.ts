import path from 'node:path';
import { Command, InvalidArgumentError, Option } from 'commander';
import { PROVIDERS } from '../ml/engine/session.ts';
import { GGUF_TYPES } from '../ml/models/gguf.ts';
import { DEVICE_NAMES } from '../plan/index.ts';
import { MOST_STREAMS } from '../protocol/streams.ts';
import { ROLES } from '../report/api-schema.ts';
import { asTyped } from '../util/command-prefix.ts';
import { VERSION } from '../util/package.ts';
import {
  amount,
  collect,
  duration,
  linkCap,
  number,
  pairs,
  rate,
  STAND,
  whole,
  withAddress,
  withConditions,
} from './arguments.ts';
import { DATA_KINDS, EXPORT_FORMATS } from './choices.ts';
import type { ExportOptions as ArchiveOptions, ImportOptions } from './commands/archive.ts';
import { completion } from './commands/completion.ts';
import type { DashboardOptions } from './commands/dashboard.ts';
import type { DryRunOptions } from './commands/dry-run.ts';
import type { ExportOptions } from './commands/export.ts';
import type { InitOptions } from './commands/init.ts';
import type { InviteOptions } from './commands/invite.ts';
import type { JoinOptions } from './commands/join.ts';
import type { CheckOptions } from './commands/meters.ts';
import type { OwnerOptions } from './commands/owner.ts';
import type { PlanOptions } from './commands/plan.ts';
import type { PredictOptions } from './commands/predict.ts';
import type { ProvideOptions } from './commands/provide.ts';
import type { QuickstartOptions } from './commands/quickstart.ts';
import type { ReceiptsOptions } from './commands/receipts.ts';
import type { RelayOptions } from './commands/relay.ts';
import type { ReviewOptions } from './commands/review.ts';
import type { RunOptions } from './commands/run.ts';
import type { SampleCommandOptions } from './commands/sample.ts';
import type { ServeOptions } from './commands/serve.ts';
import type { FetchOptions, ShareOptions } from './commands/share.ts';
import type { SimulateOptions } from './commands/simulate.ts';
import type { TokenOptions } from './commands/token.ts';
import type { TrainOptions } from './commands/train.ts';
import { configure } from './config.ts';
import type { CommandContext } from './context.ts';
import { addDeployCommands } from './deploy/program.ts';
import { groupCommands } from './help-groups.ts';
import { late } from './late.ts';
import { addLedgerCommands, addMarketCommands } from './market/program.ts';
import { printPackagePath, useIncludedExamples } from './package-files.ts';

const { exportRun, importRun } = late(() => import('./commands/archive.ts'));
const { dashboard } = late(() => import('./commands/dashboard.ts'));
const { doctor } = late(() => import('./commands/doctor.ts'));
const { dryRun } = late(() => import('./commands/dry-run.ts'));
const { evaluate } = late(() => import('./commands/eval.ts'));
const { exportModel } = late(() => import('./commands/export.ts'));
const { init } = late(() => import('./commands/init.ts'));
const { invite } = late(() => import('./commands/invite.ts'));
const { join } = late(() => import('./commands/join.ts'));
const { checkMeter, listMeters } = late(() => import('./commands/meters.ts'));
const { owner } = late(() => import('./commands/owner.ts'));
const { plan } = late(() => import('./commands/plan.ts'));
const { predict } = late(() => import('./commands/predict.ts'));
const { provide } = late(() => import('./commands/provide.ts'));
const { quickstart } = late(() => import('./commands/quickstart.ts'));
const { receipts } = late(() => import('./commands/receipts.ts'));
const { relay } = late(() => import('./commands/relay.ts'));
const { review } = late(() => import('./commands/review.ts'));
const { rules } = late(() => import('./commands/rules.ts'));
const { change, list, submit } = late(() => import('./commands/run.ts'));
const { fetchRun, shareRun } = late(() => import('./commands/share.ts'));
const { runSecrets } = late(() => import('./commands/run-secrets.ts'));
const { runs } = late(() => import('./commands/runs.ts'));
const { sample } = late(() => import('./commands/sample.ts'));
const { serve } = late(() => import('./commands/serve.ts'));
const { simulate } = late(() => import('./commands/simulate.ts'));
const { approve, audit, revoke } = late(() => import('./commands/site.ts'));
const { admit, status } = late(() => import('./commands/status.ts'));
const { listTokens, makeToken, revokeToken } = late(() => import('./commands/token.ts'));
const { train } = late(() => import('./commands/train.ts'));

const STREAMS_OPTION = [
  '--streams <n>',
  'TCP connections to the host, for a fast link over a long way; default: 1',
  whole(1, MOST_STREAMS),
] as const;

/** `48.0,7.85`: degrees north and east. */
const coordinates = (text: string): { readonly latitudeDeg: number; readonly longitudeDeg: number } => {
  const [latitudeDeg, longitudeDeg, ...more] = text
    .split(',')
    .map((part) => (part.trim() === '' ? Number.NaN : Number(part)));
  if (more.length > 0 || !(Math.abs(latitudeDeg!) <= 90) || !(Math.abs(longitudeDeg!) <= 180))
    throw new InvalidArgumentError('It must be latitude and longitude in degrees, as 48.0,7.85.');
  return { latitudeDeg: latitudeDeg!, longitudeDeg: longitudeDeg! };
};
const device = (): Option =>
  new Option('--device <name>', 'device to compute on; `heliotrope doctor` lists what is installed')
    .choices(PROVIDERS.filter((p) => p !== 'wasm'))
    .default('cpu');

/** Commands that run as services: their options also come from a file and from the environment. */
const CONFIGURED = new Set(['serve', 'join']);

const islands = ['--islands <n>', 'number of islands, instead of `islands` in the run file', whole(1, 1_000)] as const;

export function buildProgram(finish: (status: number) => void): Command {
  const program: Command = new Command('heliotrope')
    .description('Train AI where the energy is: islands of compute that train one model together.')
    .version(VERSION)
    .option('--json', 'print the result as one JSON object on stdout')
    .option('--runs <folder>', 'folder of runs', process.env.HELIOTROPE_RUNS ?? 'runs')
    .showSuggestionAfterError()
    .configureHelp({
      showGlobalOptions: true,
      // `--json` is an option of each command as well: it is listed once.
      visibleGlobalOptions: (self) => (self === program ? [] : program.options.filter(({ long }) => long !== '--json')),
    })
    .configureOutput({ writeOut: (text) => process.stdout.write(asTyped(text)) })
    .hook('preAction', useIncludedExamples)
    .exitOverride();
  const context = (): CommandContext => {
    const { json, runs: folder } = program.opts<{ json?: boolean; runs: string }>();
    return { json: json === true, runs: path.resolve(folder), environment: process.env };
  };
  const around = { finish, context, isJson: () => program.setOptionValue('json', true) };
  const command = (name: string, description: string, example: string): Command =>
    program
      .command(name)
      .description(description)
      .option('--json', 'print the result as one JSON object on stdout')
      .addHelpText('after', `\nExamples:\n${example}`)
      .hook('preAction', (_, self) => {
        if (self.opts().json === true) program.setOptionValue('json', true);
        if (CONFIGURED.has(self.name())) configure(self, process.env);
      });

  command(
    'quickstart',
    'train a small model on six novels across four islands, on this machine',
    '  heliotrope quickstart\n  heliotrope quickstart --compare',
  )
    .option('--sun', 'in five simulated homes around the globe: training follows the sun')
    .option('--compare', 'also train one island alone and a synchronous run, and compare their curves in the report')
    .option(
      '--steps <n>',
      'train this many steps; 400 is the full length (default: as many as fit about three minutes here)',
      whole(40, 100_000),
    )
    .action(async (options: QuickstartOptions) => finish(await quickstart(options, context())));
  command(
    'init [data]',
    'write a commented run file for the data in a folder or file; default: the current folder',
    '  heliotrope init\n  heliotrope init ./patients.csv --target diagnosis --out patients.yaml',
  )
    .option('--out <file>', 'the run file to write; an existing file is never replaced', 'run.yaml')
    .addOption(
      new Option('--kind <kind>', 'which data to use in a mixed folder; default: the largest').choices(DATA_KINDS),
    )
    .option('--target <column>', 'the column of a table to predict; default: a guess')
    .action(async (data: string | undefined, options: InitOptions) => finish(await init(data, options, context())));
  const training = command(
    'train [run.yaml]',
    'train on this machine: a coordinator and its islands; or on rented islands',
    '  heliotrope train examples/minimal.yaml\n  heliotrope train run.yaml --islands 2 --dry-run\n  heliotrope train --resume my-run\n  heliotrope train run.yaml --on market --budget 20 --max-carbon 50\n\nA run file needs only this:\n  data: ./texts/*.txt',
  )
    .option(...islands)
    .option('--resume <run>', 'resume an interrupted run from its last checkpoint')
    .addOption(device())
    .option('--homes <file>', 'islands live in these simulated homes: they train when sun, battery and grid say so')
    .option('--speed <times>', 'with --homes: how much faster their clock is; default: 1440x, a day in a minute')
    .option(
      '--torch <n>',
      'so many of the islands train with PyTorch (docs/install.md says how to install it)',
      whole(1, 1_000),
    )
    .option('--dry-run', 'train nothing; print an estimate of memory, bytes, time and energy, with warnings')
    .action(async (file: string | undefined, options: TrainOptions) => finish(await train(file, options, context())))
    .optionsGroup('On rented islands:')
    .addOption(new Option('--on <where>', 'rent the islands, and host the run here').choices(['market']))
    .option('--budget <credits>', 'the most that the run may cost')
    .option(...STAND)
    .option('--market <url>', 'address of the market; default: HELIOTROPE_MARKET');
  withAddress(withConditions(training), 7_420);
  withAddress(
    command(
      'serve [run.yaml]',
      'host a run that islands join; without one, a host of all runs that are submitted to it',
      '  heliotrope serve run.yaml\n  heliotrope serve --data-root /srv/texts     # then: heliotrope run submit run.yaml\n  heliotrope serve run.yaml --host 0.0.0.0 --port 7420 --islands 8',
    ),
    7_420,
  )
    .option(...islands)
    .option('--resume <run>', 'resume an interrupted run from its last checkpoint')
    .option('--wait <seconds>', 'how long to wait while no island is connected', number(1, 1e7), 3_600)
    .option('--linger <time>', 'after the run has ended, keep serving its result and dashboard: 30m, 24h', duration)
    .option('--lease <seconds>', 'silence after which an island counts as gone', number(1, 3_600), 15)
    .option('--no-lan', 'do not announce the run on the local network')
    .option('--store <url>', "postgres://USER@HOST:PORT/DATABASE for the run's events; default: a file in its folder")
    .option('--blobs <url>', 's3://BUCKET/PREFIX for its checkpoints and merges; default: files in its folder')
    .option(
      '--store-patience <seconds>',
      'how long to retry when --store or --blobs does not answer',
      number(1, 86_400),
      86_400,
    )
    .option('--max-up <rate>', 'the most that it sends, to all islands together: 100Mbit/s', linkCap)
    .option('--data-root <folder>', 'folder in which submitted runs may read their data; may be repeated', collect)
    .option(
      '--most-runs <n>',
      'runs that this host takes at most, where several hosts share --store and --blobs',
      whole(1, 10_000),
      1_000,
    )
    .option(
      '--reached-at <host:port>',
      'where other hosts of the same --store reach this one; default: its own addresses',
      collect,
    )
    .option('--with-market', 'also host a market, on which others offer and rent islands')
    .option('--continue', 'resume the run of this name if there is one that is not finished')
    .option(
      '--standby',
      'while another process hosts the run, wait, and take its place when it is gone; with --store and --blobs also on other machines',
    )
    .option('--config <file>', 'YAML file of these options; the environment (HELIOTROPE_PORT …) overrides it')
    .addOption(new Option('--log <format>', 'structured log lines on stderr').choices(['json']))
    .option('--jsonl', 'print every record as a line of JSON on stdout')
    .option('--parent', 'stop when stdin is closed')
    .action(async (file: string | undefined, options: ServeOptions) => finish(await serve(file, options, context())));
  const run = command(
    'run',
    'runs of a host that takes many: `heliotrope serve` without a run file',
    '  heliotrope run submit my-run.yaml\n  heliotrope run list\n  heliotrope run stop my-run',
  );
  const ofRun = (name: string, description: string): Command =>
    run
      .command(name)
      .description(description)
      .option('--host <url>', 'another host, whose token is in HELIOTROPE_TOKEN; default: that of this folder of runs')
      .option('--json', 'print the result as one JSON object on stdout')
      .hook('preAction', (_, self) => {
        if (self.opts().json === true) program.setOptionValue('json', true);
      });
  ofRun('submit <run.yaml>', 'give a host a run; its data lie in folders that the host opened (serve --data-root)')
    .option('--name <name>', 'name of the run, where its file names none; default: the name of the file')
    .action(async (file: string, options: RunOptions) => finish(await submit(file, options, context())));
  ofRun('list', 'list its runs, the newest first').action(async (options: RunOptions) =>
    finish(await list(options, context())),
  );
  for (const [kind, what] of [
    ['stop', 'end a run with a checkpoint and a report'],
    ['pause', 'hold a run; its islands wait until it is resumed'],
    ['resume', 'go on with a run that was paused, stopped, or has failed'],
    ['remove', 'delete a run that is not under way'],
  ] as const)
    ofRun(`${kind} <run>`, what).action(async (name: string, options: RunOptions) =>
      finish(await change(kind, name, options, context())),
    );
  command(
    'join [invitation]',
    'join a run as one island: by its link, or by its code on the local network; without either, list the runs on this network',
    "  heliotrope join                 # runs on this network\n  heliotrope join amber-fox-42\n  heliotrope join 'https://192.168.1.20:7420/join#fingerprint=…&invitation=…'\n  heliotrope join LINK --name attic --threads 4 --data ./my-texts",
  )
    .option('--name <name>', "the island's name; use the same name to come back")
    .option('--threads <n>', 'threads to compute with; default: all', whole(1, 1_024))
    .addOption(device())
    .option(
      '--state <folder>',
      "folder for this island's key and checkpoints; default: in $HELIOTROPE_HOME, or ~/.local/state/heliotrope",
    )
    .option('--site <file>', 'site.yaml: train only when sun, battery, grid and owner allow it')
    .option(
      '--contract <file>',
      'take part only in what `heliotrope site approve` has signed, and log all that is sent',
    )
    .addOption(new Option('--simulated-home <file#name>').hideHelp())
    .addOption(new Option('--site-clock <clock>').hideHelp())
    .option('--data <path>', 'train on all of these files, instead of the files of the run; may be repeated', collect)
    .option(
      '--epsilon <ε>',
      'of questions about these files: what all answers of this site together may say about any one row',
      number(0, 1e6),
    )
    .option(
      '--data-cache <GB>',
      'how much of the data that the host sends is kept on disk, so that nothing is sent twice',
      number(0, 1e6),
      4,
    )
    .addOption(new Option('--run-folder <folder>').hideHelp())
    .option(
      '--at <address>',
      'HOST:PORT of the host, to use a code on a network without multicast; may be repeated',
      collect,
    )
    .option('--patience <seconds>', 'how long to retry when no coordinator answers', number(0, 1e7), 3_600)
    .option('--no-evaluate', 'never validate the model for the run')
    .option('--no-fetch', 'do not download the trained model when a run on private data finishes')
    .option('--parent', 'stop when stdin is closed')
    .option('--quiet', 'print errors only')
    .option('--trace <file>', "write this island's timeline to this file, for ui.perfetto.dev")
    .option('--config <file>', 'YAML file of these options; the environment (HELIOTROPE_NAME …) overrides it')
    .option(
      '--uplink <address>',
      'local address to connect from; may be repeated: when one fails, the next is used',
      collect,
    )
    .option(
      '--listen <port>',
      'where other islands reach this one, in a run with outer.topology butterfly; default: any free port',
      whole(1_024, 65_535),
    )
    .option('--no-listen', 'open no port: all that it exchanges goes by the coordinator')
    .option('--max-up <rate>', 'the most that it sends: 5Mbit/s; hours of the day are set in site.yaml', linkCap)
    .option('--max-down <rate>', 'the most that it receives: 20Mbit/s', linkCap)
    .option(...STREAMS_OPTION)
    .action(async (link: string | undefined, options: JoinOptions) => finish(await join(link, options, context())));
  const site = command(
    'site',
    'for an organization in a federation: see what a run wants, approve it, and prove what left the house',
    "  heliotrope site review 'https://…' --name north --data ./records.csv\n  heliotrope site dry-run 'https://…' --name north --data ./records.csv\n  heliotrope site approve contract.json\n  heliotrope join 'https://…' --name north --data ./records.csv --contract contract.json\n  heliotrope site audit ./audit.jsonl --csv",
  );
  const keyFolder = ['--state <folder>', "folder with this island's key; default: as `join`"] as const;
  site
    .command('review <link>')
    .description('show what a run wants of this site, and write it down; nothing is trained or handed in')
    .requiredOption('--name <name>', "the site's name in the run")
    .option(
      '--data <path>',
      'check that these files have the columns of the run, and show what a question would be told; may be repeated',
      collect,
    )
    .option('--out <file>', 'where the contract is written', 'contract.json')
    .option('--patience <seconds>', 'how long to retry when no coordinator answers', number(0, 1e7), 60)
    .option(...keyFolder)
    .action(async (link: string, options: Omit<ReviewOptions, 'link'>) =>
      finish(await review({ link, ...options }, context())),
    );
  site
    .command('dry-run <link>')
    .description('train the first round on your data, and write down what would be handed in; nothing is sent')
    .requiredOption('--name <name>', "the site's name in the run")
    .requiredOption('--data <path>', 'train on these files; may be repeated', collect)
    .option('--out <folder>', 'where it is written', 'dry-run')
    .option('--threads <n>', 'threads to compute with; default: all', whole(1, 1_024))
    .option('--patience <seconds>', 'how long to retry when no coordinator answers', number(0, 1e7), 60)
    .option(...keyFolder)
    .action(async (link: string, options: Omit<DryRunOptions, 'link'>) =>
      finish(await dryRun({ link, ...options }, context())),
    );
  site
    .command('approve <contract>')
    .description("sign a contract with this site's key")
    .option(...keyFolder)
    .action(async (file: string, options: { readonly state?: string }) =>
      finish(await approve(file, options, context())),
    );
  site
    .command('revoke <contract>')
    .description('take an approval back; a site that takes part by it leaves')
    .action(async (file: string) => finish(await revoke(file, context())));
  site
    .command('fetch <link>')
    .description('download the result of an ended run that this site took part in')
    .option('--out <folder>', 'folder to create; default: NAME-result')
    .option('--patience <seconds>', 'how long to wait for a run that has not ended', number(0, 1e7), 10)
    .option(...keyFolder)
    .action(async (link: string, options: FetchOptions) => finish(await fetchRun(link, options, context())));
  site
    .command('audit <file>')
    .description('sum up what was sent to a run, and check that the log was not changed')
    .option('--csv', 'print every entry')
    .option('--html <file>', 'write every entry into a page that prints well')
    .action(async (file: string, options: { readonly csv?: boolean; readonly html?: string }) =>
      finish(await audit(file, options, context())),
    );
  const places = command(
    'deploy',
    'print a file that starts a PyTorch island elsewhere: on a host with GPUs, with Slurm, or on Kubernetes',
    '  heliotrope deploy torchrun --gpus 8 --out island.sh\n  heliotrope deploy slurm --nodes 2 --gpus 8 --script train.py --out island.sbatch -- --epochs 3\n  heliotrope deploy kubernetes --gpus 8 --image registry.example.org/me/island:1 | kubectl apply -f -',
  );
  addDeployCommands(places, around);
  command(
    'invite <run>',
    'make a link with which islands can join a run that is served here',
    '  heliotrope invite my-run --expires 24h --uses 5',
  )
    .addOption(new Option('--role <role>', 'what may join with it').choices(['island']).default('island'))
    .option('--expires <time>', 'how long it is valid: 30m, 24h, 7d; default: 24h', duration)
    .option('--uses <n>', 'how many islands may join with it', whole(1, 1_000_000), 1)
    .option('--list', 'list all invitations, and how many islands joined with each')
    .option('--revoke <id>', 'revoke an invitation')
    .option('--and-islands', 'with --revoke: also remove the islands that joined with it')
    .action(async (run: string, options: InviteOptions) => finish(await invite(run, options, context())));
  command(
    'receipts <run>',
    "show what was merged of each island, and check the host's signatures: of a run here, or of an island's receipts.jsonl",
    '  heliotrope receipts my-run --island attic\n  heliotrope receipts ./receipts.jsonl --host KEY',
  )
    .option('--island <name>', 'receipts of this island only')
    .option('--host <key>', 'public key of the host that must have signed them')
    .action(async (run: string, options: ReceiptsOptions) => finish(await receipts(run, options, context())));
  command(
    'provide [link]',
    'set this home up: a few questions, then what its sun would have trained, and today and tomorrow',
    "  heliotrope provide\n  heliotrope provide --town Berlin --roof 8kW --battery 10kWh --quiet 22:00-06:00\n  heliotrope provide --home-assistant http://homeassistant.local:8123 --token-file token.txt\n  heliotrope provide --market URL --price 0.10\n  heliotrope provide 'https://…' --install    # as a service that starts with this machine",
  )
    .option('--name <name>', "the island's name; default: home")
    .option('--town <name>', 'where the home is: Berlin, "Perth, AU"; default: from Home Assistant or the time zone')
    .option('--lat <degrees>', 'instead of --town: latitude, north is +')
    .option('--lon <degrees>', 'longitude, east is +')
    .option('--time-zone <zone>', "like Europe/Berlin; default: this machine's")
    .option('--roof <power>', 'power of the panels: 8kW; none')
    .option('--tilt <degrees>', 'how steep they are; default: 30')
    .option('--facing <direction>', 'where they look: south, east and west, 200')
    .option('--battery <energy>', '10kWh; none')
    .option('--reserve <percent>', "of the battery, always the home's; default: 20")
    .option('--quiet <hours>', 'when it never trains: 22:00-06:00; none')
    .option('--power <power>', 'what this machine draws when it works hard: 300W')
    .option('--mode <mode>', 'off, sun, sun-and-battery, always; alone, it changes an existing site file')
    .option('--idle-only', 'train only while nobody uses this machine')
    .option('--meter <template,key=value>', 'a device that measures the home; may be repeated', collect)
    .option('--home-assistant <address>', 'reads grid, panels and battery from its Energy dashboard')
    .option('--evcc <address>', 'evcc measures the home, and its cars come first: evcc.local')
    .option('--token-file <file>', "file with Home Assistant's access token")
    .option('--market <url>', 'offer this machine on a market, and train for whoever rents it')
    .option('--price <credits>', 'with --market: what an hour of training has to bring; default: 0.05')
    .option('--prices <file>', 'with --market: rules for the price: power, wear, demand, a program of yours')
    .option('--notice <time>', 'with --market: how long it trains on when you end it; default: 60s', duration)
    .option('--threads <n>', 'with --market: threads to compute with; default: all', whole(1, 1_024))
    .option('--region <name>', "with --market: where it is; default: the site's grid zone")
    .option('--uplink <rate>', 'with --market: how fast it can send, for tenants who ask: 40Mbit/s', rate)
    .option('--attribute <name=value>', 'with --market: what else tenants may ask for; may be repeated', pairs)
    .option('--yes', 'ask nothing: take the usual answers')
    .option('--force', 'begin anew; the old site.yaml is kept as site.yaml.1')
    .option('--install', 'install the island as a service of this account')
    .option('--uninstall', 'stop it, and delete everything that provide wrote')
    .option('--keep-key', "with --uninstall: keep the island's key and its checkpoints")
    .action(async (link: string | undefined, options: ProvideOptions) =>
      finish(await provide(link, options, context())),
    );
  withAddress(
    command(
      'relay [invitation]',
      'stand between a run and the islands of a region: what they exchange crosses the thin link once',
      "  heliotrope relay 'https://…' --host 0.0.0.0\n  heliotrope relay 'https://…' --name lisbon --host 0.0.0.0 --announce relay.example.org",
    ),
    7_421,
  )
    .option('--name <name>', "the relay's name; default: that of this machine")
    .option(
      '--state <folder>',
      "folder for its key, its certificate and the run's data; default: in $HELIOTROPE_HOME, or ~/.local/state/heliotrope",
    )
    .option(
      '--merges <n>',
      'how often its islands average among themselves in each round, the merge of all regions included',
      whole(1, 100),
      1,
    )
    .option('--data-cache <GB>', "how much of the run's data it keeps on disk for its islands", number(0, 1e6), 20)
    .option('--patience <seconds>', 'how long to retry when no coordinator answers', number(0, 1e7), 3_600)
    .option(...STREAMS_OPTION)
    .action(async (link: string | undefined, options: RelayOptions) => finish(await relay(link, options, context())));
  for (const [kind, what] of [
    ['pause', 'stop training on this machine'],
    ['resume', 'take back a pause; with a time: train until then, whatever the sun does'],
    ['drain', 'hand in what is trained, then stop training on this machine'],
  ] as const)
    command(kind, what, `  heliotrope ${kind}\n  heliotrope ${kind} --for 2h\n  heliotrope ${kind} --until 18:00`)
      .option('--for <time>', 'for so long: 30m, 2h, 7d', duration)
      .option('--until <time>', 'until then: 18:00, today or tomorrow')
      .action(async (options: OwnerOptions) => finish(await owner(kind, options, context())));
  command(
    'status [run]',
    'show the state of a run and of its islands; without one, where this home stands',
    '  heliotrope status my-run\n  heliotrope status             # in a home',
  ).action(async (run: string | undefined) => finish(await status(run, context())));
  command(
    'rules <site.yaml>',
    'tell another program, line by line, when the owner of this home lets it train; PyTorch islands ask',
    '  heliotrope rules site.yaml',
  ).action(async (site: string) => finish(await rules(site, context())));
  command(
    'admit <run> <island>',
    'let in an island that asks to join a run served here',
    '  heliotrope admit my-run attic\n  heliotrope admit my-run stranger --refuse',
  )
    .option('--refuse', 'decline it')
    .option('--key <key>', 'beginning of its key, where several islands ask under one name')
    .action(async (run: string, island: string, options: { refuse?: boolean; key?: string }) =>
      finish(await admit(run, island, options, context())),
    );
  command(
    'sample <run>',
    'let a trained model continue a prompt, or answer it',
    '  heliotrope sample quickstart --prompt "It is a truth"\n  heliotrope sample HuggingFaceTB/SmolLM2-135M-Instruct --chat --prompt "What is the sun?"\n  heliotrope sample latest --temperature 0\n  heliotrope sample latest --top-k 40 --top-p 0.95',
  )
    .option('--prompt <text>', 'text to continue; default: sample.prompt of the run')
    .option('--chat', 'answer the prompt, as the assistant of a conversation')
    .option('--tokens <n>', 'tokens to add', whole(1, 100_000), 100)
    .option('--temperature <t>', '0 always takes the likeliest token', number(0, 10), 0.8)
    .option('--top-k <n>', 'draw from the n likeliest tokens only', whole(1, 1_000_000))
    .option('--top-p <p>', 'draw from the fewest tokens whose probabilities reach p', number(0, 1))
    .option('--seed <n>', 'seed of the draws', whole(0, 2 ** 32 - 1), 1)
    .action(async (run: string, options: SampleCommandOptions) => finish(await sample(run, options, context())));
  command(
    'export <run>',
    'write a trained model in the format of another program',
    '  heliotrope export quickstart --format gguf --type q8_0\n  heliotrope export quickstart --format onnx --out model.onnx\n  heliotrope export my-adapter --format peft --out ./adapter',
  )
    .addOption(new Option('--format <name>', 'format to write').choices(EXPORT_FORMATS).default('transformers'))
    .addOption(new Option('--type <name>', 'number format in a GGUF file').choices(GGUF_TYPES).default('f16'))
    .option('--out <path>', 'file or folder to write; default: beside the model')
    .action(async (run: string, options: ExportOptions) => finish(await exportModel(run, options, context())));
  command(
    'simulate <file.yaml>',
    'let a described run happen: real decisions, simulated links and suns; a run file also trains, over simulated islands',
    '  heliotrope simulate examples/worlds/street.yaml\n  heliotrope simulate examples/worlds/around-the-sun.yaml --out ./replay\n  heliotrope simulate examples/worlds/clients.yaml --out ./model',
  )
    .option('--out <folder>', 'write there what it was: pages with a replay, or the model that was trained')
    .option(
      '--seed <n>',
      'other clouds, failures and picks; the same seed gives the same result',
      whole(0, 2 ** 31 - 1),
    )
    .option('--speed <times>', 'watch it happen, so many times faster than real: 1440x is a day in a minute')
    .action(async (file: string, options: SimulateOptions) => finish(await simulate(file, options, context())));
  command(
    'plan <model>',
    'say whether islands could train a model of that size, how, and what it would cost',
    '  heliotrope plan 107B --islands 20 --up 1Gbit/s\n  heliotrope plan ./my-model/config.json --islands islands.yaml --for carbon --deadline 30d',
  )
    .requiredOption('--islands <n>', 'how many, or a file that describes them: examples/islands.yaml')
    .addOption(new Option('--device <name>', 'what islands compute with; default: h100').choices(DEVICE_NAMES))
    .option('--devices <n>', 'of each island; default: the fewest on which the model fits', whole(1, 1e6))
    .option('--tokens-per-s <n>', 'speed of each island, where you measured it', number(1e-3, 1e12))
    .option('--up <rate>', "each island's uplink; default: 1Gbit/s", rate)
    .option('--down <rate>', 'its downlink; default: as the uplink', rate)
    .option('--latency <ms>', 'to the coordinator and back; default: 80', number(0, 60_000))
    .addOption(
      new Option('--host-link <rate>', "the coordinator's own link, each way")
        .argParser(rate)
        .default(10_000, '10Gbit/s'),
    )
    .option(
      '--host-speed <times>',
      'how much faster it merges than the two cores that we measured',
      number(0.01, 1e6),
      1,
    )
    .option('--tokens <n>', 'how much text is trained on; default: 20 tokens a parameter', amount)
    .option('--loss <nats>', 'train until this loss instead', number(0, 100))
    .option('--deadline <duration>', 'when it has to be done: 30d', duration)
    .addOption(
      new Option('--for <goal>', 'what there is to be least of').choices(['time', 'cost', 'carbon']).default('time'),
    )
    .option('--carbon <g/kWh>', 'emissions of their power; default: 473, the mean of the world', number(0, 10_000))
    .option('--power-price <dollars>', 'of a kWh, where it is not in the rent', number(0, 1_000))
    .option('--rent <dollars>', 'of a device and hour; 0: your own; default: what such devices cost', number(0, 1e6))
    .option('--hours <n>', 'hours of a day in which there is energy', number(0.01, 24))
    .action(async (model: string, options: PlanOptions) => finish(await plan(model, options, context())));
  command(
    'eval <run>',
    'measure a trained model on its held-out data, or on other data',
    '  heliotrope eval quickstart\n  heliotrope eval quickstart --data other.txt\n  heliotrope eval irises --data patients.csv',
  )
    .option('--data <path>', 'data to measure on, instead of what the run held out; may be repeated', collect)
    .option('--tokens <n>', 'measure on at most this many tokens or examples', whole(1, 1e9))
    .action(async (run: string, options: { data?: readonly string[]; tokens?: number }) =>
      finish(await evaluate(run, options, context())),
    );
  command(
    'predict <run>',
    'write a prediction for each new row or image, as CSV or JSON',
    '  heliotrope predict latest --data new-rows.csv\n  heliotrope predict latest --data photos/ --out predictions.csv',
  )
    .requiredOption('--data <path...>', 'tables, PNG or JPEG images, or folders of them')
    .option('--out <file>', 'a .csv, .tsv or .json file to write; default: stdout')
    .action(async (run: string, options: PredictOptions) => finish(await predict(run, options, context())));
  const inFolder = command(
    'runs',
    'list the runs in the runs folder; export or import one',
    '  heliotrope runs --json\n  heliotrope runs export my-run\n  heliotrope runs import my-run.heliotrope.tar.gz',
  ).action(async () => finish(await runs(context())));
  inFolder
    .command('list')
    .description('list the runs; the same as no subcommand')
    .action(async () => finish(await runs(context())));
  inFolder
    .command('export <run>')
    .description('write a run into one file, to continue it elsewhere')
    .option('--out <file>', 'file to write; default: NAME.heliotrope.tar.gz')
    .option('--with-keys', "include the host's secret keys, so that invitations stay valid; keep the file secret")
    .action(async (run: string, options: ArchiveOptions) => finish(await exportRun(run, options, context())));
  inFolder
    .command('import <file>')
    .description('make a run from an exported file')
    .option('--with-keys', "take over the host's keys in the file; only for a run of your own")
    .action(async (file: string, options: ImportOptions) => finish(await importRun(file, options, context())));
  inFolder
    .command('share <run>')
    .description('write a folder with the trained model to send to others: no keys, logs or scores of sites')
    .option('--out <folder>', 'folder to create; default: NAME-result')
    .action(async (run: string, options: ShareOptions) => finish(await shareRun(run, options, context())));
  inFolder
    .command('secrets <run>')
    .description("print the folder with a run's keys and token; moves them out of an older run folder")
    .action(async (run: string) => finish(await runSecrets(run, context())));
  command(
    'dashboard',
    'show the runs of the runs folder in a browser',
    '  heliotrope dashboard\n  heliotrope dashboard --port 8080',
  )
    .option(
      '--port <n>',
      'port on this machine, 0 for any free one; default: 7430, or where a host shows them',
      whole(0, 65_535),
    )
    .option('--public', 'show them to everybody on this machine, without a link')
    .action(async (options: DashboardOptions) => finish(await dashboard(options, context())));
  const token = command(
    'token',
    'make, list and revoke tokens of the API',
    '  heliotrope token make --role viewer --name grafana\n  heliotrope token make --role owner --run my-run --island attic\n  heliotrope token list\n  heliotrope token revoke ID',
  );
  token
    .command('make')
    .description('make a token, and print it once')
    .addOption(new Option('--role <role>', 'what it may').choices(ROLES).default('viewer'))
    .option('--name <name>', 'what it is for')
    .option('--expires <time>', 'how long it is valid: 24h, 90d; default: 90d', duration)
    .option('--run <run>', 'only for this run')
    .option('--island <name>', 'of an owner: the island that it may steer')
    .action(async (options: TokenOptions) => finish(await makeToken(options, context())));
  token
    .command('list')
    .description('list tokens, browsers and links')
    .action(async () => finish(await listTokens(context())));
  token
    .command('revoke <id>')
    .description('revoke one')
    .action(async (id: string) => finish(await revokeToken(id, context())));
  addMarketCommands(
    command(
      'market',
      'rent islands on a market, offer them, or host one',
      '  heliotrope market plan run.yaml --max-carbon 50\n  heliotrope market order my-run --budget 20\n  heliotrope market status\n  heliotrope market serve',
    ),
    around,
  );
  addLedgerCommands(
    command(
      'ledger',
      'show, pay in and pay out the credits that islands are paid with',
      '  heliotrope ledger statement\n  heliotrope ledger top-up KEY 20\n  heliotrope ledger verify',
    ),
    around,
  );
  const meters = command(
    'meters',
    'list the meters of homes and machines that there are templates for; try one',
    '  heliotrope meters list\n  heliotrope meters check machine\n  heliotrope meters check shelly-pro-3em --host 192.168.1.20\n  heliotrope meters check home-assistant --set token=@token.txt --at 48.0,7.85\n  heliotrope meters check ./my-inverter.yaml --host 192.168.1.30 --set unit=3',
  );
  meters
    .command('list')
    .description('list the meter templates')
    .action(async () => finish(await listMeters(context())));
  meters
    .command('check <template>')
    .description('read a meter once and show each value, its unit and its quality; `machine` is this machine itself')
    .option('--host <address>', 'address of the device')
    .option('--port <n>', 'its port', whole(1, 65_535))
    .option(
      '--set <key=value>',
      'another setting of the template; @FILE reads it from a file; may be repeated',
      collect,
    )
    .option('--at <latitude,longitude>', 'where the home is, to check the values against the sun', coordinates)
    .option('--peak <watts>', 'peak power of all panels, to check their meter', number(1, 1e9))
    .action(async (template: string, options: CheckOptions) => finish(await checkMeter(template, options, context())));
  command('doctor', 'show what this machine has for training, and what is missing', '  heliotrope doctor')
    .option('--site <file>', "site file to look at; default: this home's")
    .action(async (options: { readonly site?: string }) => finish(await doctor(options, context())));
  command(
    'path [name]',
    'print where the included examples, docs and Python package are',
    '  heliotrope path examples\n  pip install "$(heliotrope path python)[torch]"',
  ).action((name: string | undefined) => finish(printPackagePath(name, context())));
  command(
    'completion <shell>',
    'print a completion script for bash, zsh, fish or powershell',
    '  heliotrope completion bash >> ~/.bashrc',
  ).action((shell: string) => finish(completion(shell, program)));
  groupCommands(program);
  return program;
}
