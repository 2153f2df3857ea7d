import { operatorsOnProcessor } from '../../ml/engine/capabilities.ts';
import { requireMemory } from '../../ml/engine/machine-memory.ts';
import type { Provider } from '../../ml/engine/session.ts';
import type { LinkTurns } from '../../net/bandwidth-limiter.ts';
import type { Content, Sink } from '../../protocol/frame.ts';
import type { Identity } from '../../protocol/identity.ts';
import type { LinkQuality } from '../../protocol/link-quality.ts';
import type { Place } from '../../protocol/place.ts';
import { ThreadClient } from '../../util/threads.ts';
import type { Terms } from '../contract.ts';
import type { OpenWire } from '../coordinator-socket.ts';
import type { ExchangeBytes } from '../exchange-bytes.ts';
import type { CoordinatorConnection, EnergyBooks, IslandHost, OwnerRules } from '../host.ts';
import { leaveReason } from '../leave-reason.ts';
import type { DataAccess } from '../own-data.ts';
import { ReconnectingConnection } from '../reconnecting-connection.ts';
import { RemoteExchange } from '../remote-exchange.ts';
import { RemoteTrainer } from '../remote-trainer.ts';
import type { Route } from '../route-search.ts';
import { type Ending, IslandSession } from '../runtime.ts';
import { BaseFiles } from './base-file.ts';
import { ButterflyExchange } from './butterfly/butterfly-exchange.ts';
import { forgetPieces } from './piece-files.ts';
import { ReceiptFile } from './receipt-file.ts';
import { TraceFile } from './trace-file.ts';
import type { Delivery } from './trainer-machine.ts';
import { openWebSocket } from './web-socket-wire.ts';

export interface NodeIslandOptions {
  readonly routes: readonly Route[];
  readonly name: string;
  readonly identity: Identity;
  readonly invitation: string | null;
  readonly software: string;
  readonly threads: number;
  readonly device: Provider;
  readonly stateFolder: (run: string) => string;
  /** What its owner lets it train on, by absolute paths. */
  readonly data: DataAccess;
  /** How much of delivered data it keeps on its disk. */
  readonly cacheBytes: number;
  /** Whether it measures the model on held-out data for the run. */
  readonly evaluates: boolean;
  /** How long to look for a coordinator that does not answer (any more). */
  readonly patienceS: number;
  readonly log: (sentence: string) => void;
  /** Where the island's timeline goes, if anywhere. */
  readonly traceFile: string | undefined;
  /** Where it is, as its owner lets others know. */
  readonly place?: Place | undefined;
  /** What its owner allows; nothing where it may always train. */
  readonly rules?: OwnerRules | undefined;
  /** Where its owner keeps energy books. */
  readonly books?: EnergyBooks | undefined;
  /** Told now and then how many bytes it has sent and received since. */
  readonly onBytes?: ((bytes: number) => void) | undefined;
  /** The port at which it answers other islands, where a run has them exchange directly; 0: any; undefined: all goes by the coordinator. */
  readonly listen?: number | undefined;
  /** What it may use of its link, where that has a cap. */
  readonly link?: IslandLink | undefined;
  /** When aborted, the island leaves the run and ends. */
  readonly signal: AbortSignal;
  /** The only terms on which it takes part. */
  readonly contract?: Terms | undefined;
  /** Downloads the result of a finished run. Called only when the host offers it. */
  readonly fetchResult?: ((run: string) => Promise<void>) | undefined;
  /** Wraps the connection to the coordinator: to write down what is sent, or for tests. */
  readonly over?: (connection: CoordinatorConnection) => CoordinatorConnection;
}

/** Both directions of an island's link. */
export interface IslandLink {
  readonly up: LinkTurns;
  readonly down: LinkTurns;
  /** Told what each exchange of the model will take of it. */
  welcomed(bytes: ExchangeBytes): void;
  /** Told in the end what it carried. */
  carried(quality: LinkQuality): void;
}

/**
 * Runs an island on Node until its run is over. It trains on while the connection is lost.
 *
 * @throws HelioError HELIO-4002 when the coordinator stays away, or whatever made the island unable to go on
 */
export async function runIsland(options: NodeIslandOptions): Promise<Ending> {
  const trace = options.traceFile === undefined ? undefined : new TraceFile(options.traceFile, options.name);
  const engine = new ThreadClient(new URL('./trainer-thread', import.meta.url), 'training', hear(options.log));
  const delivery: Delivery = {
    routes: options.routes,
    patienceMs: 1000 * options.patienceS,
    cacheBytes: options.cacheBytes,
    down: options.link?.down.share.memory,
  };
  // Whatever may go wrong with it goes wrong with what is asked next, too.
  engine.call('useDelivery', [delivery]).catch(() => {});
  const trainer = new RemoteTrainer(engine);
  const exchange = new RemoteExchange(new ThreadClient(new URL('./exchange-thread', import.meta.url), 'exchange'));
  const receipts = new ReceiptFile(options.stateFolder);
  let folder: string | undefined;
  // Who works on data of his own shows his updates to the host alone.
  const exchangesDirectly = options.listen !== undefined && options.data.kind !== 'own';
  const host: IslandHost = {
    name: options.name,
    identity: options.identity,
    invitation: options.invitation,
    software: options.software,
    threads: options.threads,
    engine: { device: options.device, onProcessor: operatorsOnProcessor(options.device) },
    stateFolder(run) {
      folder = options.stateFolder(run);
      return folder;
    },
    data: options.data,
    evaluates: options.evaluates,
    exchangesDirectly,
    fetchesResult: options.fetchResult !== undefined,
    place: options.place,
    contract: options.contract,
    rules: options.rules,
    books: options.books,
    kind: 'process',
    requireMemory,
    get upBitsPerS() {
      return options.link?.up.share.bitsPerS ?? null;
    },
    welcomed: (bytes) => options.link?.welcomed(bytes),
    keepReceipt: (receipt, signature, host) => receipts.add({ ...receipt, signature, host }),
    nowMs: () => performance.now(),
    cpuS: () => (process.cpuUsage().user + process.cpuUsage().system) / 1e6,
    peakMemoryBytes: () => process.resourceUsage().maxRSS * 1024,
    trace: (span) => trace?.add(span),
    say: options.log,
  };
  const { over = (inner) => inner } = options;
  const bases = new BaseFiles();
  const sink = ({ kind }: Content, bytes: number): Sink =>
    kind === 'base' ? bases.make(bytes) : new Uint8Array(bytes);
  const { link } = options;
  const direct = !exchangesDirectly
    ? undefined
    : new ButterflyExchange({
        identity: options.identity,
        port: options.listen!,
        log: options.log,
        onBytes: (bytes) => options.onBytes?.(bytes),
        link,
        // Nobody asks before the session has begun.
        globalOf: (fragment, version) => session.globalOf(fragment, version),
      });
  const openWire: OpenWire = (route, handlers) => openWebSocket(route, handlers, link?.down);
  const own = new ReconnectingConnection({ ...options, openWire, up: link?.up, sink, direct });
  const connection = over(own);
  const session = new IslandSession(host, connection, trainer, exchange);
  let ending: Ending | undefined;
  const leave = (): void => session.leave('stopped by its owner');
  options.signal.addEventListener('abort', leave);
  if (options.signal.aborted) leave();
  try {
    ending = await session.run();
    const own = ending === 'finished' ? await trainer.keep() : null;
    if (own !== null)
      options.log(
        `its own model, whose last layer never left this machine: ${own} · heliotrope eval ${own} · heliotrope predict ${own} --data NEW_DATA`,
      );
    if (ending === 'finished' && session.resultOf !== undefined) {
      // The host writes the result after islands have disconnected, and must not be dialled again meanwhile.
      connection.close();
      await options.fetchResult?.(session.resultOf);
    }
    return ending;
  } catch (error) {
    session.leave(leaveReason(error));
    throw error;
  } finally {
    options.signal.removeEventListener('abort', leave);
    connection.close();
    direct?.close();
    if (own.link !== undefined) link?.carried(own.link);
    if (!session.isAsked) reportWork(session.work, receipts.account, options.log);
    trace?.flush();
    await exchange.release();
    await trainer.release().catch(() => {});
    bases.close();
    if (ending === 'finished' && folder !== undefined) forgetPieces(folder);
  }
}

/** Tells the owner what the island did, and where its receipts are. */
function reportWork(
  { steps, tokens, unit, computeS }: IslandSession['work'],
  receipts: ReceiptFile['account'],
  log: (sentence: string) => void,
): void {
  if (steps === 0) return;
  const number = (value: number): string => Math.round(value).toLocaleString('en-US');
  log(
    `it trained ${number(steps)} step${steps === 1 ? '' : 's'} on ${number(tokens)} ${unit}, in ${number(computeS)} s of computing`,
  );
  if (receipts !== undefined)
    log(
      `the host has signed ${number(receipts.count)} receipt${receipts.count === 1 ? '' : 's'} for it: ${receipts.file}`,
    );
}

/** What the engine's thread tells: sentences, and how much of a text is tokenized, of which every tenth of the way is said. */
function hear(log: (sentence: string) => void): (news: unknown) => void {
  let said = 0;
  return (news) => {
    if (typeof news === 'string') return log(news);
    const share = news as number;
    if (share < said) said = 0;
    if (share - said < 0.1 && (share < 1 || said === 1)) return;
    said = share;
    log(`tokenizing: ${Math.round(share * 100)} %`);
  };
}
