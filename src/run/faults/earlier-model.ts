/**
 * Reports what the votes have left undecided. A run cannot tell wrong data from unusual data, or which of two islands is
 * right. It delivers its last model, and the owner gets each evaluator's figures and an earlier model to compare.
 */

import { mkdir, rm } from 'node:fs/promises';
import path from 'node:path';
import {
  blamesIslands,
  hasRisen,
  hidesUpdates,
  lastVotes,
  mayOverfit,
  type Vote,
  validatesOwnData,
  wasRuined,
} from '../../coordinator/core/faults/index.ts';
import { allIslands } from '../../coordinator/core/membership/roster.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import type { Summary } from '../../report/summary.ts';
import { EARLIER_MODEL } from '../../run-folder/model-files.ts';
import { abbreviatedList, count } from '../../util/format.ts';
import type { Say } from '../../util/notices.ts';
import { tryOptionalOutput } from '../../util/optional-output.ts';
import type { BestModel, EndedRun, KeptModel } from '../checkpoints/best-model.ts';
import { writeCheckpointModel } from '../checkpoints/save-model.ts';
import type { OpenedRun } from '../lifecycle/open-run.ts';

export type Findings = Pick<Summary, 'sitesWarning' | 'lossByIsland'>;

/** Writes an earlier model into the run's folder, if an evaluator prefers it. @param kept the run's result */
export async function reportUndecided(
  { prepared, folder }: Pick<OpenedRun, 'prepared' | 'folder'>,
  { bestModel, blobs }: { readonly bestModel: BestModel; readonly blobs: BlobStore },
  run: EndedRun,
  kept: KeptModel,
  say: Say,
): Promise<Findings> {
  const { settings, state } = run;
  const target = path.join(folder, EARLIER_MODEL);
  const remove = (): Promise<void> => rm(target, { recursive: true, force: true });
  // An earlier session's is outdated, unless the run has no saved weights from which to write it again.
  if ((await bestModel.saved(run)).length > 0) await remove();
  if (!blamesIslands(run)) return {};
  const isOwnData = validatesOwnData(settings);
  // Under differential privacy, ε does not cover a site's figures.
  const votes = settings.outer.differentialPrivacy === undefined ? lastVotes(run) : [];
  const isLast = kept.validated === undefined && state.divergence?.diverged === undefined;
  const risen = isLast ? votes.filter(({ score }) => hasRisen(score)) : [];
  const ruined = isLast ? votes.filter((vote) => !risen.includes(vote) && wasRuined(vote.score, state.firstLoss)) : [];
  const sentences = [...ruinOf(run, ruined), ...skippedUpdates(run)];
  if (risen.length > 0) {
    const isOverfit = !isOwnData && risen.every(({ score }) => mayOverfit(score));
    const saved = isOverfit || settings.evaluation.hasReference ? [] : await bestModel.saved(run);
    const lowest = Math.max(...risen.map(({ score }) => score.lowest.merges));
    const earlier = saved.find(({ model }) => model.merges <= lowest && model.merges < state.merges);
    const step =
      earlier &&
      (await tryOptionalOutput('the earlier model', say, async () => {
        await mkdir(target);
        await writeCheckpointModel(target, prepared, blobs, earlier.blobs).catch(async (error: unknown) => {
          await remove();
          throw error;
        });
        return earlier.model.runStep;
      }));
    const others = votes.filter((vote) => !risen.includes(vote));
    const cause = isOverfit ? overfitting(run) : causeOf(run);
    sentences.unshift(
      figuresOf(risen, others),
      cause,
      ...(isOverfit ? [] : [adviceFor(run, prepared.model !== null, step)]),
    );
  }
  const lossByIsland = votes.map(({ island, score: { first, lowest, last } }) => ({
    ...{ island, first: first.loss, lowest: lowest.loss, lowestStep: lowest.runStep, last: last.loss },
  }));
  return {
    ...(risen.length + ruined.length > 0 && { lossByIsland }),
    ...(sentences.length > 0 && { sitesWarning: sentences.join(' ') }),
  };
}

const overfitting = ({ settings }: EndedRun): string =>
  `The run may overfit${settings.keepsBest ? '' : ': checkpoints.keepBest saves the model with the lowest loss'}.`;

function figuresOf(risen: readonly Vote[], others: readonly Vote[]): string {
  const listed = (votes: readonly Vote[], from: 'lowest' | 'first'): string =>
    abbreviatedList(
      votes.map(
        ({ island, score }) => `${island} (${score[from].loss.toPrecision(3)} → ${score.last.loss.toPrecision(3)})`,
      ),
    );
  const byRise = risen.toSorted(
    (a, b) => b.score.last.loss / b.score.lowest.loss - a.score.last.loss / a.score.lowest.loss,
  );
  const but = others.length === 0 ? '' : `, but not at ${listed(others, 'first')}`;
  return `The validation loss ends above its lowest value at ${listed(byRise, 'lowest')}${but}.`;
}

function causeOf({ settings }: EndedRun): string {
  if (!validatesOwnData(settings)) return 'An island may have trained or validated wrongly.';
  const hidden = hidesUpdates(settings) ? ', and the secure sum hides which' : '';
  return `The run may overfit, or an island's data may be unusual or wrong${hidden}.`;
}

/** @param step that of the earlier model, if one was written */
function adviceFor({ settings }: EndedRun, isBuiltIn: boolean, step: number | undefined): string {
  if (settings.evaluation.hasReference) return 'The model is the best saved one on data.validation.';
  if (step === undefined) return `No better model is saved. ${rerunAdvice(settings)}`;
  const compare = isBuiltIn ? `\`heliotrope eval FOLDER --data FILE\`` : 'your own test data';
  return `The model of step ${step} is in ${EARLIER_MODEL}/ in the run's folder: compare the two with ${compare}.`;
}

const rerunAdvice = ({ open }: EndedRun['settings']): string =>
  `To leave an island out, run again with personal links: \`heliotrope invite ${open?.name ?? 'RUN'} --name ISLAND\`.`;

/** Harm that a run has trained through, or that came before an island's first validation. */
function ruinOf({ settings }: EndedRun, votes: readonly Vote[]): string[] {
  const peaks = votes.map(
    ({ island, score: { highest, last } }) =>
      `${island} (${highest.loss.toPrecision(3)} at step ${highest.runStep}, ${last.loss.toPrecision(3)} at the end)`,
  );
  if (peaks.length === 0) return [];
  return [
    `The validation loss has been far above the initial one at ${abbreviatedList(peaks)}.`,
    rerunAdvice(settings),
  ];
}

function skippedUpdates({ state }: EndedRun): string[] {
  const skipped = allIslands(state.islands).flatMap(({ name, conduct }) =>
    conduct?.skipped ? `${name} (${count(conduct.skipped, 'update')})` : [],
  );
  return skipped.length === 0
    ? []
    : [
        `Updates far larger than the others' were not merged from ${abbreviatedList(skipped)}: check the learning rates.`,
      ];
}
