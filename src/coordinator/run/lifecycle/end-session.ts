/** Waits for the end of a run's session, writes its result, and closes its resources in order. */

import type { DeliveredShards } from '../../../data/preparation/delivered-shards.ts';
import { offersResult } from '../../../exchange/protocol/run-file/publish.ts';
import type { Say } from '../../../util/notices.ts';
import { tryOptionalOutput } from '../../../util/optional-output.ts';
import type { WorkerAggregation } from '../../aggregation/worker-aggregation.ts';
import type { Summary } from '../../report/summary.ts';
import type { OpenRlTask } from '../../rl/task.ts';
import type { Ending, RunServer } from '../../run-server.ts';
import type { BlobStore } from '../../store/blobs.ts';
import type { RunStore } from '../../store/run-store.ts';
import type { BestModel } from '../checkpoints/best-model.ts';
import type { Checkpoints } from '../checkpoints/live-checkpoints.ts';
import { readResult } from '../checkpoints/model-state.ts';
import type { StoredRestorePoints } from '../checkpoints/stored-restore-points.ts';
import { chooseResult } from '../faults/choose-result.ts';
import { reportUndecided } from '../faults/earlier-model.ts';
import { measureCandidate } from '../faults/measured-loss.ts';
import type { HubPusher } from '../publish/hub-pusher.ts';
import type { OfferedCheckpoints } from '../publish/offered-checkpoints.ts';
import { writeRecipients } from '../result/result-downloads.ts';
import type { Verification } from '../verification/start-verification.ts';
import { conclude } from './conclude.ts';
import type { CostCounter } from './costs.ts';
import type { Journal } from './journal.ts';
import type { OpenedRun } from './open-run.ts';

/** The coordinator, and the resources that must be closed after it. */
export interface SessionResources {
  readonly opened: OpenedRun;
  readonly server: RunServer;
  readonly store: RunStore;
  readonly blobs: BlobStore;
  readonly costs: CostCounter;
  readonly checkpoints: Checkpoints;
  readonly offered: OfferedCheckpoints;
  readonly pusher: HubPusher | undefined;
  readonly restorePoints: StoredRestorePoints;
  readonly journal: Journal;
  readonly aggregation: WorkerAggregation;
  readonly bestModel: BestModel;
  readonly shards: DeliveredShards | undefined;
  readonly checks: Verification | undefined;
  /** Cancels the hashing of the base. */
  readonly hashing: AbortController;
  readonly rl: OpenRlTask | undefined;
  /** Stops advertising the run on the local network. */
  readonly hide: (() => Promise<void>) | undefined;
  readonly say: Say;
}

/** WebSocket close code after which islands reconnect (RFC 6455 registry). */
const SERVICE_RESTART = 1012;

/** Ways in which a session ends while the run continues elsewhere or later. */
export type SessionEnd = 'handed-over' | 'interrupted' | 'paused' | 'discarded';

/** @returns the summary, or undefined if the session was handed over or discarded */
export async function runUntilEnded(
  parts: SessionResources,
  left: Promise<SessionEnd>,
  skipScoring: AbortSignal,
): Promise<Summary | undefined> {
  const { opened, server, store, costs, journal, aggregation, shards, checks, hide } = parts;
  let isOver = false;
  const concluded = async (ending: Ending): Promise<Summary> => {
    const kept = await chooseResult(
      server,
      opened.prepared,
      parts.bestModel,
      () => readResult(aggregation),
      (model) => measureCandidate(opened, model, parts.say, skipScoring),
    );
    await store.flush();
    const summary = await conclude(
      opened,
      server,
      kept,
      ending,
      costs,
      parts.say,
      async (result) => {
        // Before summary.json is written: a host that is killed during the push concludes and pushes again.
        if (result.status === 'finished') await parts.pusher?.pushResult(result, skipScoring);
        await store.close();
      },
      skipScoring,
      () => reportUndecided(opened, parts, server, kept, parts.say),
    );
    if (opened.prepared.job.data.private || offersResult(opened.prepared.job))
      await tryOptionalOutput('the list of sites that may download the result', parts.say, () =>
        writeRecipients(opened.folder, server.state),
      );
    return summary;
  };
  try {
    const ending = await Promise.race([server.ended, left]).finally(() => closeCheckpoints(parts));
    isOver = typeof ending !== 'string';
    if (typeof ending === 'string') {
      const savesModel = ending === 'interrupted' || ending === 'paused';
      if (savesModel) await server.validateNewest();
      if (ending === 'paused') server.pause();
      await (ending === 'discarded' ? server.close(SERVICE_RESTART) : server.suspend());
      costs.close();
      await journal.close();
      if (!savesModel) return await store.close().then(() => undefined);
      const reason = ending === 'paused' ? 'its host paused it' : 'its host was stopped';
      return await concluded({ kind: 'end', status: 'interrupted', reason });
    }
    // A run that was stopped or has failed still verifies, because the findings decide who is paid. Ending the session,
    // or stopping a run that already waits for the checks, leaves them to the resumed run.
    const leaving = new AbortController();
    void left.then(() => leaving.abort());
    if (server.state.verification === 'running') leaving.abort();
    await checks?.checks.steps.finish(leaving.signal);
    isOver = !leaving.signal.aborted;
    if (server.state.phase === 'finished') parts.restorePoints.dropAll();
    await server.awaitFinalReports();
    await server.close();
    await journal.close();
    const isUndone = ending.status === 'finished' && server.state.phase !== 'finished';
    return await concluded(isUndone ? { kind: 'end', status: 'interrupted', reason: 'false work was undone' } : ending);
  } catch (error) {
    await server.close();
    await journal.close();
    // The store itself may be the cause of the failure.
    await store.close().catch(() => {});
    throw error;
  } finally {
    parts.hashing.abort();
    costs.close();
    await shards?.close(isOver);
    await checks?.close(isOver);
    await parts.rl?.close();
    await hide?.();
    await aggregation.close();
  }
}

async function closeCheckpoints({ checkpoints, offered, pusher }: SessionResources): Promise<void> {
  offered.close();
  await Promise.all([pusher?.stop(), checkpoints.close()]);
  // The push has released its snapshot only now.
  await checkpoints.close();
}
