import type { DataAccess } from '../../data/loading/data-access.ts';
import type { BandwidthLimiter } from '../../exchange/net/bandwidth-limiter.ts';
import type { HubSource } from '../../exchange/protocol/base-offer.ts';
import type { EngineReport } from '../../exchange/protocol/engine-report.ts';
import type { Content, Sink } from '../../exchange/protocol/frame.ts';
import type { Identity } from '../../exchange/protocol/identity.ts';
import type { LinkQuality } from '../../exchange/protocol/link-quality.ts';
import type { IslandLocation } from '../../exchange/protocol/location.ts';
import type { Receipt } from '../../exchange/protocol/receipts.ts';
import { cpuFallbackOperators } from '../../ml/engine/capabilities.ts';
import { requireMemory } from '../../ml/engine/machine-memory.ts';
import type { Provider } from '../../ml/engine/session.ts';
import type { EngineChoice } from '../../ml/pytorch/engine-choice.ts';
import { StepInterrupted } from '../../ml/training/step-interrupted.ts';
import { orUndefined } from '../../util/attempt.ts';
import { FloatFiles, spillBytes } from '../../util/float-files.ts';
import type { Say } from '../../util/notices.ts';
import { keepAwakeWhile } from '../../util/platform/sleep-inhibitor.ts';
import { totalCpuS, totalPeakMemoryBytes } from '../../util/process-usage.ts';
import type { Thread } from '../../util/remote-calls.ts';
import { ThreadClient } from '../../util/threads.ts';
import type { Terms } from '../core/contract.ts';
import { readWelcome } from '../core/handshake.ts';
import { leaveReason } from '../core/leave-reason.ts';
import type {
  CoordinatorConnection,
  ExchangeBytes,
  IslandPlatform,
  OwnerRules,
  RunEnergyLog,
  RunPreview,
} from '../core/platform.ts';
import { ButterflyExchange } from '../features/butterfly/butterfly-exchange.ts';
import { butterflyExtension } from '../features/butterfly/direct-link.ts';
import { type Ending, IslandSession } from '../runtime.ts';
import { RemoteExchange } from '../trainer/remote-exchange.ts';
import { RemoteTrainer } from '../trainer/remote-trainer.ts';
import type { OpenWire } from '../transport/coordinator-socket.ts';
import { ReconnectingConnection } from '../transport/reconnecting-connection.ts';
import type { Route } from '../transport/route-search.ts';
import { SliceSession } from '../transport/slice-session.ts';
import { deletePieceCache } from './data/piece-files.ts';
import { PrivacyLedger } from './ledger/privacy-ledger.ts';
import type { PythonLoop } from './loop/python-loop.ts';
import { answerFiles } from './storage/answer-files.ts';
import type { BaseCache } from './storage/base-cache.ts';
import { BaseFiles } from './storage/base-file.ts';
import { type FetchBaseOptions, fetchBase } from './storage/fetch-base.ts';
import { modelSink } from './storage/model-sink.ts';
import { PausedFiles } from './storage/paused-files.ts';
import { ReceiptFile } from './storage/receipt-file.ts';
import { spillThreshold } from './storage/spill-threshold.ts';
import { TraceFile } from './storage/trace-file.ts';
import { EngineSuspension } from './suspension/engine-suspension.ts';
import type { Delivery } from './trainer/platform.ts';
import { newsReader } from './trainer-news.ts';
import { openWebSocket } from './transport/web-socket-wire.ts';

export interface NodeIslandOptions {
  readonly routes: readonly Route[];
  readonly name: string;
  readonly identity: Identity;
  readonly invitation: string | null;
  readonly software: string;
  readonly threads: number;
  /** The embedded engine's device. */
  readonly device: Provider;
  /** Memory of the GPU that WebGPU uses, if known. */
  readonly gpuMemoryBytes?: number | undefined;
  /** Default: the embedded engine. */
  readonly engine?: EngineChoice | undefined;
  /** Set if a Python training loop takes the steps, in place of an engine. */
  readonly loop?: PythonLoop | undefined;
  /** Called before a base model is downloaded. Returns the engine for this run, which replaces `engine`. */
  readonly review?: ((preview: RunPreview) => Promise<EngineChoice>) | undefined;
  readonly stateFolder: (run: string) => string;
  /** The data that the owner allows training on. Paths are absolute. */
  readonly data: DataAccess;
  /** Disk cache size for data downloaded from the coordinator. */
  readonly cacheBytes: number;
  /** Keeps frozen base models between runs. Without it, a base is deleted at exit. */
  readonly baseCache?: BaseCache | undefined;
  /** Opens the model file of a host on this machine. Without it, the island keeps a copy of the base. */
  readonly baseFromDisk?: FetchBaseOptions['fromDisk'];
  /** Reads a public base from an offset on. It returns undefined if the host is the better source. */
  readonly baseFromHub?:
    | ((source: HubSource, from: number, down: BandwidthLimiter | undefined) => AsyncIterable<Uint8Array> | undefined)
    | undefined;
  /** Whether the island evaluates the model on held-out data. */
  readonly evaluates: boolean;
  readonly role?: IslandPlatform['role'];
  readonly patienceS: number;
  readonly log: Say;
  readonly traceFile: string | undefined;
  /** Location, if the owner chooses to share it. */
  readonly place?: IslandLocation | undefined;
  readonly publicProfile?: IslandPlatform['publicProfile'];
  /** The owner's rules for when to train; undefined to train at all times. */
  readonly rules?: OwnerRules | undefined;
  /** With `rules`: frees the engine during pauses. */
  readonly devices?: DeviceSource | undefined;
  /** The owner's energy log. */
  readonly books?: RunEnergyLog | undefined;
  /** Called periodically with the bytes sent and received since the last call. */
  readonly onBytes?: ((bytes: number) => void) | undefined;
  /** Called before connecting, with a function that returns the island's current state. */
  readonly onSession?: ((state: () => SessionStatus) => void) | undefined;
  readonly onJob?: IslandPlatform['onJob'];
  readonly onWelcome?: ((welcome: { readonly rollsBack?: true | undefined }) => void) | undefined;
  readonly onReceipt?: ((receipt: Receipt) => void) | undefined;
  /** Port for butterfly exchange with other islands; 0 for any, undefined to go through the coordinator only. */
  readonly listen?: number | undefined;
  readonly link?: IslandLink | undefined;
  /** When aborted, the island leaves the run and exits. A reason that is a text goes to the host. */
  readonly signal: AbortSignal;
  /** Approved terms that the run must match. */
  readonly contract?: Terms | undefined;
  readonly openedSums?: IslandPlatform['openedSums'];
  /** Downloads the result of a finished run. Called only when the host offers it. */
  readonly fetchResult?: ((run: string) => Promise<void>) | undefined;
  /** Called with the folder of the island's personalized model, once it is saved. */
  readonly onOwnModel?: ((folder: string) => void) | undefined;
  /** Wraps the coordinator connection, for the audit log or for tests. */
  readonly over?: (connection: CoordinatorConnection) => CoordinatorConnection;
}

export interface SessionStatus
  extends Pick<IslandSession, 'link' | 'isTraining' | 'isRunPaused' | 'awaitsApproval' | 'progress'> {
  readonly engine: EngineReport | undefined;
  readonly isSuspended: boolean | undefined;
  readonly obstacle: string | undefined;
}

/** Chooses the device each time that a suspended engine starts again. */
export interface DeviceSource {
  best(): { readonly engine: EngineChoice; readonly device: Provider };
  /** Resolves if a better device appears. */
  readonly improved: Promise<void>;
}

export interface IslandLink {
  readonly up: BandwidthLimiter;
  readonly down: BandwidthLimiter;
  /** Called on joining, with the network traffic that each round will cause. */
  welcomed(bytes: ExchangeBytes): void;
  /** Called at exit with the measured link quality. */
  carried(quality: LinkQuality): void;
}

/** In other pauses, such as a night, the base is downloaded ahead of the work. */
const PAUSES_DOWNLOADS: readonly string[] = ['data-budget', 'paused-by-owner', 'switched-off', 'owner-active'];

const THREAD_OPTIONS = { sharesFiles: true, maxYoungGenerationSizeMb: 12 } as const;

/** A user's own loop needs neither an engine nor data from here. */
const NO_THREAD: Thread = { call: async <T>() => undefined as T, end: async () => {} };

/**
 * Runs an island on Node until the run ends. Without a connection, it finishes its round and waits.
 * @throws HelioError HELIO-4002 if the coordinator stays unreachable, or any other fatal error
 */
export async function runIsland(options: NodeIslandOptions): Promise<Ending> {
  const defaultStoredBytes = spillBytes(process.env);
  /** Chosen once, while the model is not yet in memory. */
  let minStoredBytes: number | undefined;
  const ledger = options.data.kind === 'own' ? options.data.ledger : undefined;
  const privacy = ledger && new PrivacyLedger(ledger);
  const isCapped = privacy?.isCapped === true;
  if (isCapped) options.log('this site has a privacy cap, so it sends no loss and no validation score');
  const trace = options.traceFile === undefined ? undefined : new TraceFile(options.traceFile, options.name);
  let engineReport: EngineReport | undefined;
  const onNotice = newsReader(options.log, (report) => {
    engineReport = report;
  });
  const { loop } = options;
  const engine = loop?.hasOwnModel
    ? NO_THREAD
    : new ThreadClient(new URL('./trainer-thread', import.meta.url), 'training', onNotice, THREAD_OPTIONS);
  if (options.gpuMemoryBytes !== undefined) engine.call('useGpuMemory', [options.gpuMemoryBytes]).catch(() => {});
  const delivery: Delivery = {
    routes: options.routes,
    patienceMs: 1000 * options.patienceS,
    cacheBytes: options.cacheBytes,
    down: options.link?.down.share.memory,
  };
  // If the thread has failed, the next call reports it.
  engine.call('useDelivery', [delivery]).catch(() => {});
  if (options.engine !== undefined) engine.call('useEngine', [options.engine]).catch(() => {});
  const trainer = new RemoteTrainer(engine);
  const exchange = new RemoteExchange(
    new ThreadClient(new URL('./exchange-thread', import.meta.url), 'exchange', undefined, THREAD_OPTIONS),
  );
  const receipts = new ReceiptFile(options.stateFolder);
  let folder: string | undefined;
  // An island with private data reveals its updates only to the host.
  const exchangesDirectly = options.listen !== undefined && options.data.kind !== 'own';
  let choice = options.engine;
  const { rules, devices } = options;
  let started: IslandSession | undefined;
  const suspension =
    rules &&
    devices &&
    new EngineSuspension({
      rules,
      suspend: () => engine.call('suspend', []),
      async resume() {
        const best = devices.best();
        choice = best?.engine ?? choice;
        if (best !== undefined) await engine.call('useEngine', [best.engine]);
        if (!(await engine.call<boolean>('resume', [best?.device]))) throw new StepInterrupted();
      },
      isPrepared: () => started?.isPrepared === true && !started.isAsked,
      hasWork: () => started?.isTraining === true && started.link === 'joined',
      nowMs: () => performance.now(),
      say: options.log,
    });
  if (suspension !== undefined) engine.call('useSuspension', [suspension.flag]).catch(() => {});
  const exited = new AbortController();
  const host: IslandPlatform = {
    name: options.name,
    identity: options.identity,
    invitation: options.invitation,
    software: options.software,
    threads: options.threads,
    engine: { device: options.device, onProcessor: cpuFallbackOperators(options.device) },
    get engineReport() {
      return engineReport;
    },
    get pyTorchDevice() {
      return choice?.kind === 'pytorch' ? choice.device : loop?.options.device;
    },
    async review(preview) {
      if (options.review === undefined) return loop?.review(preview.job);
      choice = await options.review(preview);
      await engine.call('useEngine', [choice]);
    },
    fetchBase: (offer) =>
      fetchBase(bases, offer, {
        fromHub: (source, from) => options.baseFromHub?.(source, from, options.link?.down),
        // A suspended engine opens its base again, when the user may have replaced the file.
        fromDisk: suspension === undefined ? options.baseFromDisk : undefined,
        quantization: choice?.kind === 'pytorch' ? choice.baseQuantization : undefined,
        isPaused: () => PAUSES_DOWNLOADS.includes(options.rules?.rest?.reason ?? ''),
        onBytes: options.onBytes,
        log: options.log,
        signal: exited.signal,
      }),
    stateFolder(run) {
      folder = options.stateFolder(run);
      return folder;
    },
    data: options.data.kind === 'own' ? { ...options.data, holdsOut: options.evaluates } : options.data,
    evaluates: options.evaluates && !isCapped,
    privacy,
    loop,
    // A loop has no step checks or hand-over, and checks its own memory.
    ...(loop === undefined && {
      answers: (run: string) => answerFiles(options.stateFolder(run)),
      paused: (run: string) => new PausedFiles(options.stateFolder(run)),
      requireMemory,
    }),
    openedSums: options.openedSums,
    role: options.role,
    exchangesDirectly,
    // A site with private data sends its updates to the host alone, and its audit log records whole transfers.
    get exchangesSlices() {
      return (options.data.kind !== 'own' || loop !== undefined) && slices.isUsable;
    },
    fetchesResult: options.fetchResult !== undefined,
    place: options.place,
    publicProfile: options.publicProfile,
    contract: options.contract,
    rules: suspension ?? rules,
    books: options.books,
    onJob: options.onJob,
    kind: (loop?.options.ranks ?? 1) > 1 ? 'cluster' : 'process',
    get upBitsPerS() {
      return options.link?.up.share.bitsPerS ?? null;
    },
    welcomed: (bytes) => options.link?.welcomed(bytes),
    keepReceipt(receipt, signature, host) {
      receipts.add({ ...receipt, signature, host });
      options.onReceipt?.(receipt);
    },
    nowMs: () => performance.now(),
    cpuS: totalCpuS,
    peakMemoryBytes: totalPeakMemoryBytes,
    loggingSteps: Number(process.env.HELIOTROPE_LOGGING_STEPS) || Infinity,
    trace: (span) => trace?.add(span),
    say: options.log,
  };
  const { over = (inner) => inner } = options;
  const bases = new BaseFiles(options.baseCache, options.log);
  const files = new FloatFiles();
  const sink = ({ kind }: Pick<Content, 'kind'>, bytes: number): Sink => {
    if (kind === 'base') return bases.make(bytes);
    const { runId } = session;
    if (kind !== 'global' || bytes < (minStoredBytes ?? defaultStoredBytes) || bytes % 4 !== 0 || runId === undefined)
      return new Uint8Array(bytes);
    return modelSink({ folder: options.stateFolder(runId), table: files.table }, bytes);
  };
  const slices = new SliceSession(exchange, sink, options.log);
  const { link } = options;
  const direct = !exchangesDirectly
    ? undefined
    : new ButterflyExchange({
        identity: options.identity,
        port: options.listen!,
        log: options.log,
        onBytes: (bytes) => options.onBytes?.(bytes),
        link,
        // `session` is declared below; this callback runs only after it has been created.
        globalOf: (fragment, version) => session.globalOf(fragment, version),
      });
  const openWire: OpenWire = (route, handlers) => openWebSocket(route, handlers, link?.down);
  const paused = (): PausedFiles | undefined =>
    session.runId === undefined || session.isPrepared ? undefined : new PausedFiles(options.stateFolder(session.runId));
  const own = new ReconnectingConnection({
    ...options,
    openWire,
    up: link?.up,
    sink,
    onSilent: () => void engine.call('dropDataConnections', []).catch(() => {}),
    onWelcome(message) {
      options.onWelcome?.(message);
      loop?.onWelcome(message);
      // The session reports an invalid message.
      minStoredBytes ??= orUndefined(() =>
        spillThreshold(readWelcome(message).welcome, options.routes, host.pyTorchDevice),
      );
    },
    bases: {
      tags: () => [...(paused()?.held() ?? []), ...bases.tags()],
      cached: (hash, bytes) =>
        paused()?.model(hash, () => sink({ kind: 'global' }, bytes)) ?? bases.cached(hash, bytes),
    },
    extend: butterflyExtension(direct),
    slices,
  });
  const connection = over(own);
  loop?.attach({ connection: own, slices, thread: loop.hasOwnModel ? undefined : engine });
  const session = new IslandSession(host, connection, trainer, exchange, loop?.begin.bind(loop));
  started = session;
  const suspensionTimer = suspension && setInterval(() => void suspension.tick(), 1_000);
  void devices?.improved.then(() => suspension?.restart());
  options.onSession?.(() => ({
    link: session.link,
    isTraining: session.isTraining,
    isRunPaused: session.isRunPaused,
    awaitsApproval: session.awaitsApproval,
    progress: session.progress,
    engine: engineReport,
    isSuspended: suspension?.isSuspended,
    obstacle: suspension?.obstacle,
  }));
  let ending: Ending | undefined;
  const leave = (): void =>
    session.leave(typeof options.signal.reason === 'string' ? options.signal.reason : 'stopped by its owner');
  options.signal.addEventListener('abort', leave);
  if (options.signal.aborted) leave();
  const allowSleep = keepAwakeWhile(() => session.isTraining && !host.rules?.rest, options.log);
  try {
    ending = await session.run();
    const own = ending === 'finished' && loop === undefined ? await trainer.keep() : null;
    if (own !== null)
      options.log(
        `personalized model (its last layer never left this machine): ${own} · heliotrope eval ${own} · heliotrope predict ${own} --data NEW_DATA`,
      );
    if (own !== null) options.onOwnModel?.(own);
    if (ending === 'finished' && session.resultOf !== undefined) {
      // The host writes the result after the islands disconnect, so do not reconnect meanwhile.
      connection.close();
      await options.fetchResult?.(session.resultOf);
    }
    return ending;
  } catch (error) {
    session.leave(leaveReason(error));
    throw error;
  } finally {
    exited.abort();
    allowSleep();
    started = undefined;
    clearInterval(suspensionTimer);
    options.signal.removeEventListener('abort', leave);
    connection.close();
    direct?.close();
    if (own.link !== undefined) link?.carried(own.link);
    if (!session.isAsked) reportWork(session.work, receipts.account, options.log);
    trace?.flush();
    await exchange.release();
    await trainer.release().catch(() => {});
    bases.close(ending === 'finished');
    files.close();
    if (ending === 'finished' && folder !== undefined) deletePieceCache(folder);
  }
}

/** Logs the work done and the location of the receipts. */
function reportWork(
  { steps, tokens, unit, computeS, isGenerating }: IslandSession['work'],
  receipts: ReceiptFile['account'],
  log: (sentence: string) => void,
): void {
  if (steps === 0) return;
  const number = (value: number): string => Math.round(value).toLocaleString('en-US');
  const done = isGenerating === true ? 'generated' : `trained ${number(steps)} step${steps === 1 ? '' : 's'} on`;
  log(`${done} ${number(tokens)} ${unit}, in ${number(computeS)} s of compute time`);
  if (receipts !== undefined)
    log(
      `the host signed ${number(receipts.count)} receipt${receipts.count === 1 ? '' : 's'} for this work: ${receipts.file}`,
    );
}
