/**
 * Starts one session of a run. It opens the stores, restores the state, and connects the coordinator to the journal,
 * checkpoints, data shards, verification and cost counter. `end-session.ts` closes them.
 */

import path from 'node:path';
import { namedData } from '../../../data/loading/data-access.ts';
import { isWebFile, webFileOf } from '../../../data/loading/web-files.ts';
import { DeliveredShards } from '../../../data/preparation/delivered-shards.ts';
import type { BandwidthLimiter } from '../../../exchange/net/bandwidth-limiter.ts';
import type { WebFile } from '../../../exchange/protocol/delivery.ts';
import type { Identity } from '../../../exchange/protocol/identity.ts';
import { heldOutShare, sharesSteps, unitOf } from '../../../exchange/protocol/run-file/job.ts';
import { isMixture } from '../../../exchange/protocol/run-file/mixture.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import {
  defaultInvitationLink,
  hasSecureLinks,
  invalidatedLinksNotice,
  lastServed,
  type Served,
  writeServed,
} from '../../../host/listener/addresses.ts';
import { type LanHost, lanHost } from '../../../host/listener/lan-host.ts';
import type { HostPort } from '../../../host/listener/port.ts';
import { originOf } from '../../../host/listener/public-address.ts';
import type { HelioError } from '../../../util/errors.ts';
import type { Say } from '../../../util/notices.ts';
import { VERSION } from '../../../util/package.ts';
import type { Totals } from '../../api/run-totals.ts';
import { storedJobOf } from '../../config/run-file.ts';
import type { RunRecord } from '../../core/events.ts';
import { allIslands } from '../../core/membership/roster.ts';
import { runStepOf } from '../../core/state.ts';
import { mergedStepsOf } from '../../core/work/trained-work.ts';
import { faultText, type LiveRecord, type ServeLine } from '../../report/records.ts';
import type { Summary } from '../../report/summary.ts';
import { unusedWeightNotices } from '../../report/weighting-text.ts';
import { openRlTask } from '../../rl/task.ts';
import { adminTokenOf } from '../../run-folder/admin-token.ts';
import { issuedIn, revokeUnrecorded, voidedByRestore } from '../../run-folder/invitations-file.ts';
import { runIdentity } from '../../run-folder/run-identity.ts';
import { runKeyOf } from '../../run-folder/run-key.ts';
import { openStores } from '../../run-folder/stores.ts';
import { RunServer } from '../../run-server.ts';
import type { ServerOptions } from '../../server/options.ts';
import type { BlobStore } from '../../store/blobs.ts';
import type { AssignedRun } from '../../store/postgres.ts';
import type { RunStore } from '../../store/run-store.ts';
import { BestModel } from '../checkpoints/best-model.ts';
import { Checkpoints } from '../checkpoints/live-checkpoints.ts';
import { saveCheckpoint } from '../checkpoints/run-checkpoint.ts';
import { StoredRestorePoints } from '../checkpoints/stored-restore-points.ts';
import { measureReference } from '../faults/measured-loss.ts';
import type { WorkerPool } from '../merge-workers/pool.ts';
import { type OfferedBases, offerBases } from '../prepare/base-offer.ts';
import { settingsOf } from '../prepare/coordinator-settings.ts';
import { noticesOf } from '../prepare/notices.ts';
import { initialParameters } from '../prepare/parameters.ts';
import { sharedJob } from '../prepare/shared-job.ts';
import { siteSizeError } from '../prepare/site-size.ts';
import { HubPusher } from '../publish/hub-pusher.ts';
import { OfferedCheckpoints } from '../publish/offered-checkpoints.ts';
import { openTrackers, type Trackers } from '../trackers/trackers.ts';
import { startVerification } from '../verification/start-verification.ts';
import type { Verifiers } from '../verification/trusted/verifiers.ts';
import { countedSteps } from '../views/work.ts';
import { CostCounter, type CostOrigin, type Costs, earlierCosts, InitialTraffic } from './costs.ts';
import { runUntilEnded, type SessionEnd, type SessionResources } from './end-session.ts';
import { Journal } from './journal.ts';
import { type LoadedRunState, loadRunState } from './load-state.ts';
import type { OpenedRun } from './open-run.ts';
import { recoverCosts } from './recovered-costs.ts';

export interface StartRunOptions {
  readonly gatherS: number;
  /** Whether a run without islands waits for them, instead of failing after `gatherS`. */
  readonly waitsForIslands?: boolean | undefined;
  /** Whether one command has started the host and all its islands, as `train` does. */
  readonly hasLocalIslands?: boolean | undefined;
  /** Whether islands are rented. A new run then waits only briefly for those that the market cannot supply yet. */
  readonly rentsIslands?: boolean | undefined;
  /** A community job admits only the islands of its leases, so it gets no open invitation. */
  readonly isJob?: boolean;
  /** That brief wait, which also applies to a resumed run. Default: five minutes. */
  readonly briefGatherS?: number;
  readonly leaseS: number;
  /** How long to retry an unavailable database or blob store. */
  readonly storePatienceS: number;
  /** Whether another host could take over the run. If so, an unavailable store is retried for less time. */
  readonly isRoomElsewhere?: (() => boolean) | undefined;
  /** Upload bandwidth limiter shared by all of the host's runs. */
  readonly up?: BandwidthLimiter | undefined;
  /** Database URL (postgres://…). Defaults to SQLite in the run's folder. */
  readonly store: string | undefined;
  /** Blob store URL (s3://BUCKET/PREFIX). Defaults to files in the run's folder. */
  readonly blobs: string | undefined;
  /** Processes on other machines that hold the weights and merge. Default: threads of this process. */
  readonly workerPool?: WorkerPool | undefined;
  /** In a cluster, the term (fencing token) under which this host owns the run. */
  readonly given?: (() => AssignedRun | undefined) | undefined;
  /** Called before each checkpoint, once all earlier merges are in the run's log files. */
  readonly onWritten?: (() => Promise<void>) | undefined;
  /** The host's trusted verifiers, which recompute checks in its place. */
  readonly verifiers?: Verifiers | undefined;
  /** Whether to advertise the run on the local network, if the host listens there. */
  readonly lan: boolean;
  readonly emit: (line: ServeLine) => void;
  /** Creates a dashboard link for the operator. */
  readonly dashboard: (run: string) => string | null;
}

/** A live run, from when islands can join until it ends or is handed over to another process. */
export interface RunHandle {
  readonly opened: OpenedRun;
  readonly server: RunServer;
  readonly store: RunStore;
  readonly blobs: BlobStore;
  readonly costs: CostCounter;
  readonly identity: Identity;
  readonly checkpoints: Checkpoints;
  readonly offered: OfferedCheckpoints;
  readonly restorePoints: StoredRestorePoints;
  readonly served: Served;
  /** Empty for a community job. */
  readonly invitation: string;
  /** The federation sites that were connected when the run finished and that will download its result. */
  readonly resultFetchers: () => RunServer['resultFetchers'];
  /** Resolves with the summary, or with undefined after a handover. Rejects if the run fails. */
  readonly over: Promise<Summary | undefined>;
  /** Stops the run with a checkpoint. The islands exit. */
  stop(): void;
  /** Ends this session and writes the current model and report. The islands wait for the run to be resumed. */
  interrupt(): void;
  /** Ends this session cleanly, so that another process can resume the run. */
  handOver(): void;
  /** Like {@link interrupt}, but the islands also stop training until the run is resumed. */
  pause(): void;
  /** Ends this session without a checkpoint. Used before any training, to restart with different tensors. */
  discard(): void;
}

type Parts = SessionResources &
  Omit<RunHandle, 'over' | 'stop' | 'interrupt' | 'handOver' | 'pause' | 'discard'> & {
    readonly trackers: Trackers | undefined;
  };

/** If another host has capacity, an unavailable store is retried only this long before the run is released. */
const STORE_FAILOVER_MS = 60_000;
/** During shutdown, an unavailable store is retried only this long. */
const SHUTDOWN_RETRY_MS = 5_000;

/** Starts hosting a run on a port. The caller remains responsible for unlocking its folder. */
export async function startRun(
  opened: OpenedRun,
  port: HostPort,
  since: CostOrigin,
  options: StartRunOptions,
): Promise<RunHandle> {
  const left = Promise.withResolvers<SessionEnd>();
  // Scoring tasks can take long, so any request to end the session cancels it.
  const scoring = new AbortController();
  let leftMs = Number.POSITIVE_INFINITY;
  void left.promise.then(() => {
    leftMs = performance.now();
    scoring.abort();
  });
  const isWorthIt = (waitedMs: number): boolean =>
    performance.now() - leftMs < SHUTDOWN_RETRY_MS &&
    (waitedMs < STORE_FAILOVER_MS || options.isRoomElsewhere?.() !== true);
  const session = await restoreSession(opened, port, options, isWorthIt);
  const parts = await openParts(session, since);
  const over = runUntilEnded(parts, left.promise, scoring.signal).then((summary) => {
    if (session.started.refusal !== undefined) throw session.started.refusal;
    return summary;
  });
  return {
    ...parts,
    over: parts.trackers?.closeAfter(over) ?? over,
    stop: () => {
      scoring.abort();
      parts.server.requestStop();
    },
    interrupt: () => left.resolve('interrupted'),
    pause: () => left.resolve('paused'),
    handOver: () => left.resolve('handed-over'),
    discard: () => left.resolve('discarded'),
  };
}

/** A session's inputs, its stores, and the state that was restored from them. */
interface Session
  extends Pick<Parts, 'opened' | 'identity' | 'store' | 'blobs' | 'journal' | 'trackers' | 'rl' | 'say'>,
    LoadedRunState {
  readonly port: HostPort;
  readonly options: StartRunOptions;
  /** The folder's name, and the run's ID. */
  readonly name: string;
  readonly run: string;
  readonly settings: ServerOptions['settings'];
  /** The costs of the earlier sessions. */
  readonly earlier: Costs | undefined;
  readonly tellOperator: (sentence: string) => void;
  readonly started: {
    /** Absent until the coordinator has replayed its log. No island is connected before that. */
    server?: RunServer;
    /** Why the run was stopped before it trained. */
    refusal?: HelioError;
  };
}

/** The parts that the coordinator calls. */
interface Services
  extends Pick<Parts, 'checkpoints' | 'bestModel' | 'shards' | 'restorePoints' | 'hashing' | 'checks'> {
  readonly bases: OfferedBases;
  readonly writeLogs: () => Promise<void>;
}

const nowS = (): number => Date.now() / 1000;

async function openParts(session: Session, since: CostOrigin): Promise<Parts> {
  const { opened, port, options, identity, store, blobs, journal, trackers, aggregation, rl, say } = session;
  const { folder, prepared } = opened;
  const served = port.served(session.run, session.name);
  const lan =
    options.lan && port.isOnNetwork
      ? await lanHost(identity, (tried) => options.emit({ kind: 'code', ...tried }), folder)
      : undefined;
  const services = await openServices(session);
  const { checkpoints, bestModel, restorePoints, shards, checks, hashing } = services;
  const initialTraffic = new InitialTraffic(session.earlier);
  const { server, resultFetchers } = startCoordinator(session, services, since, initialTraffic, lan);
  restorePoints.attach(server.rollback);
  applyRevocations(session, server);
  const costs = countCosts(session, server, since, initialTraffic);
  const { invitation, hide } = await announce(session, served, lan);
  const { job, parameterCount: parameters } = prepared;
  const readPublish = () => storedJobOf(folder).publish;
  const hub = options.isJob ? undefined : job.publish?.hub;
  const pusher = hub && new HubPusher({ folder, job, readPublish, parameters, checkpoints, say });
  return {
    ...{ opened, identity, store, blobs, journal, trackers, aggregation, rl, say },
    ...{ checkpoints, bestModel, restorePoints, shards, checks, hashing },
    ...{ server, resultFetchers, costs, served, invitation, hide, pusher },
    offered: new OfferedCheckpoints(checkpoints, say),
  };
}

/** @param isWorthIt whether an unavailable store is still retried */
async function restoreSession(
  opened: OpenedRun,
  port: HostPort,
  options: StartRunOptions,
  isWorthIt: (waitedMs: number) => boolean,
): Promise<Session> {
  const { prepared, folder, isResumed } = opened;
  const name = path.basename(folder);
  const run = runIdentity(prepared.job.name, folder);
  const identity = await runKeyOf(folder);
  const say: Say = (sentence, code) => options.emit({ kind: 'notice', sentence, ...(code && { code }) });
  const tellOperator = (sentence: string): void => say(sentence, 'operator-only');
  const rl = await openRlTask(prepared, say);
  const earlier = earlierCosts(folder, tellOperator) ?? (await recoverCosts(folder, tellOperator));
  if (opened.secretsNotice !== undefined) tellOperator(opened.secretsNotice);
  const patience = { forMs: options.storePatienceS * 1000, say: tellOperator, isWorthIt };
  const { store, blobs } = await openStores(options, folder, run, patience, options.given?.());
  const isOpen = options.hasLocalIslands !== true;
  const settings = {
    ...settingsOf(prepared, { ...options, isOpen }),
    awaitedIslands: rl ? undefined : opened.awaitedIslands,
  };
  // A host on a network may also run one island, as a home does.
  const localIslands = port.isOnNetwork ? 1 : prepared.job.islands;
  const loaded = await loadRunState({
    prepared,
    folder,
    store,
    blobs,
    settings,
    resume: isResumed,
    localIslands,
    workers: options.workerPool?.placesFor(prepared),
    say,
  }).catch(async (error: unknown) => {
    await store.close().catch(() => {});
    throw error;
  });
  const { state, records } = loaded;
  const trackers = await openTrackers({ job: prepared.job, folder, run, isJob: options.isJob, state, records, say });
  const started: Session['started'] = {};
  const emit = (record: LiveRecord): void => {
    trackers?.take(record);
    const counted =
      record.kind === 'merge' && started.server ? { mergedSteps: mergedStepsOf(started.server.state) } : {};
    options.emit({ kind: 'record', record: { ...record, ...counted } });
  };
  const journal = await Journal.begin({ folder, store, records, emit, say: tellOperator, nowS });
  return {
    ...loaded,
    ...{ opened, port, options, name, run, identity, settings, earlier, started },
    ...{ store, blobs, journal, trackers, rl, say, tellOperator },
  };
}

async function openServices(session: Session): Promise<Services> {
  const { port, options, name, run, settings, state, store, blobs, aggregation, journal, rl, say, tellOperator } =
    session;
  const { prepared, folder } = session.opened;
  const record = (each: RunRecord): void => journal.record(each, () => ({ sentBytes: 0, receivedBytes: 0 }));
  const checkpoints = new Checkpoints({ folder, prepared, store, blobs, record });
  const bestModel = new BestModel(store, blobs, aggregation);
  // The previous process may have been killed between logging a validation and ranking its weights.
  const { best, fallback = null } = state.divergence ?? {};
  if (best !== undefined) await bestModel.rankCandidate(best, fallback);
  const { job, preparation, dataFolder } = prepared;
  const shards =
    job.data.private || rl !== undefined || preparation.kind === 'external'
      ? undefined
      : new DeliveredShards({ job, preparation, dataFolder, folder: path.join(folder, 'delivery') }, say, store);
  // Islands started by `train` read the data files directly.
  if (!port.isLocal) shards?.prepareAll();
  const writeLogs = async (): Promise<void> => {
    await journal.flush();
    await options
      .onWritten?.()
      .catch((error: unknown) => tellOperator(`Could not replicate the run's logs: ${String(error)}`));
  };
  const restorePoints = await StoredRestorePoints.open({
    ...{ settings, store, blobs, aggregation },
    record(rollback) {
      record(rollback);
      return writeLogs();
    },
  });
  const hashing = new AbortController();
  const bases = offerBases(prepared, hashing.signal);
  const trusted =
    shards && options.verifiers?.offer({ name, prepared, base: bases.offered, say, ended: hashing.signal });
  const checks = startVerification({
    run,
    prepared,
    folder,
    say,
    data: shards,
    restorePoints,
    trusted,
    fail: (error) => session.started.server?.fail(error),
  });
  return { checkpoints, bestModel, shards, restorePoints, hashing, checks, bases, writeLogs };
}

function startCoordinator(
  session: Session,
  { checkpoints, bestModel, shards, restorePoints, checks, bases, writeLogs }: Services,
  since: CostOrigin,
  initialTraffic: InitialTraffic,
  lan: LanHost | undefined,
): Pick<Parts, 'server' | 'resultFetchers'> {
  const { port, options, name, run, identity, settings, earlier, started, say } = session;
  const { state, recoveredMs, aggregation, store, blobs, journal, rl } = session;
  const { prepared, folder } = session.opened;
  const { job } = prepared;
  let resultFetchers: RunServer['resultFetchers'] = [];
  let hasMerged = false;
  const server: RunServer = RunServer.begin(
    {
      run,
      names: [name],
      job: sharedJob(job),
      data: shards,
      dataFiles: webFiles(job),
      preparation: JSON.stringify(prepared.preparation),
      base: bases.offered?.payload ?? null,
      baseOffer: bases.offered?.offer,
      expandedBase: bases.expandedBase,
      settings,
      state,
      recoveredMs,
      aggregation,
      store,
      blobs,
      bestModel,
      validateOnHost: () => measureReference(prepared, aggregation),
      recover: () => restorePoints.recover(server.state, () => initialParameters(prepared)),
      keepCheckpoints: prepared.job.checkpoints.keep,
      hostKey: identity.publicKey,
      sign: identity.sign,
      isVoided: voidedByRestore(folder),
      adminToken: adminTokenOf(folder),
      version: VERSION,
      nowMs: () => performance.now(),
      nowS,
      earlierTraffic: earlier?.traffic,
      earlierOthers: earlier?.otherTraffic,
      earlierMachines: earlier?.machines,
      hostCpuS: () => (earlier?.cpuS ?? 0) + since.cpuS(),
      isLocal: port.isLocal,
      onFault: (error, place) => options.emit({ kind: 'fault', place, what: faultText(error) }),
      onNotice: (sentence) => options.emit({ kind: 'notice', sentence, isDetail: true }),
      codes: lan?.server,
      checks: checks?.checks,
      finishChecks: checks && ((signal) => checks.checks.steps.finish(signal)),
      rl,
      up: options.up,
      onJoinRequest: (request) => options.emit({ kind: 'join-request', ...request }),
      onRecord: (record, trafficOf) => {
        journal.record(record, trafficOf);
        checkpoints.saw(record);
        initialTraffic.saw(record, trafficOf);
        if (record.kind === 'merge' && !hasMerged && started.server !== undefined) {
          hasMerged = true;
          const names = allIslands(started.server.state.islands).map(({ name }) => name);
          for (const notice of unusedWeightNotices(job, names)) say(notice);
        }
        const refusal = record.kind === 'examples' && !hasMerged && siteSizeError(prepared, record);
        if (refusal && started.refusal === undefined) {
          started.refusal = refusal;
          // The sites must exit: one that waited for the resumed run would keep the short learning rate schedule.
          queueMicrotask(() => server.requestStop());
        }
        // Captured here, because islands disconnect as soon as they learn that the run has finished.
        if (record.kind === 'phase' && record.phase === 'finished')
          resultFetchers = started.server?.resultFetchers ?? [];
      },
      onSave: async () => {
        // Recovery starts at this checkpoint, so earlier merges must be in the logs first.
        await writeLogs();
        return saveCheckpoint(blobs, aggregation);
      },
    },
    port.listener,
  );
  started.server = server;
  return { server, resultFetchers: () => resultFetchers };
}

/** Runs before the first request, so that a machine that lost its access while the run was stopped gets nothing. */
function applyRevocations({ opened: { folder }, options, state }: Session, server: RunServer): void {
  revokeUnrecorded(
    folder,
    allIslands(server.state.islands).flatMap(({ invitation }) => invitation ?? []),
  );
  for (const { id, by, isRevoked = false } of issuedIn(folder).values()) {
    // Version 0.4.0 wrote a job's open invitation to the server's log.
    const isLeaked = options.isJob === true && by === 'serve';
    if ((isRevoked || isLeaked) && state.revoked?.[id] !== true) server.revoke(id, isRevoked);
  }
}

/** Starts the cost counter, and gives the journal and the trackers the run's totals. */
function countCosts(
  { opened: { folder }, earlier, journal, trackers, tellOperator }: Session,
  server: RunServer,
  since: CostOrigin,
  initialTraffic: InitialTraffic,
): CostCounter {
  const costs = new CostCounter(
    {
      folder,
      since,
      say: tellOperator,
      traffic: () => server.traffic,
      otherTraffic: () => server.otherTraffic,
      machines: () => server.machines,
      initialBytes: initialTraffic.bytes,
    },
    earlier,
  );
  const totals = (): Totals => ({
    islands: allIslands(server.state.islands),
    runStep: runStepOf(server.state),
    energy: server.energy,
    // Bytes received by the coordinator are bytes sent by islands.
    sentBytes: [...server.traffic.values()].reduce((sum, { receivedBytes }) => sum + receivedBytes, 0),
    wallS: (earlier?.wallS ?? 0) + (performance.now() - since.ms) / 1000,
  });
  journal.watch(totals);
  trackers?.watch(() => server.state, totals);
  return costs;
}

/** Writes the run's address and invitation, advertises it on the local network, and emits the `serving` line. */
async function announce(
  { opened, port, options, name, identity, settings, state, say, tellOperator }: Session,
  served: Served,
  lan: LanHost | undefined,
): Promise<Pick<Parts, 'invitation' | 'hide'>> {
  const { prepared, folder } = opened;
  const { job } = prepared;
  const broken = invalidatedLinksNotice(lastServed(folder), served, job.name);
  if (broken !== undefined) tellOperator(broken);
  if (options.isJob) writeServed(folder, served);
  const invitation = options.isJob ? '' : await defaultInvitationLink(folder, served, identity, state.revoked);
  const hide = lan?.begin(served);
  options.emit({
    kind: 'serving',
    invitation,
    code: lan?.code ?? null,
    dashboard: options.dashboard(name),
    port: port.listener.port,
    folder,
    isPrivate: job.data.private,
    ...(settings.open?.refusesLocalData && { refusesLocalData: true }),
    isExternal: runKindOf(job).name === 'external',
    islands: opened.awaitedIslands ?? job.islands,
    steps: job.stop.steps,
    ...(sharesSteps(job) && { sharedAmong: job.islands }),
    fromStep: runStepOf(state),
    work: countedSteps(job, mergedStepsOf(state)),
    unit: unitOf(job),
    parameters: prepared.parameterCount,
    keptAs: opened.keptAs ?? null,
    notices: [
      ...(prepared.chosen === undefined ? [] : [prepared.chosen]),
      ...noticesOf(prepared, options.up?.share.bitsPerS ?? null),
    ],
  });
  if (!options.isJob && job.publish?.page !== undefined)
    say(`public page: ${originOf(served.addresses[0]!, hasSecureLinks(served))}/public/${name}`);
  return { invitation, hide };
}

/** The data's URLs, if all data files are on the web. Islands may then download and split them. */
function webFiles(job: Job): readonly WebFile[] | undefined {
  const named = namedData(job);
  return named.every(isWebFile) && heldOutShare(job) > 0 && !isMixture(job) ? named.map(webFileOf) : undefined;
}
