import { statSync } from 'node:fs';
import path from 'node:path';
import type { Checkpoint } from '../../../api/schemas/history.ts';
import type { IslandView, Site } from '../../../api/schemas/islands.ts';
import { NO_PROGRESS } from '../../../exchange/protocol/messages.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { type ExplainedStatus, explainedStatus } from '../../../exchange/protocol/status.ts';
import { type Replayed, type ReplayedIsland, replayMetricsLog } from '../../../migrations/metrics-log.ts';
import { HelioError } from '../../../util/errors.ts';
import { RUN_IS_OVER } from '../../api/island-status.ts';
import { meanLoss } from '../../api/run-totals.ts';
import { storedJobOf } from '../../config/run-file.ts';
import { totalProgress } from '../../core/membership/membership.ts';
import { isOver } from '../../core/state.ts';
import type { SiteQuality } from '../../core/validation/site-quality.ts';
import { islandShare, type RunEnergy, runEnergy } from '../../features/energy/run-energy.ts';
import { savedModelNotices } from '../../report/saved-model-text.ts';
import { readStoredCosts, type StoredCosts } from '../../run-folder/costs-file.ts';
import { resumeCommand } from '../../run-folder/resume-command.ts';
import { isHosted } from '../../run-folder/run-lock.ts';
import { type EndedSummary, readSummary } from '../../run-folder/summary-file.ts';
import type { Machine } from '../../server/peer.ts';
import { readStore, type StoredHistory } from '../../store/read-only.ts';
import { generatesText } from '../checkpoints/checkpoint-card.ts';
import { checkpointsIn } from '../checkpoints/live-checkpoints.ts';
import { hasModel } from '../checkpoints/trained-model.ts';
import { homeOf } from './home-days.ts';
import { machineOf, publicProfilesOf } from './islands.ts';
import type { IslandHome, RunNow, RunSource } from './run-source.ts';
import { withMergedWork } from './work.ts';

/** Opens a run's folder read-only. @param hosted whether another process is hosting the run */
export async function openEndedRun(
  folder: string,
  hosted = isHosted(folder),
): Promise<RunSource & { close(): Promise<void> }> {
  const run = path.basename(folder);
  const file = storedJobOf(folder);
  const stored = await withTotals(readStore(path.join(folder, 'run.sqlite')));
  const summary = hosted ? undefined : await unlessOutdated(readSummary(folder), stored);
  const job = { ...file, sample: { ...file.sample, prompt: file.sample.prompt ?? summary?.samples?.prompt } };
  const costs = readStoredCosts<Machine>(folder);
  const startedAt = summary?.startedAt ?? costs.startedAt;
  const startedAtS = startedAt === undefined ? changedAtS(path.join(folder, 'run.yaml')) : Date.parse(startedAt) / 1000;
  const replayed =
    stored !== undefined && summary !== undefined
      ? undefined
      : await replayMetricsLog({
          folder,
          job,
          startedAtS,
          coordinatorCpuS: costs.cpuS ?? 0,
          isLocal: (summary?.energy?.parts.networkWh ?? 0) === 0,
        });
  const history = stored ?? replayed!.history;
  const machines = new Map(costs.machines ?? []);
  const islands =
    summary === undefined
      ? islandsOf(replayed!, job, machines, costs, hosted)
      : summary.islandDetails.map((each) => islandOf(each, summary, machines));
  const sites = sitesOf(
    summary?.islandDetails ?? [...replayed!.islands].map(([island, { measured }]) => ({ island, measured })),
  );
  const now: RunNow =
    summary === undefined
      ? unfinished(folder, replayed!, islands, job, startedAtS, hosted)
      : concluded(folder, summary, startedAtS, endedAtS(folder, summary), useOf(folder, job, summary));
  const refuse = (): never => {
    throw new HelioError(
      'HELIO-1006',
      `${run} is not hosted here, so this page is read-only.`,
      `To resume the run: \`${resumeCommand(folder)}\`.`,
    );
  };
  return {
    run,
    folder,
    job,
    parameters: summary?.parameters ?? 0,
    now: () => ({ ...now, ...(replayed?.damage.length ? { damage: replayed.damage } : {}) }),
    islands: () => withMergedWork(islands, summary?.work),
    sites: () => sites,
    publicProfiles: () => publicProfilesOf(machines),
    home: async (island): Promise<IslandHome | undefined> => homeOf(folder, island),
    history,
    checkpoints: () => checkpointsOf({ folder, job, summary, now, history }),
    model: async (checkpoint) => {
      if (checkpoint !== FINAL || !hasModel(folder))
        throw new HelioError(
          'HELIO-1005',
          `${run} has no checkpoint ${checkpoint}.`,
          'Request the list of checkpoints.',
        );
      return { folder, release: () => {} };
    },
    possible: () => [],
    act: async () => refuse(),
    invite: async () => refuse(),
    close: async () => {
      await stored?.close();
      await replayed?.history.close();
    },
  };
}

/** A run that was resumed keeps the summary of its earlier end until it ends again. */
async function unlessOutdated(
  summary: EndedSummary | undefined,
  history: StoredHistory | undefined,
): Promise<EndedSummary | undefined> {
  const [phase] = (await history?.records({ kinds: ['phase'], most: 1 })) ?? [];
  const [merge] = (await history?.records({ kinds: ['merge', 'rollback'], most: 1 })) ?? [];
  const isUnfinished = phase?.record.kind === 'phase' && !isOver(phase.record.phase);
  const isFurther = merge?.record.kind === 'merge' && merge.record.runStep > (summary?.steps ?? 0);
  return isUnfinished && isFurther ? undefined : summary;
}

const changedAtS = (file: string): number => statSync(file).mtimeMs / 1000;

const endedAtS = (folder: string, { simulated }: EndedSummary): number =>
  simulated === undefined ? changedAtS(path.join(folder, 'summary.json')) : Date.parse(simulated.endedAt) / 1000;

/** Returns undefined for a store without run-level series, which earlier versions did not write. */
async function withTotals(stored: StoredHistory | undefined): Promise<StoredHistory | undefined> {
  if (stored === undefined) return undefined;
  const query = { names: ['wallS'], islands: [''], fromS: 0, toS: Number.MAX_SAFE_INTEGER, resolutionS: 600 } as const;
  try {
    if ((await stored.series(query)).length > 0) return stored;
  } catch {
    // The store is damaged or from another version. The log files have the same information.
  }
  await stored.close();
  return undefined;
}

/** Checkpoint ID of a finished run's model. */
const FINAL = 'final';

async function checkpointsOf({
  folder,
  job,
  summary,
  now,
  history,
}: Pick<RunSource, 'folder' | 'job' | 'history'> & {
  readonly summary: EndedSummary | undefined;
  readonly now: RunNow;
}): Promise<readonly Checkpoint[]> {
  const earlier = await checkpointsIn(history, () => []);
  if (!hasModel(folder)) return earlier;
  const isLanguage = generatesText(folder, job) && runKindOf(job).name !== 'external';
  const { prompt = '' } = job.sample;
  const text = summary?.samples?.after.slice(prompt.length);
  const finalStep = summary?.diverged?.keptStep ?? now.bestStep ?? now.runStep;
  const last = earlier.find(({ runStep }) => runStep === finalStep);
  return [
    {
      id: FINAL,
      atS: now.endedAtS,
      runStep: finalStep,
      validationLoss: now.validationLoss,
      formats: isLanguage && job.model.tensors === undefined ? ['hf', 'gguf'] : ['hf'],
      sample: text === undefined ? (last?.sample ?? null) : { prompt, text },
    },
    // The last checkpoint is the same as the final model.
    ...earlier.filter((checkpoint) => checkpoint !== last),
  ];
}

/** A command to try out the model. Null after a simulation, which produces no model. */
function useOf(folder: string, job: Job, { simulated }: EndedSummary): string | null {
  if (simulated !== undefined) return null;
  const writes = generatesText(folder, job);
  const generates = job.sample.chat === true ? 'chat' : 'sample';
  const command = runKindOf(job).name === 'external' ? 'export' : writes ? generates : 'eval';
  return `heliotrope ${command} ${path.basename(folder)}`;
}

function concluded(
  folder: string,
  summary: EndedSummary,
  startedAtS: number,
  endedAtS: number,
  use: string | null,
): RunNow {
  const { status, reason, islands } = summary;
  const modelNotices = savedModelNotices(summary);
  return {
    state: status,
    standing: {
      state: status,
      reason: 'run-is-over',
      next: { what: status === 'interrupted' ? 'The run can be resumed where it stopped.' : reason, atS: null },
      fix:
        status === 'finished'
          ? use
          : status === 'failed' && summary.diverged !== undefined
            ? null
            : resumeCommand(folder),
    },
    startedAtS,
    endedAtS,
    runStep: summary.steps,
    ...(summary.checkpointStep !== undefined && { trainedStep: summary.checkpointStep }),
    ...(summary.best && { bestStep: summary.best.step }),
    islands: { training: 0, away: 0, joining: 0, gone: islands },
    validationLoss: summary.validationLoss.after,
    ...(summary.isLossUnconfirmed && { isLossUnconfirmed: true }),
    ...(modelNotices.length > 0 && { modelNotices: [...modelNotices] }),
    trainingLoss: summary.trainingLoss ?? null,
    ...(summary.tasks === undefined ? {} : { tasks: summary.tasks }),
    accuracy: summary.accuracy?.after ?? null,
    ...(summary.metrics === undefined ? {} : { metrics: summary.metrics }),
    ...(summary.metricsNotice === undefined ? {} : { metricsNotice: summary.metricsNotice }),
    tokens: summary.tokens,
    ...(summary.work && { work: summary.work }),
    tokensPerS: null,
    wallS: summary.wallS,
    merges: summary.merges,
    nextMergeStep: null,
    endsAtS: null,
    bytes: {
      sentPerIsland: summary.bytesPerIsland,
      initialPerIsland: summary.bytesPerIslandInitial,
      dataParallelPerIsland: summary.bytesPerIslandDataParallel,
    },
    energy: summary.energy ?? null,
    joinRequests: [],
    ...(summary.suspensions && { suspensions: summary.suspensions }),
    invitation: null,
    onlyHere: null,
  };
}

const sitesOf = (
  islands: readonly { readonly island: string; readonly measured?: SiteQuality | undefined }[],
): readonly Site[] =>
  islands.flatMap(({ island, measured }) => (measured === undefined ? [] : [{ island, ...measured }]));

function islandOf(
  { island, steps, tokens, computeS, exchangeS, waitS, evaluateS, ...rest }: EndedSummary['islandDetails'][number],
  { tokens: all }: EndedSummary,
  machines: ReadonlyMap<string, Machine>,
): IslandView {
  return {
    island,
    status: 'gone',
    standing: RUN_IS_OVER,
    ...machineOf(machines.get(island)),
    step: steps,
    tokens,
    tokensPerS: null,
    share: all === 0 ? 0 : tokens / all,
    sentBytes: rest.sentBytes,
    receivedBytes: rest.receivedBytes,
    timeS: { compute: computeS, exchange: exchangeS, wait: waitS, evaluate: evaluateS },
    energy: rest.energy ?? islandShare({ progress: { ...NO_PROGRESS, cpuS: rest.cpuS }, past: null }, NO_FACTORS),
  };
}

/** Summaries of earlier versions have no per-island energy. */
const NO_FACTORS = { wattsPerCore: 0, intensityGPerKWh: 0 };

/** The islands of a run without a summary, from its records. If `hosted` elsewhere, they keep their last status. */
function islandsOf(
  { islands }: Replayed,
  job: Job,
  machines: ReadonlyMap<string, Machine>,
  { traffic = [] }: StoredCosts<Machine>,
  hosted: boolean,
): readonly IslandView[] {
  const bytes = new Map(traffic);
  const tokensOf = (island: ReplayedIsland): number => totalProgress(island)?.tokens ?? 0;
  const all = [...islands.values()].reduce((sum, island) => sum + tokensOf(island), 0);
  return [...islands].map(([name, island]) => {
    const total = totalProgress(island) ?? NO_PROGRESS;
    return {
      island: name,
      ...(hosted
        ? {
            status: island.status,
            standing: { state: island.status, reason: 'hosted-elsewhere', next: null, fix: null },
          }
        : {
            status: 'gone' as const,
            standing: explainedStatus('gone', 'coordinator-restarted', 'The island continues when the run is resumed.'),
          }),
      ...machineOf(machines.get(name)),
      step: total.step,
      tokens: total.tokens,
      tokensPerS: null,
      share: all === 0 ? 0 : total.tokens / all,
      // The coordinator counts traffic from its own side, so swap the directions.
      sentBytes: bytes.get(name)?.receivedBytes ?? island.sentBytes,
      receivedBytes: bytes.get(name)?.sentBytes ?? island.receivedBytes,
      timeS: {
        compute: total.computeS,
        exchange: total.exchangeS,
        wait: total.waitS,
        evaluate: total.evaluateS,
      },
      energy: islandShare(island, job.energy),
    };
  });
}

function unfinished(
  folder: string,
  replayed: Replayed,
  islands: readonly IslandView[],
  job: Job,
  startedAtS: number,
  hosted: boolean,
): RunNow {
  const energy: RunEnergy = runEnergy(
    { islands: replayed.islands.values(), coordinatorCpuS: 0, networkBytes: 0 },
    job.energy,
  );
  const phase = replayed.phase?.phase ?? 'gathering';
  const runStatus: ExplainedStatus = hosted
    ? {
        state: phase,
        reason: 'hosted-elsewhere',
        next: { what: 'Another process hosts this run. Its dashboard shows live progress.', atS: null },
        fix: `heliotrope status ${path.basename(folder)}`,
      }
    : {
        state: 'suspended',
        reason: 'host-ended',
        next: { what: 'The run continues where it stopped when it is resumed.', atS: null },
        fix: resumeCommand(folder),
      };
  const sent = islands.reduce((sum, island) => sum + island.sentBytes + island.receivedBytes, 0);
  return {
    state: hosted ? phase : 'suspended',
    standing: runStatus,
    startedAtS,
    endedAtS: hosted ? null : startedAtS + replayed.wallS,
    runStep: replayed.runStep,
    mergedSteps: replayed.mergedSteps,
    islands: countsOf(islands),
    validationLoss: replayed.validation?.loss ?? null,
    trainingLoss: meanLoss([...replayed.islands.values()]),
    accuracy: replayed.validation?.accuracy ?? null,
    tokens: islands.reduce((sum, { tokens }) => sum + tokens, 0),
    tokensPerS: null,
    wallS: replayed.wallS,
    merges: replayed.merges,
    nextMergeStep: null,
    endsAtS: null,
    bytes: { sentPerIsland: sent / Math.max(1, islands.length), dataParallelPerIsland: 0 },
    energy,
    joinRequests: [],
    invitation: null,
    onlyHere: null,
  };
}

function countsOf(islands: readonly IslandView[]): RunNow['islands'] {
  const counts = { training: 0, away: 0, joining: 0, gone: 0 };
  for (const { status } of islands) counts[status]++;
  return counts;
}
