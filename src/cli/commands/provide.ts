import { copyFileSync, existsSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { Option } from 'commander';
import { regionText } from '../../energy/grid/regions.ts';
import { forgetIsland, type Remaining } from '../../energy/provider/setup/forget-island.ts';
import { detectHardware } from '../../energy/provider/setup/hardware.ts';
import { installService, removeService, serviceOf } from '../../energy/provider/setup/install-service.ts';
import { INTRODUCTION } from '../../energy/provider/setup/introduction.ts';
import { serviceEnvironment } from '../../energy/provider/setup/service-environment.ts';
import { siteText } from '../../energy/provider/setup/site-text.ts';
import { changeMode, readSiteFile, withMachineLimits } from '../../energy/provider/site-file.ts';
import { readSiteStatus } from '../../energy/provider/status-file.ts';
import { askPage } from '../../energy/provider-page/page-address.ts';
import { parseSite } from '../../energy/site/site-file.ts';
import type { Site } from '../../energy/site/site-schema.ts';
import { readLink } from '../../exchange/protocol/invitation.ts';
import { pricesOf } from '../../market/agents/provider/prices.ts';
import { findManaged } from '../../ml/accelerator/install/environment.ts';
import { engineArguments } from '../../ml/engine-choice/options.ts';
import { checkEngineOptions } from '../../ml/engine-choice/select-engine.ts';
import { selfTestFolder } from '../../ml/engine-choice/self-test.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { count } from '../../util/format.ts';
import { REMOVE_FOLDER } from '../../util/platform/files.ts';
import { shellWord } from '../../util/platform/shell.ts';
import { siteFolder, stateFolder } from '../../util/state-folder.ts';
import {
  collect,
  deviceOption,
  duration,
  engineOption,
  exitOnStdinCloseOption,
  pairs,
  rate,
  whole,
} from '../common/arguments.ts';
import { type CommandContext, colorful, print, printJson, type Registrar, tell } from '../common/context.ts';
import {
  DEFAULT_NOTICE_S,
  offerArguments,
  type ProvideOnMarket,
  provideOnMarket,
  selectForProvider,
} from '../market/provide.ts';
import { checkMeters, homeAssistantLocation, probeMeters } from '../provide/check-meters.ts';
import { longitudeWarning } from '../provide/location.ts';
import { evccAt, type MeterOptions, metersFrom } from '../provide/meter-options.ts';
import type { PageFlags } from '../provide/page.ts';
import { previewOf } from '../provide/preview.ts';
import { parseMode } from '../provide/quantities.ts';
import { askAll, type Flags } from '../provide/questions.ts';
import { openTerminal } from '../provide/terminal.ts';

export interface ProvideOptions extends Flags, MeterOptions, ProvideOnMarket, PageFlags {
  readonly terminal?: boolean;
  readonly yes?: boolean;
  readonly force?: boolean;
  readonly evcc?: string;
  readonly install?: boolean;
  readonly uninstall?: boolean;
  readonly keepKey?: boolean;
}

/** Options that may be given when the site file already exists. */
const OPTIONS_FOR_EXISTING_SITE: ReadonlySet<string> = new Set([
  'install',
  'json',
  'force',
  'yes',
  'mode',
  'market',
  'price',
  'prices',
  'gracePeriod',
  'threads',
  'region',
  'uplink',
  'attribute',
  'device',
  'engine',
  'exitOnStdinClose',
  'page',
  'lan',
  'port',
  'standby',
  'terminal',
]);

const hasAnswers = (options: ProvideOptions): boolean =>
  Object.keys(options).some((key) => !OPTIONS_FOR_EXISTING_SITE.has(key));

/**
 * Whether the command serves the page instead of exiting. Without any option it does, unless its output goes to a script
 * and the home is set up: scripts rely on getting the preview.
 */
function servesPage(link: string | undefined, options: ProvideOptions, hasSite: boolean, json: boolean): boolean {
  if (options.page === true || options.lan === true || options.port !== undefined) {
    const isJoining = link !== undefined || options.market !== undefined || isForRent(options);
    if (!isJoining && [options.install, options.uninstall, options.terminal].every((each) => each !== true))
      return true;
    throw new HelioError(
      'HELIO-1006',
      '--page, --lan and --port cannot be combined with a link, a market, --terminal, --install or --uninstall.',
      'Join the run or market on the page, or run the two commands separately.',
    );
  }
  const isBare = Object.entries(options).every(([key, value]) => key === 'device' && value === 'auto');
  return isBare && link === undefined && !json && (process.stdout.isTTY === true || !hasSite);
}

const isForRent = ({ price, prices, gracePeriod }: ProvideOptions): boolean =>
  [price, prices, gracePeriod].some((each) => each !== undefined);

export function registerProvide({ command, finish, context }: Registrar): void {
  command(
    'provide [link]',
    'set up this machine to train on spare energy: on a page in your browser, or with the options below',
    "  heliotrope provide          # prints the link of the page\n  heliotrope provide --lan    # also for a phone at home\n  heliotrope provide --town Berlin --pv-peak 8kW --battery 10kWh --quiet-hours 22:00-06:00\n  heliotrope provide --home-assistant http://homeassistant.local:8123 --token-file token.txt\n  heliotrope provide --market URL --price 0.10\n  heliotrope provide 'https://…' --install    # as a service that starts with this machine",
  )
    .option('--page', "serve the provider's page; the default in a terminal without other options")
    .option('--lan', 'serve the page to the local network too, over plain HTTP; each device signs in with a link')
    .option('--port <n>', 'port of the page; default: 7430', whole(0, 65_535))
    .addOption(new Option('--standby').hideHelp())
    .option('--terminal', 'ask the setup questions in the terminal, print a preview and exit')
    .option('--name <name>', "the island's name; default: home")
    .option('--town <name>', 'location of the home: Berlin, "Perth, AU"; default: from Home Assistant or the time zone')
    .option('--lat <degrees>', 'instead of --town: latitude; north is positive')
    .option('--lon <degrees>', 'instead of --town: longitude; east is positive')
    .option('--time-zone <zone>', "time zone, such as Europe/Berlin; default: this machine's")
    .addOption(new Option('--pv-peak <power>', 'peak power of the solar panels: 8kW, or none'))
    .option('--tilt <degrees>', 'tilt of the panels from horizontal; default: 30')
    .option('--facing <direction>', 'direction that the panels face: south, east and west, 200')
    .option('--export-limit <power>', 'maximum solar power that the home may export: 4kW, 70% or 0; default: unlimited')
    .option('--battery <energy>', 'battery capacity: 10kWh, or none')
    .option(
      '--grid-region <region>',
      'region whose public emission rates to use: a Californian one such as PGE, GB, or none; default: by location',
    )
    .option('--reserve <percent>', 'battery charge that training never uses; default: 20')
    .addOption(new Option('--quiet-hours <hours>', 'hours without training: 22:00-06:00, or none'))
    .option('--power <power>', 'power draw of this machine under full load: 300W')
    .option('--monthly-data <size>', 'internet traffic that training may use each month: 200GB; default: unlimited')
    .option('--mode <mode>', 'off, sun, sun-and-battery, always or waste; on its own, updates an existing site file')
    .option('--idle-only', 'train only while this machine is idle')
    .option(
      '--meter <template,key=value>',
      "meter or inverter that measures the home's power; may be repeated",
      collect,
    )
    .option('--home-assistant <address>', "read grid, solar and battery values from Home Assistant's Energy dashboard")
    .option('--evcc <address>', "read the home's meters from evcc, and give car charging priority: evcc.local")
    .option('--token-file <file>', "file with Home Assistant's access token")
    .option('--market <url>', 'offer this machine for rent on a market')
    .option('--price <credits>', 'with --market: price per hour of training; default: 0.05')
    .option('--prices <file>', 'with --market: pricing rules based on electricity, wear, demand or your own program')
    .addOption(
      new Option(
        '--grace-period <time>',
        'with --market: how long training continues after you stop the command; default: 60s',
      ).argParser(duration),
    )
    .option('--threads <n>', 'with --market or --page: CPU threads to use; default: all', whole(1, 1_024))
    .option('--region <name>', "with --market: region of this machine; default: the site's grid zone")
    .option('--uplink <rate>', 'with --market: upload bandwidth to advertise: 40Mbit/s', rate)
    .option('--attribute <name=value>', 'with --market: attribute that tenants can filter by; may be repeated', pairs)
    .addOption(exitOnStdinCloseOption('with --market or --page: stop when stdin is closed'))
    .addOption(deviceOption())
    .addOption(engineOption())
    .option('--yes', 'accept the default answers without prompting, and download PyTorch if it is needed')
    .option('--force', 'start over; the old site.yaml is kept as site.yaml.1')
    .option('--install', 'install the island as a service of the current user')
    .option('--uninstall', 'stop the service and delete everything that provide wrote')
    .option('--keep-key', "with --uninstall: keep the island's key and checkpoints")
    .action(async (link: string | undefined, options: ProvideOptions) =>
      finish(await provide(link, options, context())),
    );
}

/** Serves the provider's page, or sets up a home: asks the setup questions, writes site.yaml, and previews when the machine would train. */
export async function provide(
  link: string | undefined,
  options: ProvideOptions,
  context: CommandContext,
): Promise<number> {
  const folder = siteFolder(context.environment);
  const file = path.join(folder, 'site.yaml');
  const isPage = servesPage(link, options, existsSync(file), context.json);
  if (options.uninstall === true) {
    if ((await askPage(folder)) === undefined) return uninstall(folder, options, context);
    throw new HelioError('HELIO-1005', "The provider's page is still running.", 'Stop it, and uninstall again.');
  }
  // Validate the link, prices and engine before asking any questions.
  if (link !== undefined) readLink(link);
  pricesOf(options);
  checkEngineOptions(options);
  const market = options.market ?? (isForRent(options) ? context.environment.HELIOTROPE_MARKET : undefined);
  if (market === undefined && isForRent(options))
    throw new HelioError(
      'HELIO-1006',
      'A price or notice period is set, but no market.',
      'Pass --market URL, or set HELIOTROPE_MARKET. `heliotrope market serve` prints the address.',
    );
  const isNew = !existsSync(file) || options.force === true;
  // The same command must start the home again, as after a crash.
  if (!isNew && hasAnswers(options)) await setUp(file, { ...options, yes: true }, context);
  const asksOnPage = isPage && !hasAnswers(options) && options.force !== true && options.mode === undefined;
  if (isNew && !asksOnPage) await setUp(file, options, context);
  else if (options.mode !== undefined) setMode(file, options.mode, context);
  if (isPage) return (await import('../provide/page.ts')).providePage(folder, options, context);
  const site = readSiteFile(file);
  const preview = previewOf(site, await checkMeters(site), Date.now(), colorful(context.environment));
  if (!context.json) for (const line of preview.lines) print(line);
  const flags = ['', ...engineArguments({ ...options, yes: false })].join(' ');
  if (market !== undefined && options.install !== true)
    return provideOnMarket(site, file, { ...withMachineLimits(options, site), market }, context);
  if (market !== undefined) await install(market, site, file, folder, context, { ...options, market });
  else if (options.install === true)
    await install(link ?? context.environment.HELIOTROPE_INVITATION, site, file, folder, context, options);
  else if (!context.json)
    print(
      `\nStart it: heliotrope join ${link === undefined ? 'LINK' : `'${link}'`} --site ${shellWord(file)}${flags}\nOr as a service: heliotrope provide LINK --install${flags}\nOr in a browser: heliotrope provide --page${flags}`,
    );
  if (context.json) printJson({ site: file, standing: readSiteStatus(folder) ?? null, ...preview.json });
  return 0;
}

/** Changes only the mode in an existing site file. A running island picks it up immediately. */
function setMode(file: string, text: string, { json }: CommandContext): void {
  const mode = parseMode('--mode', text);
  if (changeMode(file, mode) && !json)
    print(`The mode is now ${mode}. A running island that uses ${file} applies it immediately.`);
}

async function setUp(file: string, options: ProvideOptions, { json }: CommandContext): Promise<void> {
  const isInteractive = process.stdin.isTTY === true && process.stderr.isTTY === true && options.yes !== true && !json;
  const meters = metersFrom(options);
  const evcc = options.evcc === undefined ? undefined : evccAt(options.evcc);
  const metered = await probeMeters(
    evcc === undefined ? meters : [...meters, { template: 'evcc', ...evcc }],
    isInteractive || options.pvPeak !== undefined,
  );
  const location = options.homeAssistant === undefined ? undefined : await homeAssistantLocation(meters[0]!);
  const place = location && { ...location, label: 'as set in Home Assistant' };
  if (isInteractive) {
    const { parts } = await detectHardware();
    tell([INTRODUCTION, '', ...parts.map((part) => part.join(': ')), ''].join('\n'));
  }
  const terminal = isInteractive ? openTerminal(process.stdin, process.stderr) : undefined;
  const answers = await askAll(options, terminal?.ask, { ...metered, place }).finally(() => terminal?.close());
  const text = siteText(answers, meters, evcc);
  // Contradicting answers are reported before anything is written.
  parseSite(text, file);
  if (existsSync(file) && options.force !== true) {
    if (readFileSync(file, 'utf8') === text) return;
    throw new HelioError(
      'HELIO-1006',
      `${file} already exists, with other settings.`,
      'Edit the file, or start over with --force; the old file is kept as site.yaml.1.',
    );
  }
  makeFolder(path.dirname(file));
  if (existsSync(file)) copyFileSync(file, `${file}.1`);
  // Only the owner may read the site file: it holds the home's location, and may hold a meter's password.
  writeFileAtomic(file, text, 0o600);
  const { placeLabel, latitudeDeg, longitudeDeg, timeZone, mode } = answers;
  tell(
    `Location: ${latitudeDeg}, ${longitudeDeg}${placeLabel === undefined ? '' : ` (${placeLabel})`}. Time zone: ${timeZone}. Mode: ${mode}.`,
  );
  const warning = longitudeWarning(longitudeDeg, timeZone);
  if (warning !== undefined) tell(warning);
  const change =
    answers.gridRegion === undefined ? '' : ' If the region is wrong, change grid.intensity in the site file.';
  tell(regionText(answers.gridRegion ?? 'none') + change);
  tell(`Written: ${file}`);
}

async function install(
  link: string | undefined,
  site: Site,
  file: string,
  folder: string,
  context: CommandContext,
  options: ProvideOnMarket,
): Promise<void> {
  const { json, environment } = context;
  const offer = options.market === undefined ? undefined : options;
  if (link === undefined)
    throw new HelioError(
      'HELIO-1006',
      '--install needs the link of a run.',
      'Pass it as an argument: heliotrope provide LINK --install.',
    );
  // A service cannot ask, so PyTorch is installed and tested now.
  await selectForProvider(withMachineLimits(options, site), context);
  const { PATH } = environment;
  const kept = serviceEnvironment(environment, site);
  const service = serviceOf(site.name, path.resolve(file), path.resolve(folder), link, offer && offerArguments(offer), {
    environment: { ...kept, HELIOTROPE_HOME: path.resolve(stateFolder(environment)), ...(PATH ? { PATH } : {}) },
    joinArguments: [...engineArguments(options), '--service'],
    noticeS: offer === undefined ? 0 : (offer.gracePeriod ?? DEFAULT_NOTICE_S),
  });
  const isRunning = installService(service, folder, tell);
  const installed = isRunning
    ? 'Installed as a service.'
    : 'The service files are written, but the service is not running.';
  if (json) return;
  print(`${installed}\nLogs: ${service.logs}\nRemove it: heliotrope provide --uninstall`);
  if (Object.keys(kept).length > 0)
    print(`It keeps these environment variables: ${Object.keys(kept).sort().join(', ')}`);
  if (service.note !== undefined) print(service.note);
}

/** Removes the service and every file that `provide` wrote. */
function uninstall(folder: string, { keepKey }: ProvideOptions, { json, environment }: CommandContext): number {
  removeService(folder, tell);
  // Read the name before deleting the site file.
  const name = siteNameIn(folder);
  rmSync(folder, REMOVE_FOLDER);
  rmSync(path.join(stateFolder(environment), 'leases'), { recursive: true, force: true });
  rmSync(selfTestFolder(environment), REMOVE_FOLDER);
  const kept = keepKey === true ? undefined : forgetIsland(stateFolder(environment), name);
  if (json) printJson({ uninstalled: true, keyKept: kept?.isKeyKept ?? true, otherIslands: kept?.folders ?? null });
  else {
    print(uninstallMessage(name, kept));
    const account = path.join(stateFolder(environment), 'market.key');
    if (existsSync(account)) print(`The market account is kept: ${account} is the key to its credits.`);
    if (findManaged(environment) !== undefined) print('PyTorch is kept. To delete it: heliotrope pytorch remove');
  }
  return 0;
}

function uninstallMessage(name: string | undefined, kept: Remaining | undefined): string {
  if (kept === undefined) return "Uninstalled. The key of this machine and its islands' run data are kept.";
  if (name === undefined)
    return "Uninstalled. The key of this machine is kept, because site.yaml is unreadable and the island's name is unknown.";
  if (kept.folders > 0)
    return `Uninstalled, with all data of the island ${name}. The key of this machine is kept: other islands use it for ${count(kept.folders, 'run')}.`;
  return `Uninstalled completely, including the key of the island ${name}. Use --keep-key to keep the key.`;
}

/** The island's name in site.yaml; undefined if the file is unreadable. */
function siteNameIn(folder: string): string | undefined {
  try {
    return readSiteFile(path.join(folder, 'site.yaml')).name;
  } catch {
    return undefined;
  }
}
