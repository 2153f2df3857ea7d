import { availableParallelism } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { NOTICES_AS_JSON, readNotices } from '../../api/launch/local/child-notices.ts';
import { spawnSelf } from '../../api/launch/local/local-run.ts';
import { earnings, offerOf, outsideOwnersPause } from '../../coordinator/run/market/machine-offer.ts';
import { measureSelection } from '../../coordinator/run/market/measure-machine.ts';
import { OfferedEmissions } from '../../coordinator/run/market/offer-emissions.ts';
import { linkCapsAt } from '../../energy/policy/index.ts';
import { openIslandLink } from '../../energy/provider/bandwidth-limits.ts';
import { noteNeededSpeed } from '../../energy/provider/gpu/needed-speed.ts';
import { readOverride } from '../../energy/provider/inputs/manual-override.ts';
import { FINISH_LINE } from '../../energy/provider/last-upload.ts';
import { isWatched, type MarketProblem, markOffered, unmarkOffered } from '../../energy/provider/overview/live.ts';
import { copyMarketAccount } from '../../energy/provider/overview/market-account.ts';
import { followSiteFile } from '../../energy/provider/site-file.ts';
import { marketWakeMs } from '../../energy/provider/sleep/wake-time.ts';
import { readSleepProblem, watchSleep } from '../../energy/provider/sleep/watch-sleep.ts';
import { isRunning, readSiteStatus, type SiteStatus } from '../../energy/provider/status-file.ts';
import type { Site } from '../../energy/site/site-schema.ts';
import type { Reason } from '../../exchange/protocol/status.ts';
import { machineCodeIn } from '../../market/agents/machine-link.ts';
import type { MarketClient } from '../../market/agents/market-client.ts';
import type { StartIsland } from '../../market/agents/provider/leased-island.ts';
import { priceAsker, pricesOf } from '../../market/agents/provider/prices.ts';
import { Provider } from '../../market/agents/provider/provider.ts';
import { formatCredits, MICRO } from '../../market/core/ledger/money.ts';
import { MIN_LEASE_S } from '../../market/core/matching/bidding.ts';
import { capabilityAttributes, type OfferTerms } from '../../market/core/model/terms.ts';
import { awaitGpu } from '../../ml/engine-choice/late-gpu.ts';
import { offeredCapabilities } from '../../ml/engine-choice/offered-capabilities.ts';
import { type EngineOptions, engineArguments } from '../../ml/engine-choice/options.ts';
import { MACHINE, selectEngine, withoutRepeats } from '../../ml/engine-choice/select-engine.ts';
import { type Selection, selectionArguments } from '../../ml/engine-choice/selection.ts';
import { tryParseJson } from '../../util/attempt.ts';
import type { ErrorJson } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import { integer } from '../../util/format.ts';
import { LogFile } from '../../util/log-file.ts';
import { lineOf } from '../../util/notices.ts';
import { siteFolder, stateFolder } from '../../util/state-folder.ts';
import { plain } from '../../util/terminal-text.ts';
import { confirmation } from '../common/confirm.ts';
import { type CommandContext, stopSignalFor, tell } from '../common/context.ts';
import { reopenMarket } from './open.ts';

export interface ProvideOnMarket extends EngineOptions {
  readonly market?: string;
  /** Credits per hour of training. */
  readonly price?: string;
  /** Notice period in seconds that the provider gives tenants before it leaves. */
  readonly gracePeriod?: number;
  /** A file of pricing rules. */
  readonly prices?: string;
  readonly threads?: number;
  readonly region?: string;
  /** The offered uplink bandwidth in Mbit/s. */
  readonly uplink?: number;
  readonly attribute?: Readonly<Record<string, string>>;
  readonly exitOnStdinClose?: boolean;
}

export const DEFAULT_NOTICE_S = 60;
const VALID_S = 120;
/** Interval at which the offer is rebuilt from the site file and the solar forecast. */
const OFFER_REFRESH_MS = 300_000;
const EARNINGS_MS = 600_000;
const WATCHED_EARNINGS_MS = 20_000;
const LOG_BYTES = 4 * 2 ** 20;

/** Offers this machine on a market and trains for its tenants, until the process is stopped. */
export async function provideOnMarket(
  site: Site,
  siteFile: string,
  options: ProvideOnMarket,
  context: CommandContext,
): Promise<number> {
  const {
    gracePeriod = DEFAULT_NOTICE_S,
    threads = availableParallelism(),
    region = null,
    uplink = null,
    attribute = {},
  } = options;
  const prices = pricesOf({
    ...(options.prices === undefined && site.market && { price: site.market.pricePerHour.toFixed(6) }),
    ...options,
  });
  const client = await reopenMarket(options, context);
  const machineOf = async (selection: Selection) => {
    const capabilities = await offeredCapabilities(selection, options, context.environment);
    if (!capabilities.includes('transformers') && options.engine !== 'embedded')
      tell(
        'runs that need PyTorch get no bids from this machine; to change that, run `heliotrope pytorch install` and restart',
      );
    tell('measuring this machine');
    const measured = await measureSelection(selection, threads, context.environment);
    const attributes = { ...capabilityAttributes(capabilities), ...attribute };
    return { ...measured, selection, prices, region, uplinkMbitPerS: uplink, attributes };
  };
  let machine = await machineOf(await selectForProvider(options, context));
  const emissions = new OfferedEmissions(siteFolder(context.environment), tell, (place) => client.gridRates(place));
  await emissions.fresh(site);
  const offerNow = (current: Site) => {
    // The wall clock also advances while the machine sleeps, and may be set in either direction.
    const atMs = Date.now();
    return { atMs, terms: offerOf(current, machine, atMs) };
  };
  let known = offerNow(site);
  let latest = site;
  const changedSite = followSiteFile(siteFile, tell);
  const offer = (): OfferTerms | undefined => {
    const changed = changedSite();
    latest = changed ?? latest;
    if (changed !== undefined || Math.abs(Date.now() - known.atMs) > OFFER_REFRESH_MS) known = offerNow(latest);
    void emissions.fresh(latest);
    const { sleep, idleW, sleepW } = latest.machine;
    const sleeps = sleep === 'between-jobs' && readSleepProblem(siteFolder(context.environment)) === undefined;
    return (
      known.terms && { ...known.terms, emissions: emissions.at(latest, Date.now()), standby: { sleeps, idleW, sleepW } }
    );
  };
  tell(
    `offered as ${site.name}: ${integer(machine.tokensPerS)} tokens/s on a small GPT-2, ${formatCredits(known.terms?.perHourMicro ?? MICRO * prices.hour)} credits per hour of training`,
    'market-progress',
  );
  if (known.terms === undefined)
    tell(
      'the energy policy and solar forecast allow no training in the next two days; the machine is offered as soon as they do',
    );
  else tell(earnings(known.terms, client.about.islands), 'market-progress');
  const signal = stopSignalFor(options);
  if (machine.selection.gpus === undefined && options.device !== 'cpu')
    void lateGpuOf(options, context, signal)
      .then(async (selection) => {
        if (selection === undefined) return;
        machine = await machineOf(selection);
        known = offerNow(latest);
      })
      .catch((error: unknown) => tell(`the GPU is not offered: ${String(error)}`));
  let problem: MarketProblem | undefined;
  const mark = (): void => markOffered(siteFolder(context.environment), problem);
  const provider = new Provider({
    client,
    name: site.name,
    invitationCode: machineCodeIn(options.market ?? context.environment.HELIOTROPE_MARKET ?? ''),
    onAdmission: () =>
      void copyMarketAccount(client, options.market ?? '', folder, site.location.timeZone).catch(() => {}),
    offer: () => outsideOwnersPause(offer(), readOverride(siteFolder(context.environment)), Date.now()),
    restsUntilS: () => restsUntilS(siteFolder(context.environment), Date.now()),
    refresh: () => emissions.fresh(latest),
    onPlan: ({ neededSpeed }) => noteNeededSpeed(siteFolder(context.environment), neededSpeed, Date.now()),
    onProblem(error) {
      problem = error && { what: error.what, isUnreachable: error.code === 'HELIO-4002' };
      mark();
    },
    openLink: () => openIslandLink({}, () => linkCapsAt(latest.policy, Date.now(), latest.location.timeZone), tell),
    rules: { noticeS: gracePeriod, validS: VALID_S },
    priceFor: priceAsker(prices, client),
    folder: path.join(stateFolder(context.environment), 'leases'),
    receiptsFolder: path.join(stateFolder(context.environment), 'receipts'),
    startIsland: (spec) => islandStarter(siteFile, threads, machine.selection, siteFolder(context.environment))(spec),
    say: tell,
    signal,
  });
  const stopRecording = recordEarnings(
    client,
    options.market ?? '',
    siteFolder(context.environment),
    site.location.timeZone,
    mark,
  );
  const folder = siteFolder(context.environment);
  const stopSleep = watchSleep({
    site() {
      offer();
      return latest;
    },
    folder,
    say: tell,
    wakeAtMs(nowMs) {
      // An island that the owner has started beside this command may be training.
      const island = readSiteStatus(folder);
      if (provider.hasWork || (island !== undefined && island.hasEnded !== true && isRunning(island, nowMs)))
        return undefined;
      const terms = outsideOwnersPause(offer(), readOverride(folder), nowMs);
      return marketWakeMs(terms, latest.machine.sleep, nowMs, provider.wakeAtMs);
    },
    isDismissed: () => typeof provider.wakeAtMs === 'number',
  });
  await provider.run().finally(() => Promise.all([stopRecording(), stopSleep?.()]));
  tell(`this machine is no longer offered, because ${(signal.reason as Error).message}`, 'market-progress');
  return 0;
}

/** Marks this home as offered, and copies its account for `status` and its page. Returns a function to stop. */
function recordEarnings(
  client: MarketClient,
  link: string,
  folder: string,
  timeZone: string,
  mark: () => void,
): () => Promise<void> {
  let readMs = Number.NEGATIVE_INFINITY;
  const record = (): Promise<void> => {
    readMs = performance.now();
    // The last figures stay while the market is unreachable, which the provider reports.
    return copyMarketAccount(client, link, folder, timeZone).catch(() => {});
  };
  void record();
  mark();
  const timer = setInterval(() => {
    mark();
    if (performance.now() - readMs >= EARNINGS_MS || isWatched(folder, Date.now())) void record();
  }, WATCHED_EARNINGS_MS);
  return () => {
    clearInterval(timer);
    unmarkOffered(folder);
    return record();
  };
}

/** Chooses the engine of a provider's islands, and installs PyTorch if that is needed and the owner agrees. */
export async function selectForProvider(options: ProvideOnMarket, { environment }: CommandContext): Promise<Selection> {
  const { threads = availableParallelism(), yes } = options;
  const [selection] = await selectEngine(options, { environment, threads, say: tell, confirm: confirmation(yes) });
  return selection!;
}

/** Resolves when a GPU starts to work, for example because its driver was loaded after this service started. */
function lateGpuOf(
  options: ProvideOnMarket,
  { environment }: CommandContext,
  signal: AbortSignal,
): Promise<Selection | undefined> {
  const context = {
    environment,
    threads: options.threads ?? availableParallelism(),
    say: withoutRepeats(tell),
    signal,
  };
  return awaitGpu({
    gpus: () => MACHINE.gpus(environment),
    select: async () => (await selectEngine(options, context))[0]!,
    mayTest: () => readOverride(siteFolder(environment))?.kind !== 'pause',
    signal,
  });
}

/** Pause reasons that last longer than a passing cloud or a short use of the machine. */
const LONG_PAUSE_REASONS: ReadonlySet<string> = new Set<Reason>([
  'no-sun',
  'no-waste',
  'planned-later',
  'quiet-hours',
  'paused-by-owner',
  'switched-off',
  'gpu-busy',
  'dirty-power',
  'dear-power',
  'data-budget',
]);
/** The minimum assumed length of such a pause. */
const MIN_PAUSE_S = 1_800;
/** The owner's own pause keeps the machine off the market by itself, and may end at any moment. */
const OWNER_PAUSE_S = 60;

/** The Unix time until which the energy policy pauses training; undefined if the status file has no long pause. */
function restsUntilS(folder: string, nowMs: number): number | undefined {
  const home = readSiteStatus(folder);
  if (home === undefined || !isRunning(home, nowMs)) return undefined;
  const { state, reason, next } = home.standing;
  if (state !== 'away' || !LONG_PAUSE_REASONS.has(reason)) return undefined;
  if (reason === 'paused-by-owner') return nowMs / 1000 + OWNER_PAUSE_S;
  // Quiet hours end at a known time. Shortly before it, waiting costs the tenant less than a new lease.
  if (reason === 'quiet-hours' && next?.atS != null)
    return next.atS > nowMs / 1000 + MIN_LEASE_S ? next.atS : undefined;
  return Math.max(next?.atS ?? 0, nowMs / 1000 + MIN_PAUSE_S);
}

/** The CLI arguments with which a service restarts this offer. */
export const offerArguments = ({
  market,
  price,
  prices,
  gracePeriod,
  threads,
  region,
  uplink,
  attribute,
  ...engine
}: ProvideOnMarket): readonly string[] => [
  'provide',
  ...Object.entries({
    market,
    price,
    prices: prices && path.resolve(prices),
    'grace-period': gracePeriod && `${gracePeriod}s`,
    threads,
    region,
    uplink: uplink && `${uplink}Mbit/s`,
  }).flatMap(([name, value]) => (value === undefined ? [] : [`--${name}`, String(value)])),
  ...Object.entries(attribute ?? {}).flatMap(([name, value]) => ['--attribute', `${name}=${value}`]),
  ...engineArguments(engine),
];

/** Starts leased islands with `join --site`, so that they follow this home's energy policy. */
const islandStarter =
  (siteFile: string, threads: number, selection: Selection, statusFolder: string): StartIsland =>
  ({ name, folder, invitation }) => {
    makeFolder(folder);
    const log = new LogFile(folder, 'island.log', LOG_BYTES, tell);
    const args = [
      'join',
      '--name',
      name,
      '--state',
      folder,
      '--site',
      siteFile,
      '--threads',
      String(threads),
      '--exit-on-stdin-close',
      '--json',
      ...selectionArguments(selection),
    ];
    const variables = { HELIOTROPE_INVITATION: invitation, HELIOTROPE_SLEEP: 'never', ...NOTICES_AS_JSON };
    const child = spawnSelf(args, 'pipe', variables);
    const { promise: trains, resolve } = Promise.withResolvers<void>();
    let lastNotice = '';
    let error: ErrorJson | undefined;
    // A stack trace takes several lines, and follows the last notice.
    let plainText = '';
    // The island may exit just before a write.
    child.stdin!.on('error', () => {});
    createInterface({ input: child.stdout! }).on('line', (line) => {
      const result = tryParseJson(line) as { readonly kind?: string; readonly code?: string } | null | undefined;
      // An unexpected error is on stderr too, with its stack trace.
      if (result?.kind !== 'error' || result.code === 'HELIO-0000') return;
      error = result as ErrorJson;
      log.append(plain(`error ${error.code} ${error.what} ${error.remedy}`));
    });
    readNotices(child, (notice, isPlainText) => {
      if (notice.code === 'training') resolve();
      const line = lineOf(notice);
      log.append(line);
      if (!isPlainText) lastNotice = line;
      plainText = isPlainText ? `${plainText}${line}\n`.slice(-4_000) : '';
    });
    return {
      trains,
      lastOutput: () => plainText.trim() || lastNotice,
      lastError: () => error,
      // Flush the log first, because the folder may be deleted once this resolves.
      ended: new Promise((settle) => child.once('close', (status) => void log.flush().then(() => settle(status)))),
      isPaused: () => cannotTrain(readSiteStatus(statusFolder)),
      finish: () => void child.stdin!.write(`${FINISH_LINE}\n`),
      stop: () => void child.stdin!.end(),
    };
  };

/** Whether the owner's policy, an unreachable host or a paused run keeps the island from training. */
export const cannotTrain = (status: SiteStatus | undefined): boolean =>
  status?.standing.state === 'away' ||
  (status?.island?.link ?? 'joined') !== 'joined' ||
  status?.island?.isRunPaused === true;
