import { availableParallelism } from 'node:os';
import path from 'node:path';
import type { Site } from '../../energy/site/site-schema.ts';
import { siteFolder, stateFolder } from '../../island/node/storage/state-folder.ts';
import type { StartIsland } from '../../market/agents/provider/leased-island.ts';
import { Provider } from '../../market/agents/provider/provider.ts';
import { formatCredits, MICRO } from '../../market/core/ledger/money.ts';
import type { Reason } from '../../protocol/standing.ts';
import { readSiteFile } from '../../provider/site-file.ts';
import { isRunning, readStanding } from '../../provider/status-file.ts';
import { LogFile } from '../../report/log-file.ts';
import { spawnSelf } from '../../run/local/local-run.ts';
import { makeFolder } from '../../util/files.ts';
import { integer } from '../../util/format.ts';
import { type CommandContext, stopSignal, tell } from '../common/context.ts';
import { earnings, offerOf } from './machine-offer.ts';
import { openMarket } from './open.ts';
import { priceAsker, pricesOf } from './prices.ts';
import { measureSpeeds } from './workload.ts';

export interface ProvideOnMarket {
  readonly market?: string;
  /** Credits for an hour of training. */
  readonly price?: string;
  /** Seconds. */
  readonly notice?: number;
  /** File with rules for the price. */
  readonly prices?: string;
  readonly threads?: number;
  readonly region?: string;
  /** Mbit/s. */
  readonly uplink?: number;
  readonly attribute?: Readonly<Record<string, string>>;
}

const USUAL_NOTICE_S = 60;
const VALID_S = 120;
/** What the site file says, and the sun, are looked at again so often. */
const OFFER_MS = 300_000;
const LOG_BYTES = 4 * 2 ** 20;

/** Offers this home's machine on a market, and trains for whoever rents it, until it is told to end. */
export async function provideOnMarket(
  site: Site,
  siteFile: string,
  options: ProvideOnMarket,
  context: CommandContext,
): Promise<number> {
  const {
    notice = USUAL_NOTICE_S,
    threads = availableParallelism(),
    region = null,
    uplink = null,
    attribute = {},
  } = options;
  const prices = pricesOf(options);
  const client = await openMarket(options, context);
  tell('measuring this machine');
  const { tokensPerS, speeds } = await measureSpeeds(threads);
  const machine = {
    tokensPerS,
    speeds,
    accelerator: null,
    prices,
    region,
    uplinkMbitPerS: uplink,
    attributes: attribute,
  };
  let known = { atMs: performance.now(), terms: offerOf(site, machine, Date.now()) };
  const offer = () => {
    if (performance.now() - known.atMs > OFFER_MS)
      known = { atMs: performance.now(), terms: offerOf(readSiteFile(siteFile), machine, Date.now()) };
    return known.terms;
  };
  tell(
    `offered as ${site.name}: ${integer(tokensPerS)} tokens/s of a small GPT-2, ${formatCredits(known.terms?.perHourMicro ?? MICRO * prices.hour)} credits an hour of training`,
  );
  tell(
    known.terms === undefined
      ? 'by its rules and its sun it will not train in the next two days, and is offered as soon as it will'
      : earnings(known.terms, client.about.islands),
  );
  const provider = new Provider({
    client,
    name: site.name,
    offer,
    restsUntilS: () => restsUntilS(siteFolder(context.environment), Date.now()),
    rules: { noticeS: notice, validS: VALID_S },
    priceFor: priceAsker(prices, client),
    folder: path.join(stateFolder(context.environment), 'leases'),
    startIsland: islandStarter(siteFile, threads, siteFolder(context.environment)),
    say: tell,
    signal: stopSignal(),
  });
  await provider.run();
  return 0;
}

/** Why a home stops for longer than a cloud or a visitor at its keyboard. */
const LASTING: ReadonlySet<string> = new Set<Reason>([
  'no-sun',
  'planned-later',
  'quiet-hours',
  'paused-by-owner',
  'switched-off',
  'dirty-power',
  'dear-power',
  'data-budget',
]);
/** Without a better forecast. */
const LEAST_REST_S = 1_800;

/** Until when this home keeps its islands from training, by what they last said; undefined: it does not, or not for long. */
function restsUntilS(folder: string, nowMs: number): number | undefined {
  const home = readStanding(folder);
  if (home === undefined || !isRunning(home, nowMs)) return undefined;
  const { state, reason, next } = home.standing;
  if (state !== 'away' || !LASTING.has(reason)) return undefined;
  return Math.max(next?.atS ?? 0, nowMs / 1000 + LEAST_REST_S);
}

/** The command that offers this home again, as a service does after each start. */
export const offerWords = ({
  market,
  price,
  prices,
  notice,
  threads,
  region,
  uplink,
  attribute,
}: ProvideOnMarket): readonly string[] => [
  'provide',
  ...Object.entries({
    market,
    price,
    prices: prices && path.resolve(prices),
    notice: notice && `${notice}s`,
    threads,
    region,
    uplink: uplink && `${uplink}Mbit/s`,
  }).flatMap(([name, value]) => (value === undefined ? [] : [`--${name}`, String(value)])),
  ...Object.entries(attribute ?? {}).flatMap(([name, value]) => ['--attribute', `${name}=${value}`]),
];

/** Islands live by the rules of this home, as if its owner had joined the run himself. */
const islandStarter =
  (siteFile: string, threads: number, standingFolder: string): StartIsland =>
  ({ name, folder, invitation }) => {
    makeFolder(folder);
    const log = new LogFile(folder, 'island.log', LOG_BYTES, tell);
    const words = [
      'join',
      '--name',
      name,
      '--state',
      folder,
      '--site',
      siteFile,
      '--threads',
      String(threads),
      '--parent',
    ];
    const child = spawnSelf(words, 'pipe', { HELIOTROPE_INVITATION: invitation });
    const { promise: trains, resolve } = Promise.withResolvers<void>();
    child.stdout!.resume();
    child.stderr!.setEncoding('utf8').on('data', (text: string) => {
      if (text.includes('training from step')) resolve();
      log.append(text.trimEnd());
    });
    return {
      trains,
      // Its folder may be deleted then: the last line is written before.
      ended: new Promise((settle) => child.once('close', (status) => void log.flush().then(() => settle(status)))),
      isPaused: () => readStanding(standingFolder)?.standing.state === 'away',
      stop: () => void child.stdin!.end(),
    };
  };
