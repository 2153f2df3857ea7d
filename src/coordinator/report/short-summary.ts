/** The summary that ends a run by default. `summary-text.ts` has the full one, which `--verbose` prints. */

import path from 'node:path';
import pc from 'picocolors';
import { summaryProgressOf, summaryStepScale } from '../../api/schemas/progress.ts';
import { splitSample } from '../../api/schemas/sample-text.ts';
import { simulationIn, simulationNotice } from '../../api/schemas/simulation-label.ts';
import { epochsText, shortfallText } from '../../api/schemas/work-text.ts';
import type { Answer } from '../../exchange/privacy/federated-analytics/answer.ts';
import { epsilonText } from '../../exchange/privacy/ledger/totals.ts';
import { errorText, scoreText as metricText, shareText } from '../../ml/metrics/format.ts';
import type { ModelMetrics } from '../../ml/metrics/metrics.ts';
import { multiLabelText, shortName } from '../../ml/metrics/text.ts';
import { metricWarnings } from '../../ml/metrics/warnings.ts';
import { abbreviatedList, bytes, count, duration, integer, lossFigure } from '../../util/format.ts';
import { runArgument } from '../../util/run-argument.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { rowsOf, truncated, wrapped } from '../../util/terminal-width.ts';
import {
  divergenceLines,
  headlineOf,
  measurerOf,
  overfittingWarning,
  qualityOf,
  rollbackLines,
  suspensionLines,
} from './model-quality.ts';
import { accuracyNote, answerTable } from './question-text.ts';
import { rlResultOf } from './rl-text.ts';
import { BASE_NAMES, ENDLESS_WARNING, UNROUNDED_BASE } from './saved-model-text.ts';
import type { Summary } from './summary.ts';
import { energyLine, nextSteps, reportIn, type SampleSettings, trainingBytesOf } from './summary-parts.ts';
import { scoreText } from './task-text.ts';

const MAX_SUMMARY_ROWS = 12;
/** Left to the caller's line that says how to resume. */
const RESUME_ROWS = 2;
const LABEL_COLUMNS = 17;
const INDENT = '  ';

export interface ShortSummaryOptions {
  readonly columns: number;
  readonly colorful: boolean;
  readonly sample?: SampleSettings | undefined;
  /** One-line facts that are not part of `summary.json`, such as the bill of a rental. */
  readonly notes?: readonly string[] | undefined;
}

export interface ShortSummary {
  /** At most {@link MAX_SUMMARY_ROWS} rows in the terminal, with the empty first one. */
  readonly lines: readonly string[];
  /** The warnings that did not fit. The caller prints them above the summary. */
  readonly overflow: readonly string[];
}

/** The rows are given out in this order. Essential facts are always shown. */
const PRIORITIES = ['essential', 'warning', 'reference', 'useful', 'optional'] as const;

interface Fact {
  readonly priority: (typeof PRIORITIES)[number];
  readonly label: string;
  readonly text: string;
  /** A path or a command is shown `whole`, so that it can be copied. Default: `cut` to one row. */
  readonly fit?: 'cut' | 'wrap' | 'whole' | 'quote';
  /** A shorter form of this fact, of a higher priority, which gives way if this one fits. */
  readonly replaces?: Fact;
}

export function shortSummary(s: Summary, folder: string, options: ShortSummaryOptions): ShortSummary {
  const { columns } = options;
  const { bold, dim, yellow } = pc.createColors(options.colorful);
  const head = ['', bold(sanitized(`${s.name}: ${s.status}`)) + dim(` · ${scopeOf(s).join(' · ')}`)];
  const simulation = simulationIn(s);
  if (simulation !== undefined)
    head.push(simulationNotice({ ...simulation, note: 'energy and emissions are not measurements.' }));
  const facts = factsOf(s, folder, options);
  const linesOf = (fact: Fact): readonly string[] => {
    // A warning has the narrowest label, so that more of them fit.
    const isWarning = fact.priority === 'warning';
    const labelColumns = isWarning ? fact.label.length + 2 : LABEL_COLUMNS;
    return fitted(fact, columns - INDENT.length - labelColumns).map((line, i) => {
      const label = (i === 0 ? fact.label : '').padEnd(labelColumns);
      return INDENT + (isWarning ? yellow(label + line) : dim(label) + line);
    });
  };
  const rowsIn = (lines: readonly string[]): number => lines.reduce((sum, line) => sum + rowsOf(line, columns), 0);

  let freeRows = MAX_SUMMARY_ROWS - rowsIn(head) - (s.status === 'finished' ? 0 : RESUME_ROWS);
  const shown = new Map<Fact, readonly string[]>();
  for (const fact of facts.toSorted((a, b) => PRIORITIES.indexOf(a.priority) - PRIORITIES.indexOf(b.priority))) {
    const lines = linesOf(fact);
    const place = fact.replaces ?? fact;
    const addedRows = rowsIn(lines) - rowsIn(shown.get(place) ?? []);
    if (fact.priority !== 'essential' && addedRows > freeRows) continue;
    shown.set(place, lines);
    freeRows -= addedRows;
  }
  return {
    lines: [...head, ...facts.flatMap((fact) => shown.get(fact) ?? [])],
    overflow: facts.flatMap((fact) => (fact.priority === 'warning' && !shown.has(fact) ? [sanitized(fact.text)] : [])),
  };
}

function fitted({ text, fit = 'cut' }: Fact, columns: number): readonly string[] {
  if (fit === 'quote') return [`“${truncated(sanitized(text).replace(/\s+/g, ' '), columns - 2)}”`];
  const line = sanitized(text);
  return fit === 'whole' ? [line] : fit === 'wrap' ? wrapped(line, columns) : [truncated(line, columns)];
}

const when = <T>(condition: boolean, value: T): readonly T[] => (condition ? [value] : []);

/** The islands, the work and the time, for the first line. */
function scopeOf(s: Summary): readonly string[] {
  const { islands, work, checkpointStep } = s;
  if (s.answer !== undefined || (s.steps === 0 && checkpointStep === undefined)) return [duration(s.wallS)];
  const { steps } = summaryProgressOf(s);
  const planned = s.status === 'finished' ? null : work?.plannedSteps;
  const epochs = islands > 1 || s.status !== 'finished' ? null : (work?.epochs ?? null);
  return [
    ...when(islands > 1, count(islands, 'island')),
    planned == null ? count(steps, 'step') : `${integer(steps)} of ${count(planned, 'step')}`,
    ...(epochs === null ? [] : [`${work!.isEpochEstimated ? 'about ' : ''}${epochsText(epochs)}`]),
    duration(s.wallS),
  ];
}

function factsOf(s: Summary, folder: string, { sample, notes = [] }: ShortSummaryOptions): readonly Fact[] {
  const details: Fact = {
    ...{ priority: 'reference', label: 'details', fit: 'whole' },
    text: `heliotrope status ${runArgument(folder)} --verbose`,
  };
  if (s.answer !== undefined) return [...answerFacts(s.answer, folder), { ...details, priority: 'essential' }];
  const warnings = warningsOf(s).map((text): Fact => ({ priority: 'warning', label: 'warning', text, fit: 'wrap' }));
  const folderFact: Fact = { priority: 'essential', label: 'folder', text: `${folder}${path.sep}`, fit: 'whole' };
  if (s.steps === 0) {
    const text = s.checkpointStep === undefined ? 'Nothing was trained.' : 'The steps are saved in a checkpoint.';
    return [{ priority: 'essential', label: '', text }, ...warnings, folderFact];
  }
  const report = reportIn(folder);
  return [
    ...(s.simulated === undefined ? resultFacts(s) : []),
    ...sampleFacts(s, sample),
    ...privacyFacts(s),
    ...warnings,
    ...notes.map((text): Fact => ({ priority: 'reference', label: 'market', text, fit: 'wrap' })),
    { priority: 'essential', label: 'energy', text: energyLine(s) },
    ...costFacts(s),
    report === undefined ? folderFact : { ...folderFact, priority: 'reference', label: 'report', text: report },
    ...nextSteps(s, folder, sample).map(
      ([label, text], i): Fact => ({ priority: i === 0 ? 'essential' : 'useful', label, text, fit: 'whole' }),
    ),
    details,
  ];
}

/** One score before training and one after, and the other scores of the saved model. */
function resultFacts(s: Summary): readonly Fact[] {
  if (s.rl !== undefined) {
    const { before, after, of } = rlResultOf(s.rl, s.steps);
    return [{ priority: 'essential', label: 'held-out reward', text: `${before} → ${after} ${of}`, fit: 'wrap' }];
  }
  const { name, before, after } = headlineOf(s);
  const { second } = qualityOf(s);
  const loss = (value: number | null): string => (value == null ? '–' : lossFigure(value, 4));
  const note = s.isLossUnconfirmed ? undefined : s.lossNotice;
  const savedStep = s.best?.step ?? s.diverged?.keptStep ?? s.steps;
  const isLast = savedStep === (s.checkpointStep ?? s.steps);
  const by = measurerOf(s) === undefined ? '' : `, measured by ${measurerOf(s)}`;
  const text =
    name === 'training loss'
      ? `${loss(after)} (the run had no validation)`
      : (before ?? after) === null && !s.isLossUnconfirmed
        ? `unknown${s.privateData === true ? ', because no site sent a score' : ''}`
        : `${loss(before)} → ${s.isLossUnconfirmed && after === null ? 'unconfirmed' : loss(after)}${by}${measuredBaseOf(s)}${isLast ? '' : ` (the saved model, from step ${integer(summaryStepScale(s)(savedStep))})`}`;
  return [
    { priority: 'essential', label: name, text, fit: 'wrap' },
    ...(second === null || s.accuracy === null
      ? []
      : [
          {
            priority: 'essential',
            label: second.name,
            text: `${second.before} → ${second.after}${heldOutText(s)}`,
          } as const,
        ]),
    ...roundedBaseFacts(s),
    ...(s.metrics === undefined ? [] : [metricsFact(s.metrics)]),
    ...(s.tasks ?? []).map(
      (score, i): Fact => ({
        ...{ priority: i === 0 ? 'useful' : 'optional', label: 'task score' },
        text: `${scoreText(score.before)} → ${scoreText(score.after)} ${score.task} ${score.metric}`,
      }),
    ),
    ...(note === undefined ? [] : [{ priority: 'optional', label: 'note', text: note, fit: 'wrap' } as const]),
  ];
}

/** Sites may hold out so few examples that an accuracy means little. */
function heldOutText({ privateData, islandDetails, lossMeasuredBy, metrics }: Summary): string {
  const atSites = islandDetails.reduce((sum, { measured }) => sum + (measured?.last.examples ?? 0), 0);
  const examples = (!lossMeasuredBy?.host && atSites) || metrics?.examples;
  return privateData && examples ? ` on ${count(examples, 'held-out example')}` : '';
}

/** Qualifies a final loss that was measured on a rounded base, while the saved model has the published one. */
const measuredBaseOf = ({ adapterMerge: merge, validationLoss }: Summary): string =>
  merge?.into === 'original' &&
  merge.originalLoss === null &&
  merge.dequantizedLoss !== null &&
  validationLoss.after !== null
    ? ` on the ${BASE_NAMES[merge.quantization]} base; the saved model has the published one`
    : '';

function roundedBaseFacts({ adapterMerge: merge }: Summary): readonly Fact[] {
  if (merge?.into !== 'dequantized') return [];
  const text = `rounded to ${BASE_NAMES[merge.quantization]}; to avoid it: --set ${UNROUNDED_BASE}`;
  return [{ priority: 'essential', label: 'saved base', text, fit: 'wrap' }];
}

function metricsFact(metrics: ModelMetrics): Fact {
  if (metrics.task === 'regression') {
    const errors = metrics.targets.map(
      ({ name, rmse, unit, r2 }) => `${shortName(name)}: RMSE ${errorText(rmse, unit)}, R² ${metricText(r2)}`,
    );
    return { priority: 'essential', label: 'errors', text: errors.join('; ') };
  }
  if (metrics.task === 'multi-label') return { priority: 'essential', label: 'F1', text: multiLabelText(metrics) };
  const { auc, balancedAccuracy, baseline } = metrics;
  const text = `${metricText(auc)}; balanced accuracy ${shareText(balancedAccuracy)}; majority class ${shareText(baseline.accuracy)}`;
  return { priority: 'useful', label: 'AUC', text };
}

function sampleFacts({ samples }: Summary, settings: SampleSettings | undefined): readonly Fact[] {
  if (samples === null) return [];
  const { prompt, before, after } = splitSample(samples, settings?.prompt);
  const cut: Fact = { priority: 'essential', label: 'prompt', text: prompt, fit: 'quote' };
  const whole: Fact = {
    ...cut,
    priority: 'useful',
    text: `“${prompt.replace(/\s+/g, ' ')}”`,
    fit: 'wrap',
    replaces: cut,
  };
  return [
    ...(prompt === '' ? [] : [cut, whole]),
    { priority: 'useful', label: 'before', text: before, fit: 'quote' },
    { priority: 'essential', label: 'after', text: after, fit: 'quote' },
    ...(samples.expected === undefined
      ? []
      : [{ priority: 'reference', label: 'expected', text: samples.expected, fit: 'quote' } as const]),
  ];
}

const privacyFacts = ({ privacy, examplePrivacy }: Summary): readonly Fact[] =>
  (
    [
      [examplePrivacy, 'each training example'],
      [privacy, "each island's whole data set"],
    ] as const
  ).flatMap(([spent, unit]) =>
    spent === undefined
      ? []
      : [
          {
            priority: 'essential',
            label: 'privacy',
            text: `ε ${epsilonText(spent.epsilon)} at δ ${spent.delta} for ${unit}`,
          },
        ],
  );

/** How the energy is known, and the traffic if it has crossed a network. */
function costFacts(s: Summary): readonly Fact[] {
  const isFromCpuTime =
    simulationIn(s) === undefined && s.energy?.withBooks === 0 && s.energy.unreportedWh === undefined;
  const hasTraffic = s.islands > 1 && (s.energy?.parts.networkWh ?? 0) > 0;
  return [
    ...when<Fact>(isFromCpuTime, { priority: 'optional', label: '', text: 'estimated from CPU time, without a meter' }),
    ...when<Fact>(hasTraffic, {
      ...{ priority: 'optional', label: 'exchanged' },
      text: `${bytes(trainingBytesOf(s))} per island; data-parallel: ${bytes(s.bytesPerIslandDataParallel)}`,
    }),
  ];
}

/** A longer history of faults is only counted. */
const MAX_LISTED_FAULTS = 2;

/** The warnings that the user should act on, most urgent first. */
function warningsOf(s: Summary): readonly string[] {
  const [suspensions, rollbacks] = [suspensionLines(s), rollbackLines(s)];
  const worseSites = s.islandDetails.flatMap(({ island, measured }) =>
    measured?.before != null &&
    measured.last.loss > measured.before.loss &&
    !s.suspensions?.some((each) => each.island === island)
      ? [island]
      : [],
  );
  const overfitting = overfittingWarning(s);
  return [
    ...when(s.status === 'failed' && s.diverged === undefined, `The run failed: ${s.reason}`),
    ...divergenceLines(s),
    ...(s.status === 'finished' && s.work?.isShort === true ? [shortfallText(s.work)] : []),
    ...(s.privacyNotes ?? []),
    ...(s.sitesWarning === undefined ? [] : [s.sitesWarning]),
    ...(s.isLossUnconfirmed && s.lossNotice !== undefined ? [s.lossNotice] : []),
    ...(suspensions.length > MAX_LISTED_FAULTS
      ? [`${count(suspensions.length, 'island')} were suspended.`]
      : suspensions),
    ...(rollbacks.length > MAX_LISTED_FAULTS
      ? [`The run returned to an earlier step ${rollbacks.length} times.`]
      : rollbacks),
    ...(overfitting === null ? [] : [overfitting]),
    ...when(s.samples?.ending === 'endless', ENDLESS_WARNING),
    ...(s.metrics === undefined ? [] : metricWarnings(s.metrics)),
    ...(s.metricsNotice === undefined ? [] : [s.metricsNotice]),
    ...when(worseSites.length > 0, `The model is worse than before the run at ${abbreviatedList(worseSites)}.`),
    ...when(
      s.skippedSteps > 0,
      `Skipped ${count(s.skippedSteps, 'step')} whose gradient was not finite; see docs/guides/models.md.`,
    ),
    ...when(
      s.energy?.unreportedWh !== undefined,
      'The energy figure is incomplete: a machine did not send its last report.',
    ),
  ];
}

/** A federated query: the first statistics of each column. */
function answerFacts(answer: Answer, folder: string): readonly Fact[] {
  return [
    { priority: 'essential', label: 'answered by', text: accuracyNote(answer), fit: 'wrap' },
    ...answer.columns.map(
      (column): Fact => ({
        ...{ priority: 'useful', label: truncated(sanitized(column.column), LABEL_COLUMNS - 1) },
        text: answerTable(column)
          .map(({ name, text }) => `${name} ${text}`)
          .join('; '),
      }),
    ),
    { priority: 'essential', label: 'whole answer', text: path.join(folder, 'answer.csv'), fit: 'whole' },
  ];
}
