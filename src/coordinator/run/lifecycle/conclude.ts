import path from 'node:path';
import { type Answer, answerOf } from '../../../exchange/privacy/federated-analytics/answer.ts';
import { SITES } from '../../../exchange/privacy/federated-analytics/measures.ts';
import { fromPairs } from '../../../exchange/privacy/secure-sum/whole-numbers.ts';
import type { AnalyticsJob } from '../../../exchange/protocol/run-file/job.ts';
import { runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { originOf } from '../../../ml/models/origin.ts';
import { autoClassOf } from '../../../ml/models/text-config.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { optionalOutputWarning, tryOptionalOutput } from '../../../util/optional-output.ts';
import { type RunState, runStepOf } from '../../core/state.ts';
import { answerPage } from '../../report/answer-page.ts';
import { modelCard } from '../../report/model-card.ts';
import { answerCsv } from '../../report/question-text.ts';
import type { Summary } from '../../report/summary.ts';
import { withRlResult } from '../../rl/summary.ts';
import { writeAdapterNote } from '../../run-folder/adapter-note.ts';
import { simulationOf } from '../../run-folder/folder-simulation.ts';
import { checkpointStepOf, hasLocalIslands } from '../../run-folder/local-islands.ts';
import { readValidation } from '../../run-folder/metrics-file.ts';
import { weightChecksums } from '../../run-folder/model-checks.ts';
import { readTitle } from '../../run-folder/title-file.ts';
import type { Ending, RunServer } from '../../run-server.ts';
import type { KeptModel } from '../checkpoints/best-model.ts';
import { withBestModel } from '../checkpoints/best-summary.ts';
import { finalMetrics } from '../checkpoints/final-metrics.ts';
import { ModelWriter } from '../checkpoints/model-writer.ts';
import type { Findings } from '../faults/earlier-model.ts';
import { measureSavedModel, withMeasuredLoss } from '../faults/measured-loss.ts';
import { withTrained } from '../prepare/parameters.ts';
import { NUMBERS } from '../prepare/prepare-question.ts';
import { scoreRun } from '../tasks/score-run.ts';
import { writeReport } from '../views/write-report.ts';
import type { CostCounter } from './costs.ts';
import { withDivergence } from './diverged-summary.ts';
import type { OpenedRun } from './open-run.ts';
import { chooseSavedModel } from './saved-model.ts';
import { sampleBoth, summarize } from './summarize.ts';

/** From this size on, the outputs take long enough to be announced. */
const SLOW_OUTPUT_PARAMETERS = 50e6;

/**
 * Writes a run's outputs: the model, summary, model card and report.
 * @param closeStore called after the slow outputs, since open pages read the store until then and the report needs it
 * @param signal cancels the host's validation and task scoring
 * @param compareWithEarlier returns what the run has left undecided
 */
export async function conclude(
  { prepared, folder }: OpenedRun,
  server: RunServer,
  trained: ParameterArrays | KeptModel,
  ending: Ending,
  costs: CostCounter,
  say: (sentence: string) => void,
  closeStore: (summary: Summary) => Promise<void> = async () => {},
  signal?: AbortSignal,
  compareWithEarlier: () => Promise<Findings> = async () => ({}),
): Promise<Summary> {
  const kept = 'parameters' in trained ? trained : { parameters: trained };
  const parameters = withTrained(prepared, kept.parameters);
  const kind = runKindOf(prepared.job);
  if (kind.name === 'analytics') {
    const answer = concludeQuestion(folder, kind.job, parameters, say);
    const summary = summarize(prepared, server, ending, null, costs.now(), []);
    const answered = { ...summary, ...(answer === undefined ? {} : { answer }) };
    await closeStore(answered);
    writeSummary(folder, answered);
    return answered;
  }
  const unmerged = ending.status === 'interrupted' ? unmergedProgress(folder, server.state) : {};
  const isUnchanged = ending.status === 'interrupted' && server.state.merges === 0;
  // The model would be a copy of the base, which the user should not wait for or mistake for a result.
  if (isUnchanged && prepared.job.model.base !== undefined && hasLocalIslands(folder)) {
    const summary = { ...summarize(prepared, server, ending, null, costs.now(), []), ...unmerged };
    await closeStore(summary);
    writeSummary(folder, summary);
    return summary;
  }
  if (prepared.parameterCount >= SLOW_OUTPUT_PARAMETERS) say('saving the model and writing the report');
  const writer = new ModelWriter(folder, prepared, parameters, say);
  const choosing = chooseSavedModel({ prepared, folder }, server.state, kept, ending, writer, say, signal);
  const mergedInto = choosing.then(({ base }) => base);
  // The host's other runs continue meanwhile.
  const writing = mergedInto.then((base) => writer.save(base));
  const written = writing.then(() => folder);
  const sampling = ending.status === 'finished' ? sampleBoth(prepared, parameters, say, written, mergedInto) : null;
  // A failure of the samples is reported below.
  sampling?.catch(() => {});
  const [saved, checksums] = await Promise.all([choosing, writing, written]);
  // The model is saved. Later outputs are optional: only a failure to write summary.json still fails the run.
  const weightsSha256 = await tryOptionalOutput("the model's checksums", say, () => weightChecksums(folder, checksums));
  const samples = await tryOptionalOutput('the text samples', say, () => sampling);
  const validation = await tryOptionalOutput('the lowest validation loss', say, () => readValidation(folder, say));
  const findings = await tryOptionalOutput('the comparison with earlier models', say, compareWithEarlier);
  const simulation = simulationOf({ folder });
  // Summarized first, so that the run's time and energy exclude scoring.
  const totals = summarize(prepared, server, ending, samples ?? null, costs.now(), validation ?? []);
  const tasks =
    ending.status === 'finished' && prepared.job.tasks?.length
      ? await tryOptionalOutput('the task scores', say, () => scoreRun(folder, say, signal))
      : undefined;
  const metrics =
    ending.status === 'finished'
      ? await tryOptionalOutput('the metrics', say, () => finalMetrics(prepared, server.state, { ...kept, parameters }))
      : undefined;
  const outcome = withDivergence(withRlResult(totals, prepared.job, server.state), prepared.job, server.state, kept);
  const isBest = prepared.job.checkpoints.keepBest === true || kept.validated !== undefined;
  const title = readTitle(folder);
  const measure = () => measureSavedModel({ prepared, folder }, { parameters }, say, signal);
  const summary: Summary = {
    ...(await withMeasuredLoss(saved.describe(isBest ? withBestModel(outcome, kept) : outcome), server, kept, measure)),
    ...metrics,
    ...unmerged,
    ...findings,
    ...(weightsSha256 === undefined ? {} : { weightsSha256 }),
    ...(title === undefined ? {} : { title }),
    ...(tasks === undefined ? {} : { tasks }),
    ...(simulation === undefined ? {} : { simulation }),
  };
  await closeStore(summary);
  writeSummary(folder, summary);
  if (prepared.job.model.lora !== undefined && prepared.job.model.classifier === undefined)
    await tryOptionalOutput("the adapter's note", say, () => writeAdapterNote(folder, path.join(folder, 'adapter')));
  const autoClass = autoClassOf(originOf(prepared.base).layout?.config ?? {});
  await tryOptionalOutput('the model card', say, () =>
    writeFileAtomic(path.join(folder, 'README.md'), modelCard(prepared.job, prepared.model, summary, autoClass)),
  );
  await tryOptionalOutput('the report', say, () => writeReport(folder));
  return summary;
}

const writeSummary = (folder: string, summary: Summary): void =>
  writeFileAtomic(path.join(folder, 'summary.json'), `${JSON.stringify(summary, null, 2)}\n`);

/** A stop merges nothing, so that a resumed run ends with the same bits. Islands keep their later steps themselves. */
function unmergedProgress(folder: string, state: RunState): Pick<Summary, 'checkpointStep'> {
  const checkpointStep = state.committed?.merges === state.merges ? checkpointStepOf(folder, state.committed.id) : 0;
  return checkpointStep !== undefined && checkpointStep > runStepOf(state) ? { checkpointStep } : {};
}

/** Writes a federated analytics result as JSON, CSV and HTML. @returns undefined if no secure sum completed */
export function concludeQuestion(
  folder: string,
  { name, question }: AnalyticsJob,
  totals: ParameterArrays,
  warn: (sentence: string) => void = () => {},
): Answer | undefined {
  const numbers = fromPairs(totals.get(NUMBERS)!);
  if (numbers[SITES] === 0) return undefined;
  const answer = answerOf(question, numbers);
  writeFileAtomic(path.join(folder, 'answer.json'), `${JSON.stringify(answer, null, 2)}\n`);
  for (const [file, content] of [
    ['answer.csv', answerCsv(answer)],
    ['report.html', answerPage(name, answer)],
  ] as const) {
    try {
      writeFileAtomic(path.join(folder, file), content);
    } catch (error) {
      warn(optionalOutputWarning(file, error));
    }
  }
  return answer;
}
