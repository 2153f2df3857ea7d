import { progressIn, progressOf, progressText, type StepScale, stepScaleOf } from '../../../api/schemas/progress.ts';
import type { Run, RunLine } from '../../../api/schemas/runs.ts';
import { shortfallText } from '../../../api/schemas/work-text.ts';
import { nameOfModel } from '../../../data/hub/model.ts';
import { emissionsOf } from '../../../energy/accounting/emissions.ts';
import { unitOf } from '../../../exchange/protocol/run-file/job.ts';
import { isMixture } from '../../../exchange/protocol/run-file/mixture.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { count, duration, lossFigure, roughly, watthours } from '../../../util/format.ts';
import { RUN_VERIFIES } from '../../api/verification-status.ts';
import { energyBasisOf } from '../../report/energy-text.ts';
import { questionSentence } from '../../report/question-text.ts';
import { heldOutRewardOf } from '../../rl/view.ts';
import { readComparison } from '../../run-folder/comparison-file.ts';
import { simulationOf } from '../../run-folder/folder-simulation.ts';
import { readTitle } from '../../run-folder/title-file.ts';
import { lastKnown } from './memoize.ts';
import type { RunNow, RunSource } from './run-source.ts';
import { isSingleMachine } from './single-machine.ts';
import { countedSteps } from './work.ts';

/** Number of validation losses in a sparkline. */
const SPARKLINE_POINTS = 40;

export async function lineOf(source: RunSource): Promise<RunLine> {
  const now = source.now();
  const { state, standing, startedAtS, endedAtS, runStep, islands, tokens, tokensPerS, energy } = now;
  const losses = await lastKnown(source, 'losses', 5_000, [], () => newestLosses(source));
  const title = readTitle(source.folder);
  return {
    run: source.run,
    ...(title === undefined ? {} : { title }),
    state,
    standing,
    startedAtS,
    endedAtS,
    runStep,
    ...(now.trainedStep === undefined ? {} : { trainedStep: now.trainedStep }),
    steps: source.job.stop.steps,
    progress: runProgressOf(source, now),
    unit: unitOf(source.job),
    islands,
    validationLoss: now.validationLoss,
    trainingLoss: now.trainingLoss,
    tokens,
    tokensPerS,
    energyWh: energy?.totalWh ?? null,
    gCO2e: energy?.attributionalG ?? null,
    ...(energy && { emissions: emissionsOf(energy) }),
    losses: [...losses],
    simulation: simulationOf(source) ?? null,
  };
}

export function runProgressOf(source: RunSource, now: RunNow): NonNullable<RunLine['progress']> {
  const { runStep, trainedStep = runStep, mergedSteps = 0, work } = now;
  // The logs of the earliest versions do not count steps.
  const isCounted = mergedSteps > 0 || runStep === 0;
  const keepsSteps = trainedStep > runStep && isSingleMachine(source);
  const progress = progressOf({
    runStep,
    steps: source.job.stop.steps,
    work: work ?? (isCounted ? countedSteps(source.job, mergedSteps) : undefined),
    trainedStep: keepsSteps ? trainedStep : undefined,
  });
  return { ...progress, tokens: keepsSteps || work === undefined ? now.tokens : work.tokens };
}

export function stepScaleIn(source: RunSource): StepScale {
  const now = source.now();
  return stepScaleOf({ runStep: now.runStep, steps: source.job.stop.steps, progress: runProgressOf(source, now) });
}

async function newestLosses({ history }: RunSource): Promise<readonly number[]> {
  const evaluations = await history.records({ kinds: ['evaluation'], most: SPARKLINE_POINTS });
  return evaluations.flatMap(({ record }) => (record.kind === 'evaluation' ? [record.loss] : []));
}

/** The overview of a run: its state, trend and next step. @param may whether the visitor is allowed an action */
export async function runOf(source: RunSource, may: (action: Run['may'][number]) => boolean): Promise<Run> {
  const line = await lineOf(source);
  const { job } = source;
  const { bestStep: _, isLossUnconfirmed: _unconfirmed, mergedSteps: _merged, damage = [], ...now } = source.now();
  const { energy, joinRequests, invitation } = now;
  const heldOutReward = await heldOutRewardOf(source);
  const comparison = readComparison(source.folder);
  const hasPerplexity = hasPerplexityIn(job);
  return {
    ...now,
    ...line,
    sentence: [sentenceOf(source, line, now.endsAtS, heldOutReward), ...damage].join(' '),
    ...(heldOutReward === undefined ? {} : { heldOutReward }),
    ...(comparison === undefined ? {} : { comparison }),
    hasPerplexity,
    ...(isMixture(job) && { isMixture: true }),
    ...(isSingleMachine(source) && { isSingleMachine: true }),
    ...(energy && line.simulation === null && { energyBasis: energyBasisOf(energy, job.energy) }),
    parameters: source.parameters,
    model: modelOf(job),
    strategy: job.outer.strategy,
    perplexity: hasPerplexity && line.validationLoss !== null ? Math.exp(line.validationLoss) : null,
    alwaysOnG: energy === null || energy.withBooks === 0 ? null : (energy.totalWh / 1000) * job.energy.intensityGPerKWh,
    joinRequests: may('admit') ? joinRequests : [],
    invitation: may('invite') ? invitation : null,
    may: source.possible().filter(may),
  };
}

/** Whether the loss is in nats per token. */
export const hasPerplexityIn = (job: RunSource['job']): boolean =>
  unitOf(job) === 'tokens' && runKindOf(job).name !== 'external' && job.dpo === undefined;

function modelOf(job: RunSource['job']): string {
  const { model } = job;
  const name = runKindOf(job).name === 'external' ? 'PyTorch' : model.architecture;
  if (model.personal !== undefined) return `${name}, with a personal last layer per island`;
  const from = model.base ?? model.weights;
  if (name === 'base' && from !== undefined) return nameOfModel(from);
  return from === undefined ? name : `${name}, from ${nameOfModel(from)}`;
}

/** Compares the last two losses with the two before, because a single increase may be noise. */
export function isFalling(losses: readonly number[]): boolean {
  const many = Math.min(2, Math.floor(losses.length / 2));
  const sum = (some: readonly number[]): number => some.reduce((all, loss) => all + loss, 0);
  return sum(losses.slice(-many)) < sum(losses.slice(-2 * many, -many));
}

function sentenceOf(source: RunSource, line: RunLine, endsAtS: number | null, reward?: number | null): string {
  const { job } = source;
  const { state, islands, losses, validationLoss, trainingLoss, standing } = line;
  const at = progressText(progressIn(line));
  const measured = validationLoss ?? trainingLoss;
  const metric = (validation: string): string | null => {
    if (reward != null) return `held-out reward ${reward.toFixed(3)}`;
    return measured === null
      ? null
      : `${validationLoss === null ? 'training loss' : validation} ${lossFigure(measured)}`;
  };
  const loss = metric('validation loss') === null ? '' : `, ${metric('validation loss')}`;
  const reason = standing.next?.what ?? '';
  if (runKindOf(job).name === 'analytics')
    return questionSentence(state, islands.training + islands.joining, job.islands, reason);
  switch (state) {
    case 'preparing':
      return reason;
    case 'gathering':
      if (standing.next?.atS != null) return reason;
      if (isSingleMachine(source)) return 'Loading the model and the data.';
      return `Waiting for islands: ${islands.training + islands.joining} of ${job.islands} have joined.`;
    case 'measuring':
      if (islands.training === 0) return `Validation at ${at} waits for an island to resume or join.`;
      return `Evaluating the model on held-out data at ${at}.`;
    case 'training': {
      const { training } = islands;
      const subject =
        training === 0 || isSingleMachine(source)
          ? 'The run is training'
          : `${count(training, 'island')} ${training === 1 ? 'is' : 'are'} training`;
      const left = endsAtS === null ? '' : ` About ${roughly(endsAtS - Date.now() / 1000)} left.`;
      if (losses.length === 0 || validationLoss === null) return `${subject}${loss}.${left}`;
      // The only validation is that of the initial model.
      if (losses.length === 1)
        return `${subject}${trainingLoss === null ? '' : `: the training loss is ${lossFigure(trainingLoss)}`}.${left}`;
      const trend = isFalling(losses) ? ' and falling' : ', and no longer falling';
      return `${subject}: the validation loss is ${lossFigure(validationLoss)}${trend}.${left}`;
    }
    case 'paused':
      return `No island is training right now, at ${at}${loss}. ${asSentence(reason)}`.trim();
    case 'concluding':
      return `Training ended at ${at}. ${standing.reason === RUN_VERIFIES ? reason : 'The model is being evaluated and saved.'}`;
    case 'suspended':
      return `The run is ${standing.reason === 'paused-by-operator' ? 'paused' : 'suspended'} at ${at}${loss}. ${reason}`.trim();
    case 'finished':
      return (
        shortfallSentence(source) +
        finishedSentence(line, loss === '' ? '' : `: ${metric('loss')}`, duration(source.now().wallS)) +
        bestSentence(source, line)
      );
    case 'interrupted':
      return `The run was stopped at ${at}${loss}.${bestSentence(source, line)}`;
    case 'failed':
      return `The run failed at ${at}${loss}: ${reason}.`;
  }
}

function shortfallSentence(source: RunSource): string {
  const { work } = source.now();
  return work?.isShort === true ? `${shortfallText(work)} ` : '';
}

function bestSentence(source: RunSource, line: RunLine): string {
  const { runStep, bestStep = runStep } = source.now();
  return bestStep === runStep
    ? ''
    : ` The model and its loss are those of the best checkpoint, from step ${stepScaleOf(line)(bestStep)}.`;
}

function finishedSentence({ standing, energyWh, simulation }: RunLine, loss: string, time: string): string {
  const energy = energyWh === null ? null : watthours(energyWh);
  if (simulation?.kind === 'world')
    return `The simulated run finished after ${time}${energy === null ? '' : ` and ${energy}`}.`;
  const result = `${standing.fix === null ? 'The run has finished' : 'The model is trained'}${loss}, after ${time}`;
  if (energy === null) return `${result}.`;
  return simulation == null ? `${result} and ${energy}.` : `${result}. Its simulated homes used ${energy}.`;
}

/** A reason is a sentence, or a clause in lower case. An island's name at its start keeps its case. */
const asSentence = (reason: string): string =>
  reason.replace(/^(no|the) /, (word) => word[0]!.toUpperCase() + word.slice(1)).replace(/[^.]$/, '$&.');
