/** The output of the tenant's commands about sweeps. */

import { jobProgressOf, progressText } from '../../api/schemas/progress.ts';
import type { Sweep, SweepTrial } from '../../api/schemas/sweeps.ts';
import { totalEpsilonText } from '../../api/schemas/sweeps.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import { lossFigure } from '../../util/format.ts';
import { plain } from '../../util/terminal-text.ts';

export const trialState = ({ state, status }: SweepTrial): string =>
  state === 'stopped' ? `stopped (${status.reason})` : state;

export function sweepLine({ id, name, trials }: Sweep): string {
  const ended = trials.filter(({ endedAtS }) => endedAtS !== null).length;
  return plain(`${name} (${id}): ${ended} of ${trials.length} trials have ended`);
}

/** A table of the trials. */
export function sweepLines(sweep: Sweep): readonly string[] {
  const { trials, budgetMicro, spentMicro, incomparable } = sweep;
  const keys = Object.keys(trials[0]!.values);
  const table = [
    ['trial', ...keys, 'state', 'progress', 'loss'],
    ...trials.map((trial) => [
      trial.name,
      ...keys.map((key) => JSON.stringify(trial.values[key])),
      trialState(trial),
      trial.steps === 0 ? '–' : progressText(jobProgressOf(trial)),
      trial.validationLoss == null ? '–' : lossFigure(trial.validationLoss, 4),
    ]),
  ];
  const widths = table[0]!.map((_, column) => Math.max(...table.map((row) => row[column]!.length)));
  const best = trials.find(({ id }) => id === sweep.best);
  return [
    sweepLine(sweep),
    ...table.map((row) => `  ${row.map((cell, column) => cell.padEnd(widths[column]!)).join('  ')}`.trimEnd()),
    ...trials.flatMap(({ name, error }) => (error === null ? [] : [`${name}: ${error.what} ${error.remedy}`])),
    ...(budgetMicro === null ? [] : [`Spent ${formatCredits(spentMicro)} of ${formatCredits(budgetMicro)} credits.`]),
    ...(sweep.epsilon == null ? [] : [totalEpsilonText(sweep.epsilon)]),
    ...(incomparable === null ? [] : [`The trials are not ranked, because ${incomparable}.`]),
    ...(best === undefined
      ? []
      : [`Best${sweep.endedAtS === null ? ' so far' : ''}: ${best.name}. heliotrope runs download ${best.id}`]),
  ].map(plain);
}
