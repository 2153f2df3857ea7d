import { existsSync } from 'node:fs';
import path from 'node:path';
import { progressOf, progressText } from '../../api/schemas/progress.ts';
import type { Run } from '../../api/schemas/runs.ts';
import { sourceLossesText } from '../../api/schemas/source-text.ts';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import type { RunEnergy } from '../../coordinator/features/energy/run-energy.ts';
import { describeJoinRequest, type JoinRequest } from '../../coordinator/report/describe-record.ts';
import { emissionsText, qualityShares, sourceShares } from '../../coordinator/report/energy-text.ts';
import { describeEngine } from '../../coordinator/report/engine-text.ts';
import { describeLinkQuality } from '../../coordinator/report/link-text.ts';
import { siteLines } from '../../coordinator/report/site-text.ts';
import { shownRunState, stateLabel } from '../../coordinator/report/state-text.ts';
import type { Summary } from '../../coordinator/report/summary.ts';
import { isExternalRun } from '../../coordinator/run/checkpoints/trained-model.ts';
import { storedVerificationOf, verificationLines } from '../../coordinator/run/market/verification-summary.ts';
import { readWorkersStatus, type WorkersStatus, workersLines } from '../../coordinator/run/merge-workers/status.ts';
import { countedSteps } from '../../coordinator/run/views/work.ts';
import { simulationOf } from '../../coordinator/run-folder/folder-simulation.ts';
import { readHosting } from '../../coordinator/run-folder/hosting-file.ts';
import { resumeCommand } from '../../coordinator/run-folder/resume-command.ts';
import { findRun, listRuns } from '../../coordinator/run-folder/run-folder.ts';
import { isHosted } from '../../coordinator/run-folder/run-lock.ts';
import { readStoredSummary } from '../../coordinator/run-folder/summary-file.ts';
import { emissionsOf } from '../../energy/accounting/emissions.ts';
import { readOverride } from '../../energy/provider/inputs/manual-override.ts';
import { activityOf } from '../../energy/provider/overview/activity.ts';
import { isOffered, marketProblemOf } from '../../energy/provider/overview/live.ts';
import { readMarketAccount } from '../../energy/provider/overview/market-account.ts';
import { readSiteFile } from '../../energy/provider/site-file.ts';
import { isRunning, readSiteStatus, type SiteStatus } from '../../energy/provider/status-file.ts';
import { OverviewReader, runningStatus } from '../../energy/provider-page/overview.ts';
import { askPage } from '../../energy/provider-page/page-address.ts';
import type { HomeOverview } from '../../energy/provider-page/types.ts';
import { unitOf } from '../../exchange/protocol/run-file/job.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { abbreviatedList, count, duration, integer, lossFigure, watthours } from '../../util/format.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { shellWord } from '../../util/platform/shell.ts';
import { siteFolder } from '../../util/state-folder.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson, type Registrar, tell } from '../common/context.ts';
import { askAboutRun, askCoordinator, askHost, askOtherHost, type Status } from '../common/host-client.ts';
import { printSummary, VERBOSE_OPTION } from '../common/print-summary.ts';
import { overviewLines } from '../provide/overview-text.ts';

/** Maximum displayed length of an island's own status text. */
const MAX_STATUS_CHARS = 200;

/** Whether a request failed because no host serves the run. */
const isAbsent = (error: unknown): boolean => error instanceof HelioError && /^HELIO-(4002|1005)$/.test(error.code);

interface StatusOptions {
  readonly verbose?: boolean;
}

export function registerStatus({ command, finish, context }: Registrar): void {
  command(
    'status [run]',
    'show the status of a run and its islands; without a run, the status of this provider',
    '  heliotrope status my-run\n  heliotrope status             # in a home',
  )
    .option(VERBOSE_OPTION[0], 'print all details of a run that has ended')
    .action(async (run: string | undefined, options: StatusOptions) => finish(await status(run, context(), options)));
  command(
    'admit <run> <island>',
    "accept an island's request to join a run on this machine, or readmit a suspended island",
    '  heliotrope admit my-run attic\n  heliotrope admit my-run garage --refuse',
  )
    .option('--refuse', 'refuse the request')
    .option('--key <key>', "prefix of the island's key, if several requests have the same name")
    .action(async (run: string, island: string, options: { refuse?: boolean; key?: string }) =>
      finish(await admit(run, island, options, context())),
    );
}

/** Shows the live status of a run, its report if it has ended, or this provider's status if no run is named. */
export async function status(
  named: string | undefined,
  context: CommandContext,
  options: StatusOptions = {},
): Promise<number> {
  if (named === undefined) return showProvider(context);
  const run = named;
  let folder: string;
  try {
    folder = findRun(context.runs, run);
  } catch (missing) {
    return show(await askOtherHost<Run>(missing, context, 'GET', `/v1/runs/${encodeURIComponent(run)}`), context);
  }
  // The summary of a run that is being served is outdated, so its damage matters only if no host responds.
  const summary = unlessDamaged(() => readStoredSummary(folder));
  const mergeWorkers = isHosted(folder) ? readWorkersStatus(folder) : undefined;
  const isShared = readHosting(folder)?.copy !== undefined;
  // A paused run has a host, but no coordinator.
  const hosted = await askAboutRun<Run>(folder).catch(() => undefined);
  if (hosted?.state === 'suspended' && hosted.standing.reason === 'paused-by-operator') return show(hosted, context);
  const now = await askCoordinator<Status>(folder, 'GET', '/v1/status').catch((error: unknown) => {
    // If no host is serving the run, fall back to its report.
    if (isAbsent(error) && mergeWorkers !== undefined) return undefined;
    if (isAbsent(error) && (readStoredSummary(folder) !== undefined || isExternalRun(folder) || isShared))
      return undefined;
    throw error;
  });
  if (now === undefined && mergeWorkers !== undefined && mergeWorkers.connected.length < mergeWorkers.count)
    return showAwaitingWorkers(path.basename(folder), mergeWorkers, context);
  if (now === undefined && summary === undefined && isShared)
    return showFromCluster(run, context).catch((error: unknown) => {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-4002') throw error;
      throw new HelioError(
        error.code,
        `The host of this runs folder is unreachable; ${run} may have failed over to another host.`,
        'Run this command on another host of the cluster, or restart this host: `heliotrope serve` with its previous --store and --blobs.',
      );
    });
  if (now === undefined && summary === undefined) return showAwaitingModel(folder, context);
  if (now === undefined) return showReport(summary!, folder, context, options);
  const joinRequests = await askCoordinator<readonly JoinRequest[]>(folder, 'GET', '/v1/join-requests');
  const simulation = simulationOf({ folder });
  if (context.json) printJson({ ...now, joinRequests, simulation, mergeWorkers, ...verificationField(folder) });
  else {
    const work = now.mergedSteps === undefined ? undefined : countedSteps(storedJobOf(folder), now.mergedSteps);
    const phase = shownRunState(now.phase, now.islands.filter(({ status }) => status === 'training').length);
    const loss = now.validationLoss === null ? '' : ` · validation loss ${lossFigure(now.validationLoss, 4)}`;
    print(
      `${path.basename(folder)}: ${stateLabel(phase)} · ${progressText(progressOf({ ...now, work }))} · ${count(now.merges, 'merge')}${loss}`,
    );
    if (now.sourceLosses !== undefined)
      print(`  validation loss by source: ${sanitized(sourceLossesText(now.sourceLosses), 4_000)}`);
    if (simulation !== undefined) print(`  ${simulation.label}; the energy below is that of this computer`);
    if (now.waiting?.next != null) {
      const { next, fix } = now.waiting;
      print(`  ${sanitized(next.what)}${fix === null ? '' : ` To add an island: ${fix}`}`);
    }
    if (mergeWorkers !== undefined) printIndented(workersLines(path.basename(folder), mergeWorkers));
    if (now.checkpoint !== null && now.checkpointMissing.length > 0)
      print(`  checkpoint ${now.checkpoint} lacks the state of ${abbreviatedList(now.checkpointMissing)}`);
    const plan = await askCoordinator<{ readonly message: string }>(folder, 'GET', '/v1/plan').catch(() => undefined);
    if (plan !== undefined) print(`  plan: ${plan.message}`);
    for (const { relay, islands } of now.relays ?? []) print(`  relay ${relay}: ${count(islands, 'island')}`);
    if (now.energy !== undefined) print(`  ${energyLine(now.energy)}`);
    const unit = unitOf(storedJobOf(folder));
    for (const each of now.islands) {
      const { island, step, tokens, offences, standing, relay, asleepSinceS = null, energy, link, engine } = each;
      const violations = offences > 0 ? ` · ${count(offences, 'violation')}` : '';
      const { state, reason, next, fix } = standing;
      // The sentence of an active island is complete without its reason code.
      const cause =
        next !== null && ['training', 'holding', 'joining'].includes(state) ? '' : reason.replaceAll('-', ' ');
      const why = [cause, sanitized(next?.what ?? '', MAX_STATUS_CHARS)].filter(Boolean).join(': ');
      const asleep =
        asleepSinceS === null
          ? ''
          : ` (reported ${duration(Math.max(0, Date.now() / 1000 - asleepSinceS))} ago; the island is asleep)`;
      print(
        `  ${island.padEnd(24)} ${sanitized(stateLabel(state)).padEnd(12)} ${String(step ?? '–').padStart(7)} steps trained  ${integer(tokens)} ${unit}${relay === undefined ? '' : ` · through ${relay}`}${violations}`,
      );
      if (engine !== undefined) print(`  ${' '.repeat(24)} ${sanitized(describeEngine(engine))}`);
      const linkSummary = link === undefined ? '' : describeLinkQuality(link);
      if (linkSummary !== '') print(`  ${' '.repeat(24)} ${linkSummary}`);
      if (energy !== undefined && energy.coveredS > 0)
        print(
          `  ${' '.repeat(24)} ${watthours(energy.totalWh)} in ${duration(energy.coveredS)}: ${sourceShares(energy)} (${qualityShares(energy)})`,
        );
      if ((energy?.refused ?? null) !== null)
        print(
          `  ${' '.repeat(24)} its last energy report was rejected: ${sanitized(energy!.refused!, MAX_STATUS_CHARS)}`,
        );
      print(
        `  ${' '.repeat(24)} ${why}${asleep}${fix === null ? '' : ` · ${fix.replace(' RUN ', ` ${path.basename(folder)} `)}`}`,
      );
    }
    const sites = siteLines(
      now.islands.flatMap(({ island, measured }) => (measured === undefined ? [] : [{ island, ...measured }])),
    );
    for (const line of sites.length === 0 ? [] : ['model quality at each site:', ...sites]) print(`  ${line}`);
    for (const line of verificationLines(folder)) print(`  ${line}`);
    for (const request of joinRequests)
      print(`  ${describeJoinRequest(request)}; heliotrope admit ${run} ${request.island}`);
  }
  return 0;
}

function verificationField(folder: string): object {
  const verification = storedVerificationOf(folder);
  return verification === null ? {} : { verification };
}

function showAwaitingWorkers(run: string, mergeWorkers: WorkersStatus, context: CommandContext): number {
  if (context.json) printJson({ run, mergeWorkers });
  else {
    print(`${run}: waiting for merge workers`);
    printIndented(workersLines(run, mergeWorkers));
  }
  return 0;
}

/** Shows a run that is waiting for its first island to upload the model. */
const showAwaitingModel = async (folder: string, context: CommandContext): Promise<number> =>
  show(await askAboutRun<Run>(folder), context);

/** Shows a run through this folder's host, which forwards the request within its cluster. */
const showFromCluster = async (run: string, context: CommandContext): Promise<number> =>
  show(await askHost<Run>(undefined, context, 'GET', `/v1/runs/${encodeURIComponent(run)}`), context);

function show(run: Run, context: CommandContext): number {
  if (context.json) printJson(run);
  else
    print(
      `${run.run}: ${stateLabel(shownRunState(run.state, run.islands.training))}${run.simulation ? ` · ${sanitized(run.simulation.label)}` : ''} · ${sanitized(run.sentence)}`,
    );
  return 0;
}

/** Whether `provide --market` runs without a job, and the owner allows one. */
const isAwaitingTenant = ({ isIslandRunning, isPaused, mode }: HomeOverview, folder: string): boolean =>
  !isIslandRunning && !isPaused && mode !== 'off' && isOffered(folder, Date.now());

/** @throws HelioError HELIO-1006 if no home is set up on this machine */
async function showProvider(context: CommandContext): Promise<number> {
  const folder = siteFolder(context.environment);
  const onPage = (await askPage(folder))?.overview ?? undefined;
  const shown = readSiteStatus(folder, tell);
  const siteFile = path.join(folder, 'site.yaml');
  // A damaged override pauses training, which the status alone would not explain.
  if (shown !== undefined) readOverride(folder, tell);
  const usedFile = shown?.siteFile ?? siteFile;
  const site = orUndefined(() => readSiteFile(usedFile));
  // The page describes only its own site file, and `join --site` may have named another.
  const read =
    (isOwnSiteFile(usedFile, folder) ? onPage : undefined) ??
    (site && new OverviewReader(site, folder).read({ status: runningStatus(folder, Date.now()) }, Date.now()));
  const awaitsTenant = onPage === undefined && read !== undefined && isAwaitingTenant(read, folder);
  const overview = awaitsTenant
    ? {
        ...read,
        activity: activityOf({
          standing: undefined,
          island: undefined,
          work: 'market',
          barred: readMarketAccount(folder)?.barred,
          marketProblem: marketProblemOf(folder, Date.now()),
        }),
      }
    : read;
  const idle = awaitsTenant ? overview : onPage;
  if (idle !== undefined && !idle.isIslandRunning && !context.json) {
    print(`${idle.name}: ${idle.activity.headline}`);
    printIndented([idle.activity.detail, ...overviewLines(idle)]);
    return shown === undefined ? 0 : 1;
  }
  if (shown !== undefined) return printProviderStatus(shown, folder, context, overview);
  if (existsSync(siteFile)) return printUnstartedProviderStatus(siteFile, context, onPage);
  const runs = listRuns(context.runs);
  const named = runs.length === 0 ? '' : ` Runs here: ${runs.join(', ')}.`;
  throw new HelioError(
    'HELIO-1006',
    'No run is named, and this machine is not set up as a provider.',
    `Name a run: \`heliotrope status RUN\`.${named} \`heliotrope provide\` sets up a provider.`,
  );
}

const energyLine = (energy: RunEnergy): string =>
  `${watthours(energy.totalWh)}, ${emissionsText(emissionsOf(energy))}; ${qualityShares(energy) || 'assumed'}`;

function showReport(summary: Summary, folder: string, context: CommandContext, { verbose }: StatusOptions): number {
  if (context.json) {
    printJson({ ...summary, ...verificationField(folder) });
    return 0;
  }
  const sections = [[...verificationLines(folder)]];
  printSummary(summary, path.relative('', folder) || '.', { verbose, environment: context.environment, sections });
  if (summary.status !== 'finished') print(`  It is not being served. To resume it: ${resumeCommand(folder)}`);
  return 0;
}

export async function admit(
  run: string,
  island: string,
  { refuse, key }: { readonly refuse?: boolean; readonly key?: string },
  context: CommandContext,
): Promise<number> {
  const letIn = refuse !== true;
  const folder = findRun(context.runs, run);
  await askCoordinator(folder, 'POST', `/v1/join-requests/${encodeURIComponent(island)}`, {
    letIn,
    ...(key === undefined ? {} : { key }),
  }).catch((error: unknown) => {
    const workers = isAbsent(error) && isHosted(folder) ? readWorkersStatus(folder) : undefined;
    if (workers === undefined || workers.connected.length >= workers.count) throw error;
    throw new HelioError(
      'HELIO-1005',
      `${run} admits no island yet: it has ${workers.connected.length} of its ${count(workers.count, 'merge worker')}.`,
      `Start the others with the link from \`heliotrope invite ${run} --role worker\`, and try again.`,
    );
  });
  if (context.json) printJson({ run, island, letIn });
  else print(letIn ? `${island} may join.` : `${island} was declined.`);
  return 0;
}

function printIndented(lines: readonly string[]): void {
  for (const line of lines) print(`  ${sanitized(line, 1_000)}`);
}

const isOwnSiteFile = (file: string, folder: string): boolean =>
  path.resolve(file) === path.resolve(folder, 'site.yaml');

/** The command that starts the island again, with a site file that still exists. */
function startHint(lastFile: string | null, folder: string): string {
  const file = [lastFile, path.join(folder, 'site.yaml')].find((each) => each !== null && existsSync(each));
  return typeof file === 'string'
    ? `heliotrope join LINK --site ${shellWord(file)}`
    : 'Its site file no longer exists. `heliotrope provide` writes one.';
}

const marketHint = (market: string): string =>
  `It takes jobs while this command runs: heliotrope provide --market ${shellWord(market)}`;

/** Prints a provider's status. Returns 1 if its island is not running. */
export function printProviderStatus(
  shown: SiteStatus,
  folder: string,
  { json }: CommandContext,
  overview?: HomeOverview,
): number {
  const nowMs = Date.now();
  const agoS = Math.max(0, (nowMs - shown.atMs) / 1000);
  const isActive = isRunning(shown, nowMs) && shown.hasEnded !== true;
  const { standing, powerW, site, gridOperator } = shown;
  if (json) {
    printJson({ ...shown, isRunning: isActive, override: readOverride(folder), overview });
    return isActive ? 0 : 1;
  }
  // On a market, each job has its own island, so the provider may be running without one.
  const market = readMarketAccount(folder)?.link;
  if (!isActive)
    print(
      `${site}: ${market === undefined ? 'not running' : 'no job is running'}. Its last state, ${duration(agoS)} ago:`,
    );
  const { state, headline, detail } =
    (isActive ? overview?.activity : undefined) ?? activityOf({ standing, island: undefined, work: 'island' });
  const power = state === 'training' ? ` · ${Math.round(powerW)} W limit` : '';
  print(`${isActive ? `${site}: ` : '  '}${headline}${power}`);
  if (detail !== '') print(`  ${sanitized(detail, 400)}`);
  if (gridOperator !== undefined && !gridOperator.isHeard)
    print(`  no signal from the grid operator: ${sanitized(gridOperator.problem ?? 'none received yet', 300)}`);
  const start = market === undefined ? startHint(shown.siteFile, folder) : marketHint(market);
  const fix = isActive ? standing.fix : start;
  if (fix !== null) print(`  ${sanitized(fix, 500)}`);
  if (shown.siteFile !== null && !isOwnSiteFile(shown.siteFile, folder))
    printIndented([`Site file:  ${shown.siteFile}`]);
  if (overview !== undefined) printIndented(overviewLines(overview));
  return isActive ? 0 : 1;
}

/** The status of a home that is set up, but whose island has never run. */
export function printUnstartedProviderStatus(
  siteFile: string,
  { json }: CommandContext,
  overview?: HomeOverview,
): number {
  const { name, policy } = readSiteFile(siteFile);
  const override = readOverride(path.dirname(siteFile), tell);
  const market = readMarketAccount(path.dirname(siteFile))?.link;
  if (json)
    printJson({ site: name, siteFile, mode: policy.mode, standing: null, isRunning: false, override, overview });
  else if (market !== undefined)
    print([`${name}: has not trained yet · mode ${policy.mode}`, `  ${marketHint(market)}`].join('\n'));
  else
    print(
      [
        `${name}: set up, not started · mode ${policy.mode}`,
        '  It trains once it has joined a run. LINK is the invitation from the host of that run.',
        `  Start it:     heliotrope join LINK --site ${shellWord(siteFile)}`,
        '  As a service: heliotrope provide LINK --install',
        '  In a browser: heliotrope provide --page',
      ].join('\n'),
    );
  return 0;
}
