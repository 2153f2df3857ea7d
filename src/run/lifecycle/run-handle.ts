import path from 'node:path';
import { energyPlanNotices } from '../../config/checks/energy-plan-checks.ts';
import { examplePrivacyNotices } from '../../config/checks/example-privacy.ts';
import { outerNotices } from '../../config/checks/outer-checks.ts';
import type { RunRecord } from '../../coordinator/events.ts';
import { allIslands } from '../../coordinator/roster.ts';
import { type Ending, RunServer } from '../../coordinator/server/server.ts';
import type { WorkerAggregation } from '../../coordinator/server/worker-aggregation.ts';
import type { RunSettings } from '../../coordinator/state.ts';
import { runStepOf } from '../../coordinator/state-machine.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { GivenRun } from '../../coordinator/store/postgres.ts';
import type { RunStore } from '../../coordinator/store/run-store.ts';
import { namedData } from '../../island/core/data-access.ts';
import { isWebFile, webFileOf } from '../../island/node/data/web-files.ts';
import type { LinkTurns } from '../../net/bandwidth-limiter.ts';
import { upCodecsOf } from '../../outer/up-codecs.ts';
import type { WebFile } from '../../protocol/delivery.ts';
import type { Identity } from '../../protocol/identity.ts';
import { isExternal } from '../../protocol/run-file/external.ts';
import { holdsOutOwn, isQuestion, unitOf } from '../../protocol/run-file/job.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { linkNotices } from '../../report/link-notice.ts';
import { privacyNotices } from '../../report/privacy-notices.ts';
import { questionNotices } from '../../report/question-text.ts';
import type { LiveRecord, ServeLine, Summary } from '../../report/records.ts';
import { byProduct } from '../../util/optional-output.ts';
import { VERSION } from '../../util/package.ts';
import { saveCheckpoint } from '../checkpoints/run-checkpoint.ts';
import { DeliveredShards } from '../data/delivered-shards.ts';
import { isAdminToken, removeLocalToken, writeLocalToken } from '../folder/admin-token.ts';
import { adminTokenOf, runIdentity } from '../folder/run-identity.ts';
import { runKeyOf } from '../folder/run-key.ts';
import { openStores } from '../folder/stores.ts';
import { brokenLinks, lastServed, type Served, standingLink } from '../network/addresses.ts';
import { lanHost } from '../network/lan-host.ts';
import type { HostPort } from '../network/port.ts';
import { frozenFile, type PreparedRun } from '../prepare/prepare-run.ts';
import { sharedJob } from '../prepare/shared-job.ts';
import { writeRecipients } from '../result/recipients.ts';
import { type BegunChecks, beginChecks } from '../verification/begin-checks.ts';
import { Checkpoints } from '../views/checkpoints.ts';
import { beginRun } from './begin-run.ts';
import { conclude } from './conclude.ts';
import { CostCounter, earlierCosts, hasCosts, type Since } from './costs.ts';
import { Journal } from './journal.ts';
import type { OpenedRun } from './open-run.ts';
import { recoverCosts } from './recovered-costs.ts';

/** How a host treats its runs. */
export interface LifeOptions {
  readonly gatherS: number;
  readonly leaseS: number;
  /** How long a database or blob store that is away is waited for. */
  readonly storePatienceS: number;
  /** Whether another host may have what this one lacks: then it is not waited for as long. */
  readonly isRoomElsewhere?: (() => boolean) | undefined;
  /** What all its runs together may send, where that has a cap. */
  readonly up?: LinkTurns | undefined;
  /** postgres://…; undefined: a database in the run's folder. */
  readonly store: string | undefined;
  /** s3://BUCKET/PREFIX; undefined: files in the run's folder. */
  readonly blobs: string | undefined;
  /** Where several hosts share their runs out: that this one has it. */
  readonly given?: (() => GivenRun | undefined) | undefined;
  /** Called before each checkpoint, when all that was merged until then is in the run's files. */
  readonly onWritten?: (() => Promise<void>) | undefined;
  /** Whether to be found on the local network, where it listens there. */
  readonly lan: boolean;
  readonly emit: (line: ServeLine) => void;
  /** Where its page is, for whoever started it. */
  readonly dashboard: (run: string) => string | null;
}

/** A run from when islands may come until it is over, or handed over to who hosts it next. */
export interface RunLife {
  readonly opened: OpenedRun;
  readonly server: RunServer;
  readonly store: RunStore;
  readonly blobs: BlobStore;
  readonly costs: CostCounter;
  readonly identity: Identity;
  readonly checkpoints: Checkpoints;
  readonly served: Served;
  /** A link that islands join with. */
  readonly invitation: string;
  /** The sites that were connected when the run finished, and said that they would download its result. */
  readonly resultFetchers: () => RunServer['resultFetchers'];
  /** Its summary; undefined when it was handed over. Rejects with what it failed of. */
  readonly over: Promise<Summary | undefined>;
  /** It stops with a checkpoint, and its islands end. */
  stop(): void;
  /** It ends here with the model and the report of now, and goes on where it is resumed: its islands wait. */
  interrupt(): void;
  /** It ends here in good order, and goes on where it is resumed. */
  handOver(): void;
  /** The same, and its islands train no step until then. */
  pause(): void;
  /** It ends here without a checkpoint: nothing was trained, and it begins again with other tensors. */
  discard(): void;
}

/** Parts that outlast the coordinator, or have to be closed after it. */
interface Parts extends Omit<RunLife, 'over' | 'stop' | 'interrupt' | 'handOver' | 'pause' | 'discard'> {
  readonly journal: Journal;
  readonly aggregation: WorkerAggregation;
  readonly shards: DeliveredShards | undefined;
  readonly checks: BegunChecks | undefined;
  readonly hide: (() => Promise<void>) | undefined;
  /** Tells whoever watches. */
  readonly say: (sentence: string) => void;
}

/** A store that is away for this host alone is left to another host after so long. */
const ALONE_MS = 60_000;
/** Whoever ends a run here is not kept by a store that is away. */
const LEAVING_MS = 5_000;

/** Hosts a run at a port. Its folder stays locked: whoever opened it lets it go. */
export async function beginLife(
  opened: OpenedRun,
  port: HostPort,
  since: Since,
  options: LifeOptions,
): Promise<RunLife> {
  const left = Promise.withResolvers<Leaving>();
  let leftMs = Number.POSITIVE_INFINITY;
  void left.promise.then(() => {
    leftMs = performance.now();
  });
  const isWorthIt = (waitedMs: number): boolean =>
    performance.now() - leftMs < LEAVING_MS && (waitedMs < ALONE_MS || options.isRoomElsewhere?.() !== true);
  const parts = await begin(opened, port, since, options, isWorthIt);
  return {
    ...parts,
    over: live(parts, left.promise),
    stop: () => parts.server.requestStop(),
    interrupt: () => left.resolve('interrupted'),
    pause: () => {
      parts.server.pause();
      left.resolve('handed-over');
    },
    handOver: () => left.resolve('handed-over'),
    discard: () => left.resolve('discarded'),
  };
}

async function begin(
  opened: OpenedRun,
  port: HostPort,
  since: Since,
  options: LifeOptions,
  isWorthIt: (waitedMs: number) => boolean,
): Promise<Parts> {
  const { prepared, folder, isResumed } = opened;
  const name = path.basename(folder);
  const run = runIdentity(prepared.job.name, folder);
  const identity = await runKeyOf(folder);
  const say = (sentence: string): void => options.emit({ kind: 'notice', sentence });
  const spent = hasCosts(folder) ? earlierCosts(folder, say) : await recoverCosts(folder);
  if (opened.secretsNotice !== undefined) say(opened.secretsNotice);
  const patience = { forMs: options.storePatienceS * 1000, say, isWorthIt };
  const { store, blobs } = await openStores(options, folder, run, patience, options.given?.());
  const settings = { ...settingsOf(prepared, options), awaitedIslands: opened.awaitedIslands };
  const begun = await beginRun({ prepared, folder, store, blobs, settings, resume: isResumed }).catch(
    async (error: unknown) => {
      await store.close().catch(() => {});
      throw error;
    },
  );
  const { state, recoveredMs, records, aggregation } = begun;
  const nowS = (): number => Date.now() / 1000;
  const emit = (record: LiveRecord): void => options.emit({ kind: 'record', record });
  const journal = await Journal.begin({ folder, store, records, emit, say, nowS });
  const served = port.served(run, name);
  const lan =
    options.lan && port.isOnNetwork
      ? await lanHost(identity, (tried) => options.emit({ kind: 'code', ...tried }))
      : undefined;
  const record = (each: RunRecord): void => journal.record(each, () => ({ sentBytes: 0, receivedBytes: 0 }));
  const checkpoints = new Checkpoints({ folder, prepared, store, blobs, record });
  const { job, preparation, dataFolder } = prepared;
  const shards =
    job.data.private || preparation.kind === 'external'
      ? undefined
      : new DeliveredShards({ job, preparation, dataFolder, folder: path.join(folder, 'delivery') }, say);
  // Islands that `train` starts read the files themselves.
  if (!port.isLocal) shards?.prepareAll();
  const checks = beginChecks({ run, prepared, folder, say });
  let resultFetchers: RunServer['resultFetchers'] = [];
  // Undefined while `begin` replays a run that had already finished; no site is connected then.
  let started: RunServer | undefined;
  const server: RunServer = RunServer.begin(
    {
      run,
      names: [name],
      job: sharedJob(job),
      data: shards,
      dataFiles: webFiles(job),
      preparation: JSON.stringify(prepared.preparation),
      base: frozenFile(prepared),
      settings,
      state,
      recoveredMs,
      aggregation,
      store,
      blobs,
      keepCheckpoints: prepared.job.checkpoints.keep,
      hostKey: identity.publicKey,
      sign: identity.sign,
      adminToken: adminTokenOf(folder),
      isAdminToken: (token, request) => isAdminToken(folder, token, request),
      version: VERSION,
      nowMs: () => performance.now(),
      nowS,
      earlierTraffic: spent?.traffic,
      earlierOthers: spent?.otherTraffic,
      earlierMachines: spent?.machines,
      hostCpuS: () => (spent?.cpuS ?? 0) + since.cpuS(),
      isLocal: port.isLocal,
      onFault: (error, place) => options.emit({ kind: 'fault', place, what: faultText(error) }),
      codes: lan?.server,
      checks: checks?.checks,
      up: options.up,
      onJoinRequest: (request) => options.emit({ kind: 'join-request', ...request }),
      onRecord: (record, trafficOf) => {
        journal.record(record, trafficOf);
        checkpoints.saw(record);
        // Islands are told next, and then disconnect.
        if (record.kind === 'phase' && record.phase === 'finished') resultFetchers = started?.resultFetchers ?? [];
      },
      onSave: async () => {
        // A replay begins from here: what was merged before is written down for good.
        await journal.flush();
        await options.onWritten?.().catch((error: unknown) => say(`The run's logs are not copied: ${String(error)}`));
        return saveCheckpoint(blobs, aggregation);
      },
    },
    port.listener,
  );
  started = server;
  const costs = new CostCounter(
    {
      folder,
      since,
      say,
      traffic: () => server.traffic,
      otherTraffic: () => server.otherTraffic,
      machines: () => server.machines,
    },
    spent,
  );
  journal.watch(() => ({
    islands: allIslands(server.state.islands),
    runStep: runStepOf(server.state),
    energy: server.energy,
    // What the coordinator received, islands have sent.
    sentBytes: [...server.traffic.values()].reduce((sum, { receivedBytes }) => sum + receivedBytes, 0),
    wallS: (spent?.wallS ?? 0) + (performance.now() - since.ms) / 1000,
  }));
  const broken = brokenLinks(lastServed(folder), served, prepared.job.name);
  if (broken !== undefined) say(broken);
  if (port.isAnnounced) removeLocalToken(folder);
  else writeLocalToken(folder);
  const invitation = await standingLink(folder, served, identity, state.revoked);
  const hide = lan?.begin(served);
  options.emit({
    kind: 'serving',
    invitation,
    code: lan?.code ?? null,
    dashboard: options.dashboard(name),
    port: port.listener.port,
    folder,
    isPrivate: job.data.private,
    isExternal: isExternal(job),
    islands: opened.awaitedIslands ?? prepared.job.islands,
    steps: prepared.job.stop.steps,
    fromStep: runStepOf(state),
    unit: unitOf(prepared.job),
    parameters: prepared.parameterCount,
    keptAs: opened.keptAs ?? null,
    notices: isQuestion(prepared.job)
      ? questionNotices(prepared.job)
      : [
          ...prepared.notices,
          ...outerNotices(prepared.job),
          ...linkNotices(prepared.job, prepared.fragments, options.up?.share.bitsPerS ?? null),
          ...privacyNotices(prepared.job, prepared.trainedCount),
          ...examplePrivacyNotices(prepared.job),
          ...energyPlanNotices(prepared.job, Date.now()),
        ],
  });
  return {
    opened,
    server,
    store,
    blobs,
    costs,
    identity,
    served,
    invitation,
    resultFetchers: () => resultFetchers,
    journal,
    aggregation,
    shards,
    checks,
    hide,
    checkpoints,
    say,
  };
}

/** Of data that are files of the web alone: islands may fetch them from there. */
function webFiles(job: Job): readonly WebFile[] | undefined {
  const named = namedData(job);
  return named.every(isWebFile) ? named.map(webFileOf) : undefined;
}

/** WebSocket close code after which islands reconnect (RFC 6455 registry). */
const SERVICE_RESTART = 1012;

/** How a run ends here that goes on elsewhere, or later. */
type Leaving = 'handed-over' | 'interrupted' | 'discarded';

async function live(parts: Parts, left: Promise<Leaving>): Promise<Summary | undefined> {
  const { opened, server, store, costs, journal, aggregation, shards, checks, hide, checkpoints } = parts;
  let isOver = false;
  const concluded = async (ending: Ending): Promise<Summary> => {
    const summary = await conclude(opened, server, await aggregation.takeResult(), ending, costs, parts.say);
    if (opened.prepared.job.data.private)
      await byProduct('the list of sites that may download the result', parts.say, () =>
        writeRecipients(opened.folder, server.state),
      );
    return summary;
  };
  try {
    const ending = await Promise.race([server.ended, left]).finally(() => checkpoints.close());
    isOver = typeof ending !== 'string';
    if (typeof ending === 'string') {
      if (ending === 'interrupted') await server.validateNewest();
      await (ending === 'discarded' ? server.close(SERVICE_RESTART) : server.suspend());
      costs.close();
      await journal.close();
      await store.close();
      if (ending !== 'interrupted') return undefined;
      return await concluded({ kind: 'end', status: 'interrupted', reason: 'its host was stopped' });
    }
    // Before whoever pays the islands asks what was found.
    await checks?.checks.finish();
    await server.lastWords();
    await server.close();
    await journal.close();
    await store.close();
    return await concluded(ending);
  } catch (error) {
    await server.close();
    await journal.close();
    // What it failed of may be this very store.
    await store.close().catch(() => {});
    throw error;
  } finally {
    removeLocalToken(opened.folder);
    costs.close();
    await shards?.close(isOver);
    await checks?.close(isOver);
    await hide?.();
    await aggregation.close();
  }
}

export const faultText = (error: unknown): string =>
  error instanceof Error ? (error.stack ?? error.message).split('\n').slice(0, 3).join(' ') : String(error);

export function settingsOf(
  { job, heldOutTokens, fragments }: PreparedRun,
  { gatherS, leaseS }: Pick<LifeOptions, 'gatherS' | 'leaseS'>,
): RunSettings {
  return {
    outer: job.outer,
    steps: job.stop.steps,
    tokensPerStep: tokensPerBatch(job),
    expectedIslands: job.islands,
    stop: job.stop,
    evaluation: {
      everyMerges: job.evaluation.everyMerges,
      parts: evaluationParts(job, heldOutTokens),
      own: holdsOutOwn(job),
    },
    checkpointEveryMerges: job.checkpoints.everyMerges,
    leaseMs: leaseS * 1000,
    gatherMs: gatherS * 1000,
    seed: job.seed,
    upCodecs: upCodecsOf(job.outer, fragments),
  };
}

/** Tokens, or examples, that a batch has at most. Of a loop that is the island's own nobody here knows it: more than this is in no step. */
function tokensPerBatch(job: Job): number {
  if (isExternal(job)) return job.model.tokensPerStep ?? 2 ** 24;
  // Of a question a site tells no more than that it has answered.
  if (isQuestion(job)) return 1;
  return job.batch * ('paths' in job.data ? job.context : 1);
}

/**
 * As many parts as islands, but none without a batch, and no more than can be compared in passing. An island that measures with a function of its own measures
 * all that it holds out at once.
 */
function evaluationParts(job: Job, heldOutTokens: number): number {
  if (isExternal(job)) return 1;
  if (isQuestion(job)) return 0;
  const batches = Math.floor(Math.min(job.evaluation.tokens, heldOutTokens) / tokensPerBatch(job));
  return Math.max(1, Math.min(MAX_PARTS, job.islands, batches));
}
const MAX_PARTS = 256;
