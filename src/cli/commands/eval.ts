import { Option } from 'commander';
import { sourceLossesText } from '../../api/schemas/source-text.ts';
import { scoreText, taskSetupText } from '../../coordinator/report/task-text.ts';
import type { PreferenceScores } from '../../coordinator/run/evaluation/evaluate-text.ts';
import { evaluateTasks } from '../../coordinator/run/tasks/evaluate-tasks.ts';
import { findModel } from '../../coordinator/run-folder/find-model.ts';
import { checkModel } from '../../coordinator/run-folder/model-checks.ts';
import type { TaskOptions } from '../../data/tasks/read-task.ts';
import { compareWithLocal } from '../../ml/artifacts/model/compare-with-local.ts';
import {
  type EvalOptions,
  evaluateModel,
  type ModelEvaluation,
  TEXT_FLAGS,
} from '../../ml/artifacts/model/evaluate-model.ts';
import { type DeviceOption, INFERENCE_DEVICES } from '../../ml/engine-choice/open-inference.ts';
import type { TaskResult } from '../../ml/inference/score-task.ts';
import { comparisonLines } from '../../ml/metrics/comparison.ts';
import { metricLines } from '../../ml/metrics/text.ts';
import { HelioError } from '../../util/errors.ts';
import { count, integer, percent } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { collect, whole } from '../common/arguments.ts';
import { type CommandContext, print, printJson, type Registrar, STOP_SIGNALS, tell } from '../common/context.ts';

export interface EvalCommandOptions extends EvalOptions, TaskOptions {
  readonly task?: readonly string[];
  readonly compare?: boolean;
}

export function registerEval({ command, finish, context }: Registrar): void {
  command(
    'eval <run>',
    'evaluate a trained model on its held-out data, other data or tasks',
    '  heliotrope eval quickstart\n  heliotrope eval quickstart --data other.txt\n  heliotrope eval irises --data patients.csv\n  heliotrope eval mine --task quiz.jsonl --task arc.yaml --limit 200',
  )
    .option('--data <path>', "data to evaluate on instead of the run's held-out data; may be repeated", collect)
    .option(
      '--compare',
      "for a federation site: compare the model with one trained on the site's --data alone, on its held-out examples",
    )
    .option('--tokens <n>', 'maximum tokens or examples to evaluate', whole(1, 1e9))
    .addOption(
      new Option(
        '--sequence-length <n>',
        'with --data: maximum tokens per record (default 16384) or text window (1024)',
      ).argParser(whole(1, 2 ** 24)),
    )
    .option('--field <name>', 'with --data: the field or column that holds the text')
    .option('--prompt-field <name>', 'with --data: the field or column that holds the prompt')
    .option('--completion-field <name>', 'with --data: the field or column that holds the answer')
    .option('--task <file>', 'task to score: lm-eval YAML, JSON Lines or CSV; may be repeated', collect)
    .option('--limit <n>', 'score only the first n items of each task', whole(1, 1e8))
    .option('--fewshot <n>', "solved examples before each item; default: the task's", whole(0, 1_000))
    .option('--chat', "format a task's prompts with the model's chat template")
    .addOption(
      new Option('--device <name>', 'auto runs a large model on a GPU if PyTorch is installed').choices(
        INFERENCE_DEVICES,
      ),
    )
    .action(async (run: string, options: EvalCommandOptions) => finish(await evaluate(run, options, context())));
}

export async function evaluate(run: string, options: EvalCommandOptions, context: CommandContext): Promise<number> {
  checkOptions(options);
  if (options.task !== undefined) return scoreTasks(run, options.task, options, context);
  if (options.compare === true) return compare(run, options.data!, context);
  const progress = progressLines();
  const result = await evaluateModel(context.runs, run, options, tell, exitOnSignals, (share) =>
    progress('the text', share),
  );
  if (context.json) printJson(result);
  else {
    print(summaryLine(result));
    if (result.sourceLosses !== undefined) print(`by source: ${sourceLossesText(result.sourceLosses)}`);
    if (result.preferences !== undefined) print(preferenceLine(result.preferences));
    for (const { file, loss, accuracy, tokens } of result.files ?? [])
      print(
        `  ${file}: loss ${loss.toPrecision(4)}${accuracy === undefined ? '' : ` · ${(100 * accuracy).toFixed(2)} % accuracy`} · ${count(tokens, 'example')}`,
      );
    if (result.metrics !== undefined) for (const line of metricLines(result.metrics)) print(line);
  }
  return 0;
}

async function compare(run: string, data: readonly string[], context: CommandContext): Promise<number> {
  const folder = await findModel(context.runs, run);
  for (const warning of await checkModel(folder)) tell(warning);
  exitOnSignals();
  const comparison = await compareWithLocal(folder, data, { notify: (notice) => tell(sanitized(notice, 2_000)) });
  if (context.json) printJson({ run: folder, ...comparison });
  else for (const line of comparisonLines(comparison)) print(line);
  return 0;
}

/** Called once the data are ready: tokenizing blocks the event loop, so the handlers could not have run earlier. */
function exitOnSignals(): void {
  for (const signal of STOP_SIGNALS) process.once(signal, () => process.exit(130));
}

const TEXT_OPTIONS = Object.keys(TEXT_FLAGS) as (keyof typeof TEXT_FLAGS)[];

function checkOptions(options: EvalCommandOptions): void {
  const unrelated = (['task', 'tokens', ...TEXT_OPTIONS, 'device'] as const).some(
    (name) => options[name] !== undefined,
  );
  if (options.compare === true && (options.data === undefined || unrelated))
    throw new HelioError(
      'HELIO-1006',
      '--compare takes --data and no other option.',
      'Pass the files that this site joined with: --compare --data FILE.',
    );
  const hasTask = options.task !== undefined;
  const others = hasTask ? (['data', 'tokens', ...TEXT_OPTIONS] as const) : (['limit', 'fewshot', 'chat'] as const);
  const given = others.find((name) => options[name] !== undefined);
  if (given === undefined) return;
  const flag = new Map(Object.entries(TEXT_FLAGS)).get(given) ?? `--${given}`;
  throw hasTask
    ? new HelioError('HELIO-1006', `${flag} cannot be combined with --task.`, 'Remove it; --limit shortens a task.')
    : new HelioError('HELIO-1006', `${flag} applies only to tasks.`, 'Add --task FILE, or remove it.');
}

const PROGRESS_INTERVAL_MS = 15_000;

function progressLines(): (subject: string, share: number) => void {
  let shownMs = performance.now();
  return (subject, share) => {
    if (performance.now() - shownMs < PROGRESS_INTERVAL_MS) return;
    shownMs = performance.now();
    tell(`Scoring ${sanitized(subject)}: ${percent(share)}`);
  };
}

async function scoreTasks(
  run: string,
  files: readonly string[],
  options: TaskOptions & DeviceOption,
  context: CommandContext,
): Promise<number> {
  const tasks: TaskResult[] = [];
  const folder = await evaluateTasks(context.runs, run, files, options, {
    notify: (notice) => tell(sanitized(notice, 2_000)),
    onReady: exitOnSignals,
    onProgress: progressLines(),
    onResult(result) {
      tasks.push(result);
      if (!context.json) print(taskLine(result));
    },
  });
  if (context.json) printJson({ run: folder, tasks });
  return 0;
}

const taskLine = (result: TaskResult): string =>
  [
    sanitized(result.task),
    ...result.metrics.map((score) => `${sanitized(score.metric)} ${scoreText(score)}`),
    taskSetupText({ ...result, items: result.items.length }),
  ].join(' · ');

const preferenceLine = ({ pairs, rankingAccuracy, dpoLoss, rewardAccuracy = 0 }: PreferenceScores): string =>
  [
    `${count(pairs, 'preference pair')} (the loss above is of the chosen answers)`,
    `ranking accuracy ${(100 * rankingAccuracy).toFixed(2)} %`,
    ...(dpoLoss === undefined
      ? []
      : [`DPO loss ${dpoLoss.toFixed(4)}`, `reward accuracy ${(100 * rewardAccuracy).toFixed(2)} %`]),
  ].join(' · ');

function summaryLine({ loss, bitsPerCharacter, r2, accuracy = 0, tokens }: ModelEvaluation): string {
  if (bitsPerCharacter !== undefined)
    return `loss ${loss.toFixed(4)} nats per token · perplexity ${Math.exp(loss).toFixed(2)} · ${bitsPerCharacter.toFixed(3)} bits per character · ${integer(tokens)} tokens`;
  if (r2 !== undefined)
    return `mean squared error ${loss.toPrecision(6)} in the target's units · R² ${r2.toFixed(4)} · ${count(tokens, 'example')}`;
  return `loss ${loss.toFixed(4)} nats per example · ${(100 * accuracy).toFixed(2)} % accuracy · ${count(tokens, 'example')}`;
}
