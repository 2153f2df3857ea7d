import { sourceResults } from '../../../data/preparation/mixture-results.ts';
import { unitOf } from '../../../exchange/protocol/run-file/job.ts';
import { isLanguage } from '../../../ml/models/model.ts';
import { byName, count } from '../../../util/format.ts';
import { dataParallelBytes, meanLoss, workMergesOf } from '../../api/run-totals.ts';
import { totalProgress } from '../../core/membership/membership.ts';
import { allIslands } from '../../core/membership/roster.ts';
import { type RunState, runStepOf } from '../../core/state.ts';
import { tokenCounter } from '../../core/work/computed-tokens.ts';
import { islandShare, type RunEnergy } from '../../features/energy/run-energy.ts';
import { energySummary } from '../../report/energy-text.ts';
import type { IslandDetail, Summary } from '../../report/summary.ts';
import type { ValidationCurve } from '../../run-folder/metrics-file.ts';
import type { Ending } from '../../run-server.ts';
import type { Machine } from '../../server/peer.ts';
import { settingsOf } from '../prepare/coordinator-settings.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';
import { suspensionsIn } from '../views/suspensions.ts';
import { mergedIn, workOf } from '../views/work.ts';
import { type Costs, meanInitialBytes } from './costs.ts';
import { privacySummary } from './privacy-summary.ts';

export { sampleBoth } from './sample-both.ts';

/** Builds a run's summary from the coordinator's state and the hosting costs of all its processes. */
export function summarize(
  prepared: PreparedRun,
  { state, energy }: { readonly state: RunState; readonly energy: RunEnergy },
  ending: Ending,
  samples: Summary['samples'],
  costs: Costs,
  validation: ValidationCurve,
): Summary {
  const { job, model, parameterCount, trainedCount } = prepared;
  const merged = mergedIn(state);
  const work = workOf(prepared, merged, ending.status);
  const mergedBy = new Map(merged.islands.map((own) => [own.name, own]));
  const islands = allIslands(state.islands).toSorted((a, b) => byName(a.name, b.name));
  const tokensOf = tokenCounter(settingsOf(prepared, { gatherS: 0, leaseS: 0 }), state);
  const details: readonly IslandDetail[] = islands.map((island) => {
    const total = totalProgress(island);
    const own = mergedBy.get(island.name);
    const traffic = costs.traffic.get(island.name);
    return {
      island: island.name,
      steps: (work === undefined ? total?.step : own?.steps) ?? 0,
      ...tokensOf(island),
      ...(work && { mergedTokens: own?.tokens ?? 0 }),
      skippedSteps: total?.skippedSteps ?? 0,
      joins: island.joins,
      computeS: total?.computeS ?? 0,
      waitS: total?.waitS ?? 0,
      exchangeS: total?.exchangeS ?? 0,
      evaluateS: total?.evaluateS ?? 0,
      cpuS: total?.cpuS ?? 0,
      peakMemoryBytes: total?.peakMemoryBytes ?? 0,
      sentBytes: traffic?.receivedBytes ?? 0,
      receivedBytes: traffic?.sentBytes ?? 0,
      energy: islandShare(island, job.energy),
      ...(island.measured === undefined ? {} : { measured: island.measured }),
    };
  });
  const trained = details.filter(({ tokens }) => tokens > 0);
  const sum = (value: (detail: IslandDetail) => number): number => details.reduce((total, d) => total + value(d), 0);
  const [computeS, waitS, exchangeS, evaluateS] = [
    sum((d) => d.computeS),
    sum((d) => d.waitS),
    sum((d) => d.exchangeS),
    sum((d) => d.evaluateS),
  ];
  const perplexity = (loss: number | null): number | null => (loss === null ? null : Math.exp(loss));
  const before = state.firstLoss;
  const after = state.lastLossMerges > 0 ? state.lastLoss : null;
  const sources = prepared.preparation.kind === 'text' ? prepared.preparation.sources : undefined;
  const steps = runStepOf(state);
  const language = model !== null && isLanguage(model) ? model : null;
  return {
    name: job.name,
    status: ending.status,
    reason: ending.reason,
    ...(state.rollbacks && {
      rollbacks: state.rollbacks.map(({ fromStep, toStep, reason }) => ({ fromStep, toStep, reason })),
    }),
    ...suspensionsIn(state),
    startedAt: costs.startedAt,
    islands: trained.length,
    parameters: parameterCount,
    trainedParameters: trainedCount,
    ...(job.model.personal === undefined ? {} : { personal: job.model.personal }),
    vocabularySize: language?.vocabularySize ?? null,
    steps,
    merges: workMergesOf(state),
    tokens: sum((d) => d.tokens),
    ...(work && { work }),
    wallS: costs.wallS,
    validationLoss: { before, after, ...(state.lastLimited ? { limited: state.lastLimited } : {}) },
    ...(sources && {
      sources: sourceResults(
        job,
        sources,
        merged.steps,
        state.firstSourceLosses,
        after === null ? undefined : state.lastSourceLosses,
      ),
    }),
    ...(job.data.private ? { privateData: true } : {}),
    trainingLoss: meanLoss(islands),
    ...(model === null ? { external: { unit: unitOf(job) } } : {}),
    lowestLoss: lowestOf(validation.filter(([step]) => step >= firstComparableStep(state))),
    ...(job.dpo === undefined ? {} : { dpo: job.dpo }),
    perplexity:
      language === null || job.dpo !== undefined ? null : { before: perplexity(before), after: perplexity(after) },
    accuracy:
      state.firstAccuracy === null
        ? null
        : { before: state.firstAccuracy, after: state.lastLossMerges > 0 ? state.lastAccuracy : null },
    skippedSteps: sum((d) => d.skippedSteps),
    ...privacySummary(job, state),
    bytesPerIsland: Math.round(
      trained.reduce((bytes, d) => bytes + d.sentBytes + d.receivedBytes, 0) / Math.max(1, trained.length),
    ),
    bytesPerIslandInitial: meanInitialBytes(
      costs,
      trained.map(({ island }) => island),
    ),
    bytesPerIslandDataParallel: dataParallelBytes(state, trainedCount),
    bytesMethod:
      'sent plus received, measured; data-parallel: every float32 gradient up and every sum down at each step',
    computeS,
    waitS,
    exchangeS,
    evaluateS,
    computeShare: computeS / Math.max(1e-9, computeS + waitS + exchangeS + evaluateS),
    ...energySummary(energy, sum((d) => d.cpuS) + costs.cpuS, job.energy),
    energy,
    hardware: hardwareOf(trained.flatMap(({ island }) => costs.machines.get(island) ?? [])),
    ...(job.energy.location === undefined ? {} : { location: job.energy.location }),
    coordinatorMemoryBytes: process.resourceUsage().maxRSS * 1024,
    samples,
    islandDetails: details,
  };
}

const HOSTS = { process: '', tab: ' in a browser tab', cluster: ' of a cluster' } as const;

/** Groups identical machines, as in "3 × cpu with 2 threads". */
export function hardwareOf(machines: readonly Machine[]): string {
  const counts = new Map<string, number>();
  for (const { host, device, threads } of machines) {
    const label = `${device} with ${count(threads, 'thread')}${HOSTS[host]}`;
    counts.set(label, (counts.get(label) ?? 0) + 1);
  }
  return [...counts].map(([label, n]) => `${n} × ${label}`).join(', ');
}

/** The losses of different islands cannot be compared, but their votes have preferred the baseline to all earlier models. */
const firstComparableStep = (state: RunState): number =>
  state.lastValidation !== undefined && state.islands.all.size > 1 ? (state.divergence?.best?.runStep ?? 0) : 0;

type Lowest = NonNullable<Summary['lowestLoss']> | null;

const lowestOf = (validation: ValidationCurve): Lowest =>
  validation.reduce<Lowest>(
    (lowest, [step, loss]) => (lowest === null || loss < lowest.loss ? { loss, step } : lowest),
    null,
  );
