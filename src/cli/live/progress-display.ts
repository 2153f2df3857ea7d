import { stripVTControlCharacters } from 'node:util';
import pc from 'picocolors';
import { NOT_FINITE_LOSS } from '../../coordinator/api/run-totals.ts';
import { entriesOf } from '../../coordinator/core/persistent-map.ts';
import { emptyView, fold, islandThroughput, remainingS, stepsDone, type View } from '../../host/live/progress.ts';
import { isEndless } from '../../protocol/run-file/endless.ts';
import { describeRecord } from '../../report/describe-record.ts';
import type { LiveRecord, ServeLine } from '../../report/records.ts';
import { withCommandPrefix } from '../../util/command-prefix.ts';
import { byName, bytes, duration, integer, percent, roughly } from '../../util/format.ts';
import { plain } from '../../util/terminal-text.ts';

/** The run's length, from the host's `serving` event. */
type RunLength = Pick<ServeLine & { readonly kind: 'serving' }, 'steps' | 'fromStep' | 'unit' | 'sharedAmong'>;
/** Placeholder until the `serving` event arrives. */
export const UNKNOWN_RUN_LENGTH: RunLength = { steps: 1, fromStep: 0, unit: 'tokens' };

/** Shows a run's progress as a live table, or as plain lines for pipes, CI, `NO_COLOR` and dumb terminals. */
export class ProgressDisplay {
  readonly #out: NodeJS.WriteStream;
  /** Islands count only the tokens that the loss covers, which leaves out prompts. */
  readonly #unit: string;
  readonly #panel: ProgressPanel | undefined;
  readonly #live: boolean;
  readonly #colors: ReturnType<typeof pc.createColors>;
  readonly #startMs = performance.now();
  #view: View;
  #drawnLines = 0;
  #drawnAtMs = 0;
  #printedStep = -1;
  /** The run's time at the last line of output. */
  #printedAtS = 0;

  constructor(
    out: NodeJS.WriteStream,
    { steps, fromStep, unit, sharedAmong }: RunLength,
    environment: NodeJS.ProcessEnv,
    panel?: ProgressPanel,
  ) {
    this.#panel = panel;
    this.#out = out;
    this.#unit = unit === 'tokens' ? 'target tokens' : unit;
    const colorful = !environment.NO_COLOR && (out.isTTY === true || Boolean(environment.FORCE_COLOR));
    this.#live = out.isTTY === true && !environment.NO_COLOR && environment.TERM !== 'dumb' && !environment.CI;
    this.#colors = pc.createColors(colorful);
    this.#view = emptyView(steps, { runStep: fromStep, sharedAmong });
  }

  take(record: LiveRecord): void {
    this.#view = fold(this.#view, record);
    if (record.kind === 'rl-validation' || record.kind === 'rl-rejected' || record.kind === 'rl-warning')
      return this.say(describeRecord(record)!);
    if (['schedule', 'rollback', 'suspension', 'readmission'].includes(record.kind))
      return this.say(describeRecord(record)!);
    if (record.kind === 'examples' && record.examples === null) return this.say(describeRecord(record)!);
    if (!this.#live) return this.#printLine(record);
    // The extra panel already shows simulated homes joining and leaving.
    const isShown = record.kind === 'phase' || (record.kind === 'island' && this.#panel === undefined);
    const sentence = isShown ? describeRecord(record) : undefined;
    if (sentence !== undefined) this.say(sentence);
    else if (performance.now() - this.#drawnAtMs >= REDRAW_MS) this.#draw();
  }

  say(sentence: string): void {
    this.#printedAtS = this.#view.atS;
    this.#erase();
    this.#out.write(
      `${this.#colors.dim(duration(Math.max(this.#view.atS, (performance.now() - this.#startMs) / 1000)).padStart(12))}  ${plain(withCommandPrefix(sentence))}\n`,
    );
    if (this.#live) this.#draw();
  }

  finish(): void {
    if (this.#live) this.#draw();
    this.#drawnLines = 0;
  }

  #printLine(record: LiveRecord): void {
    for (const sentence of this.#panel?.news() ?? []) this.say(sentence);
    if (record.kind === 'phase' || (record.kind === 'island' && this.#panel === undefined))
      this.say(describeRecord(record)!);
    // Rounds and validations can be hours apart, and a silent log looks like a hung run.
    const maxSilenceS = Math.min(MAX_PROGRESS_INTERVAL_S, Math.max(MIN_PROGRESS_INTERVAL_S, this.#view.atS / 20));
    const isDue = record.kind === 'progress' && this.#view.atS - this.#printedAtS >= maxSilenceS;
    if (record.kind === 'evaluation' || isDue) this.say(this.#headline());
    const { totalSteps } = this.#view;
    const between = isEndless(totalSteps) ? ENDLESS_TABLE_STEPS : totalSteps / 20;
    if (record.kind === 'merge' && record.runStep - this.#printedStep >= between) {
      this.#printedStep = record.runStep;
      for (const line of this.#rows()) this.#out.write(`${' '.repeat(14)}${line}\n`);
    }
  }

  #headline(): string {
    const view = this.#view;
    const loss = view.validation.at(-1);
    const left = remainingS(view);
    const done = Math.round(stepsDone(view));
    return [
      isEndless(view.totalSteps)
        ? `step ${done}`
        : `step ${done} of ${view.totalSteps} (${percent(done / view.totalSteps)})`,
      loss === undefined ? undefined : `validation loss ${loss.loss.toFixed(4)} at step ${loss.runStep}`,
      left === null ? undefined : `${left < 60 ? 'under' : 'about'} ${roughly(left)} left`,
    ]
      .filter((part) => part !== undefined)
      .join(' · ');
  }

  #rows(): readonly string[] {
    const { islands, training } = this.#view;
    const rows = entriesOf(islands, MAX_ROWS)
      .toSorted(([a], [b]) => byName(a, b))
      .map(([name, row]) =>
        [
          name.padEnd(12),
          row.status.padEnd(8),
          `step ${String(row.step).padStart(5)}`,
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
    const { green, yellow, dim, bold } = this.#colors;
    const width = 40;
    const filled = Math.round((stepsDone(this.#view) / this.#view.totalSteps) * width);
    const bar = green('█'.repeat(filled)) + dim('░'.repeat(width - filled));
    const rows = this.#rows().map((row) => (row.includes('training') ? row : yellow(row)));
    const phase = bold(this.#view.phase);
    const head = [
      '',
      isEndless(this.#view.totalSteps) ? phase : `${bar}  ${phase}`,
      this.#headline(),
      dim(sparkline(this.#view)),
    ];
    const lines = [...head, ...rows, ...(this.#panel?.lines() ?? [])];
    this.#out.write(`${lines.join('\n')}\n`);
    // A line that is wider than the terminal wraps into several rows.
    const columns = Math.max(20, this.#out.columns ?? 80);
    const rowsOf = (line: string): number => Math.max(1, Math.ceil(stripVTControlCharacters(line).length / columns));
    this.#drawnLines = lines.reduce((sum, line) => sum + rowsOf(line), 0);
    this.#drawnAtMs = performance.now();
  }

  #erase(): void {
    if (this.#drawnLines > 0) this.#out.write(`\u001b[${this.#drawnLines}A\u001b[0J`);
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
/** The time between progress lines in plain output. It grows with the run, so that the log of a long one stays short. */
const [MIN_PROGRESS_INTERVAL_S, MAX_PROGRESS_INTERVAL_S] = [30, 600];
/** Maximum rows in the table. Thousands would not fit, and would slow the coordinator down. */
const MAX_ROWS = 64;
/** Steps between two tables in plain output, for an endless run. */
const ENDLESS_TABLE_STEPS = 100;
const LEVELS = '▁▂▃▄▅▆▇█';

/** JSON has no NaN, so an island reports the largest loss that it can in its place. */
const lossText = (loss: number | null): string =>
  loss === null ? '    –' : Math.abs(loss) >= NOT_FINITE_LOSS ? '  NaN' : loss.toFixed(3);

/** Validation losses so far as a row of bars, newest right. */
function sparkline({ validation }: View): string {
  if (validation.length < 2) return '';
  const losses = validation.map((v) => v.loss);
  const low = Math.min(...losses);
  const span = Math.max(...losses) - low || 1;
  const bars = losses.map((loss) => LEVELS[Math.round(((loss - low) / span) * (LEVELS.length - 1))]);
  return `validation  ${bars.join('')}  ${low.toFixed(3)}`;
}
