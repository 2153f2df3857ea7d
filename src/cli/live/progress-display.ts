import pc from 'picocolors';
import { MergedSteps, progressFraction, progressOf, progressText } from '../../api/schemas/progress.ts';
import type { Progress } from '../../api/schemas/work.ts';
import { NOT_FINITE_LOSS } from '../../coordinator/api/run-totals.ts';
import { entriesOf } from '../../coordinator/core/persistent-map.ts';
import { isOver, type Phase } from '../../coordinator/core/state.ts';
import { describeRecord, hasScheduleAdvice } from '../../coordinator/report/describe-record.ts';
import type { LiveRecord, ServeLine } from '../../coordinator/report/records.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import {
  emptyView,
  fold,
  islandThroughput,
  remainingS,
  stepsDone,
  unmergedOf,
  type View,
} from '../../host/live/progress.ts';
import { withCommandPrefix } from '../../util/command-prefix.ts';
import { byName, bytes, count, duration, integer, lossFigure, percent, roughly } from '../../util/format.ts';
import { json, plain } from '../../util/terminal-text.ts';
import { rowsOf } from '../../util/terminal-width.ts';
import { reportsToParent } from '../common/context.ts';

/** The run's length, from the host's `serving` event. */
type RunLength = Pick<ServeLine & { readonly kind: 'serving' }, 'steps' | 'fromStep' | 'unit' | 'sharedAmong' | 'work'>;
/** Placeholder until the `serving` event arrives. */
export const UNKNOWN_RUN_LENGTH: RunLength = { steps: 1, fromStep: 0, unit: 'tokens' };

/**
 * How much a display says. `host` is the log of a host's operator, who needs to know who joins. `progress` is for
 * islands that the command has started itself, and `one-machine` for a single one, which it never mentions.
 */
export type Detail = 'all' | 'host' | 'progress' | 'one-machine';

/** The phases of a run on one machine that are worth a line. */
const ONE_MACHINE_PHASES: Partial<Record<Phase, string>> = {
  measuring: 'validating the initial model',
  training: 'training',
};
const ONE_MACHINE_LABELS: Partial<Record<Phase, string>> = {
  gathering: 'loading',
  measuring: 'validating',
  concluding: 'validating',
};

/** Shows a run's progress as a live table, or as plain lines for pipes, CI, `NO_COLOR` and dumb terminals. */
export class ProgressDisplay {
  readonly #out: NodeJS.WriteStream;
  readonly #panel: ProgressPanel | undefined;
  readonly #live: boolean;
  readonly #hasParent: boolean;
  readonly #colors: ReturnType<typeof pc.createColors>;
  readonly #startMs = performance.now();
  /** Islands count only the tokens that the loss covers, which leaves out prompts. */
  #unit = '';
  #detail: Detail = 'host';
  #view = emptyView(1);
  #work: RunLength['work'];
  readonly #merged = new MergedSteps();
  /** Whether a run is there to draw: not before its length is known, and not after the display has finished. */
  #isOpen = false;
  /** For the schedules that were printed: whether they had advice. */
  readonly #schedules = new Set<boolean>();
  #drawnLines = 0;
  #drawnAtMs = 0;
  #printedStep = -1;
  /** The run's time at the last line of output. */
  #printedAtS = 0;

  constructor(
    out: NodeJS.WriteStream,
    length: RunLength,
    environment: NodeJS.ProcessEnv,
    panel?: ProgressPanel,
    { verbose }: { readonly verbose?: boolean | undefined } = {},
  ) {
    this.#panel = panel;
    this.#out = out;
    const colorful = !environment.NO_COLOR && (out.isTTY === true || Boolean(environment.FORCE_COLOR));
    this.#live = out.isTTY === true && !environment.NO_COLOR && environment.TERM !== 'dumb' && !environment.CI;
    this.#hasParent = reportsToParent(environment);
    this.#colors = pc.createColors(colorful);
    this.begin(length, verbose === true ? 'all' : 'host');
  }

  /** Shows a run of this length from now on. The clock keeps running. */
  begin(length: RunLength, detail: Detail): void {
    const { steps, fromStep, unit, sharedAmong } = length;
    this.#unit = unit === 'tokens' ? 'target tokens' : unit;
    this.#detail = detail;
    this.#work = length.work;
    this.#merged.take(fromStep, length.work?.steps);
    this.#view = emptyView(steps, { runStep: fromStep, sharedAmong });
    this.#isOpen = length !== UNKNOWN_RUN_LENGTH;
  }

  take(record: LiveRecord): void {
    this.#view = fold(this.#view, record);
    if (this.#work !== undefined) this.#work = { ...this.#work, steps: record.mergedSteps ?? this.#work.steps };
    if (this.#work !== undefined) this.#merged.observe(record);
    if (!this.#live) for (const news of this.#panel?.news() ?? []) this.say(news);
    if (this.#hasParent) this.#report(record);
    const sentence = this.#sentenceOf(record);
    if (sentence !== undefined) this.say(sentence);
    else if (!this.#live) this.#printProgress(record);
    else if (record.kind === 'phase' || performance.now() - this.#drawnAtMs >= REDRAW_MS) this.#draw();
  }

  say(sentence: string): void {
    this.#printedAtS = this.#view.atS;
    this.#erase();
    this.#out.write(
      `${this.#colors.dim(duration(Math.max(this.#view.atS, (performance.now() - this.#startMs) / 1000)).padStart(12))}  ${plain(withCommandPrefix(sentence))}\n`,
    );
    if (this.#live) this.#draw();
  }

  /** Removes the live table, whose figures the summary replaces. */
  finish(): void {
    this.#erase();
    this.#isOpen = false;
  }

  get #progress(): Progress {
    const { runStep, totalSteps: steps } = this.#view;
    const trainedStep = this.#detail === 'one-machine' ? Math.floor(stepsDone(this.#view)) : undefined;
    return progressOf({ runStep, steps, work: this.#work, trainedStep });
  }

  get #isBrief(): boolean {
    return this.#detail === 'progress' || this.#detail === 'one-machine';
  }

  /** The line that a record leaves in the log, if any. */
  #sentenceOf(record: LiveRecord): string | undefined {
    const isAlone = this.#detail === 'one-machine';
    switch (record.kind) {
      case 'phase':
        // The summary says how the run has ended, with the loss of the saved model.
        if (this.#isBrief && (isOver(record.phase) || record.phase === 'concluding')) return undefined;
        // A process that has ended is reported by its supervisor.
        if (isAlone && !(record.phase === 'paused' && this.#view.training.islands > 0))
          return ONE_MACHINE_PHASES[record.phase];
        return describeRecord(record, this.#merged.at);
      case 'island':
        // The extra panel already shows simulated homes joining and leaving.
        return this.#isBrief || this.#panel !== undefined ? undefined : describeRecord(record, this.#merged.at);
      case 'schedule': {
        const hasAdvice = hasScheduleAdvice(record);
        const isNews = !isAlone && !this.#schedules.has(hasAdvice) && (hasAdvice || !this.#isBrief);
        this.#schedules.add(hasAdvice);
        return isNews || this.#detail === 'all' ? describeRecord(record, this.#merged.at) : undefined;
      }
      case 'left-out':
        return this.#isBrief ? undefined : describeRecord(record, this.#merged.at);
      case 'examples':
        return record.examples === null ? describeRecord(record, this.#merged.at) : undefined;
      case 'rl-validation':
      case 'rl-rejected':
      case 'rl-warning':
      case 'rollback':
      case 'suspension':
      case 'readmission':
        return describeRecord(record, this.#merged.at);
      default:
        return undefined;
    }
  }

  /** Tells the parent what to draw as a progress bar, and each loss for its callbacks. An endless run has no fraction. */
  #report(record: LiveRecord): void {
    const hasLoss = record.kind === 'evaluation' || record.kind === 'progress';
    const isDue = hasLoss || record.kind === 'phase' || performance.now() - this.#drawnAtMs >= REPORT_MS;
    if (!this.#isOpen || !isDue) return;
    this.#drawnAtMs = performance.now();
    const bar = { fraction: progressFraction(this.#progress), text: this.#headline() };
    this.#out.write(`${json({ progress: { ...bar, ...(hasLoss && { record, steps: this.#view.totalSteps }) } })}\n`);
  }

  #printProgress(record: LiveRecord): void {
    // Rounds and validations can be hours apart, and a silent log looks like a hung run.
    const maxSilenceS = Math.min(MAX_PROGRESS_INTERVAL_S, Math.max(MIN_PROGRESS_INTERVAL_S, this.#view.atS / 20));
    const isDue = record.kind === 'progress' && this.#view.atS - this.#printedAtS >= maxSilenceS;
    if (isDue || (record.kind === 'evaluation' && this.#shownValidation() !== undefined)) this.say(this.#headline());
    const { totalSteps } = this.#view;
    const between = isEndless(totalSteps) ? ENDLESS_TABLE_STEPS : totalSteps / (this.#isBrief ? 10 : 20);
    if (record.kind !== 'merge' || record.runStep - this.#printedStep < between) return;
    // At the last step, each fragment is merged in turn, and only the last of them completes the progress.
    const awaitsFragments = this.#isBrief && record.runStep >= totalSteps && progressFraction(this.#progress) !== 1;
    if (!awaitsFragments) this.#printedStep = record.runStep;
    // Without validations, as under differential privacy, no other line has the step.
    if (this.#isBrief || this.#view.validation.length === 0) this.say(this.#headline(false));
    if (!this.#isBrief) for (const line of this.#rows()) this.#out.write(`${' '.repeat(14)}${line}\n`);
  }

  /**
   * A brief log leaves the first and the last validation to the summary. With a quantized base, the summary's figures
   * differ from the islands'.
   */
  #shownValidation(): View['validation'][number] | undefined {
    const last = this.#view.validation.at(-1);
    const isInSummary = last?.runStep === 0 || this.#view.phase === 'concluding';
    return this.#isBrief && !this.#live && isInSummary ? undefined : last;
  }

  #headline(withValidation = true): string {
    const view = this.#view;
    const loss = withValidation ? this.#shownValidation() : undefined;
    const left = remainingS(view);
    const progress = this.#progress;
    const fraction = progressFraction(progress);
    return [
      `${progressText(progress)}${fraction === null ? '' : ` (${percent(fraction)})`}`,
      loss && `validation loss ${lossFigure(loss.loss, 4)} at step ${integer(this.#merged.at(loss.runStep))}`,
      loss === undefined && !this.#live && this.#detail === 'one-machine' ? this.#ownLoss() : undefined,
      // A log has no table that shows the islands at work between two merges.
      this.#live || this.#detail === 'one-machine' || view.unmergedSteps === 0
        ? undefined
        : `${count(view.unmergedSteps, 'step')} to merge`,
      left === null || fraction === 1 ? undefined : `${left < 60 ? 'under' : 'about'} ${roughly(left)} left`,
    ]
      .filter((part) => part !== undefined)
      .join(' · ');
  }

  #ownLoss(): string | undefined {
    const loss = entriesOf(this.#view.islands, 1)[0]?.[1].loss ?? null;
    return loss === null ? undefined : `training loss ${lossText(loss).trim()}`;
  }

  /** The row that replaces the table on one machine. */
  #ownRow(): readonly string[] {
    const [name = ''] = entriesOf(this.#view.islands, 1)[0] ?? [];
    const [loss, perS] = [this.#ownLoss(), islandThroughput(this.#view, name)];
    return loss === undefined ? [] : [perS ? `${loss} · ${integer(perS)} ${this.#unit}/s` : loss];
  }

  #rows(): readonly string[] {
    const { islands, training } = this.#view;
    const rows = entriesOf(islands, MAX_ROWS)
      .toSorted(([a], [b]) => byName(a, b))
      .map(([name, row]) =>
        [
          name.padEnd(12),
          row.status.padEnd(8),
          `${String(unmergedOf(row, this.#view)).padStart(4)} steps to merge`,
          `${speedText(islandThroughput(this.#view, name)).padStart(7)} ${this.#unit}/s`,
          `loss ${lossText(row.loss)}`,
          `sent ${bytes(row.sentBytes).padStart(7)}`,
        ].join('  '),
      );
    const more = islands.size - rows.length;
    return more === 0
      ? rows
      : [...rows, `and ${integer(more)} more; ${integer(training.islands)} of ${integer(islands.size)} are training`];
  }

  #draw(): void {
    this.#erase();
    if (!this.#isOpen || isOver(this.#view.phase)) return;
    const { green, yellow, dim, bold } = this.#colors;
    const width = 40;
    const filled = Math.round((progressFraction(this.#progress) ?? 0) * width);
    const bar = green('█'.repeat(filled)) + dim('░'.repeat(width - filled));
    const isAlone = this.#detail === 'one-machine';
    const rows = isAlone ? this.#ownRow() : this.#rows().map((row) => (row.includes('training') ? row : yellow(row)));
    const phase = bold((isAlone && ONE_MACHINE_LABELS[this.#view.phase]) || this.#view.phase);
    const head = [
      '',
      isEndless(this.#view.totalSteps) ? phase : `${bar}  ${phase}`,
      this.#headline(),
      dim(sparkline(this.#view)),
    ];
    const lines = [...head, ...rows, ...(this.#panel?.lines() ?? [])];
    this.#out.write(`${lines.join('\n')}\n`);
    const columns = Math.max(20, this.#out.columns || 80);
    this.#drawnLines = lines.reduce((sum, line) => sum + rowsOf(line, columns), 0);
    this.#drawnAtMs = performance.now();
  }

  #erase(): void {
    // The terminal's echo of Ctrl-C moves the cursor away from the first column.
    if (this.#drawnLines > 0) this.#out.write(`\u001b[${this.#drawnLines}A\r\u001b[0J`);
    this.#drawnLines = 0;
  }
}

/** An extra panel: `lines` for a display that is redrawn, `news` for plain output. */
export interface ProgressPanel {
  lines(): readonly string[];
  news(): readonly string[];
}

const speedText = (perS: number | null): string => (perS === null ? '–' : integer(perS));

const REDRAW_MS = 200;
const REPORT_MS = 1_000;
/** The time between progress lines in plain output. It grows with the run, so that the log of a long one stays short. */
const [MIN_PROGRESS_INTERVAL_S, MAX_PROGRESS_INTERVAL_S] = [30, 600];
/** Maximum rows in the table. Thousands would not fit, and would slow the coordinator down. */
const MAX_ROWS = 64;
/** Steps between two tables in plain output, for an endless run. */
const ENDLESS_TABLE_STEPS = 100;
const LEVELS = '▁▂▃▄▅▆▇█';

/** JSON has no NaN, so an island reports the largest loss that it can in its place. */
const lossText = (loss: number | null): string =>
  loss === null ? '    –' : Math.abs(loss) >= NOT_FINITE_LOSS ? '  NaN' : lossFigure(loss);

/** Validation losses so far as a row of bars, newest right. */
function sparkline({ validation }: View): string {
  if (validation.length < 2) return '';
  const losses = validation.map((v) => v.loss);
  const low = Math.min(...losses);
  const span = Math.max(...losses) - low || 1;
  const bars = losses.map((loss) => LEVELS[Math.round(((loss - low) / span) * (LEVELS.length - 1))]);
  return `validation  ${bars.join('')}  ${low.toFixed(3)}`;
}
