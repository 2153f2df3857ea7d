/** A model's predictions for new rows or images, and their two output formats. */
import { outputLabelsOf } from '../../data/loading/output-labels.ts';
import type { ExamplePreparation } from '../../data/loading/run-data.ts';
import { csvRow } from '../../util/csv.ts';
import { sigmoid, softmax } from '../inference/predictor.ts';

export type InputCell = string | number | boolean | null;

export interface PredictedRow {
  /** One cell for each of {@link Predictions.columns}. */
  readonly input: readonly InputCell[];
  /** Logits or predicted numbers. Undefined when there is no prediction; `warning` then says why. */
  readonly outputs: Float32Array | undefined;
  readonly warning: string | undefined;
}

export type Task =
  | { readonly kind: 'classification'; readonly target: string; readonly classes: readonly string[] }
  | { readonly kind: 'multi-label'; readonly classes: readonly string[] }
  | { readonly kind: 'regression'; readonly targets: readonly { readonly name: string; readonly isDate: boolean }[] };

export interface Predictions {
  readonly task: Task;
  readonly columns: readonly string[];
  /** One prediction per input row, in input order. */
  readonly rows: readonly PredictedRow[];
  readonly notices: readonly string[];
}

/** Rounds to 7 significant digits, the precision of a float32. */
const rounded = (value: number): number => Number(value.toPrecision(7));
const MS_PER_DAY = 86_400_000;

/** Dates are trained as days since 1970. */
const inOwnUnits = (value: number, isDate: boolean): number | string | null =>
  isDate ? (new Date(Math.round(value * 1_440) * (MS_PER_DAY / 1_440)).toJSON() as string | null) : rounded(value);

export function taskOf(preparation: ExamplePreparation): Task {
  const classes = outputLabelsOf(preparation).map(({ name }) => name);
  if (preparation.kind === 'images') return { kind: 'classification', target: 'class', classes };
  if (preparation.kind === 'classifier' && preparation.labels.task === 'multi-label')
    return { kind: 'multi-label', classes };
  const { targets } = (preparation.kind === 'table' ? preparation : preparation.labels).layout;
  if (targets[0]?.kind === 'category') return { kind: 'classification', target: targets[0].name, classes };
  return {
    kind: 'regression',
    targets: targets.map((column) => ({ name: column.name, isDate: column.kind === 'number' && column.date === true })),
  };
}

export const predictedNames = (task: Task): readonly string[] =>
  task.kind === 'classification'
    ? [task.target]
    : task.kind === 'multi-label'
      ? ['labels']
      : task.targets.map(({ name }) => name);

/** The labels with a probability above one half. */
const labelsIn = (classes: readonly string[], logits: Float32Array): string[] =>
  classes.filter((_, i) => logits[i]! > 0);

/** A value for each target, and a probability for each class. */
export function interpret(task: Task, outputs: Float32Array) {
  if (task.kind === 'regression')
    return { values: task.targets.map(({ isDate }, i) => inOwnUnits(outputs[i]!, isDate)), probabilities: [] };
  if (task.kind === 'multi-label')
    return { values: [labelsIn(task.classes, outputs).join('; ')], probabilities: sigmoid(outputs).map(rounded) };
  const best = outputs.reduce((top, logit, i) => (logit > outputs[top]! ? i : top), 0);
  return { values: [task.classes[best]!], probabilities: softmax(outputs).map(rounded) };
}

/** Makes `name` unique with a numeric suffix if `taken` already has it, and adds the result to `taken`. */
export function distinctName(name: string, taken: Set<string>): string {
  let distinct = name;
  for (let n = 2; taken.has(distinct); n++) distinct = `${name}_${n}`;
  taken.add(distinct);
  return distinct;
}

/** The header, then each row: the input's cells, followed by the prediction. */
export function* tableRows({ task, columns, rows }: Predictions): Generator<readonly InputCell[]> {
  const hasWarnings = rows.some(({ warning }) => warning !== undefined);
  const added = [
    ...predictedNames(task).map((name) => `predicted_${name}`),
    ...('classes' in task ? task.classes.map((name) => `probability_${name}`) : []),
  ];
  const taken = new Set(columns);
  yield [...columns, ...[...added, ...(hasWarnings ? ['warning'] : [])].map((name) => distinctName(name, taken))];
  for (const { input, outputs, warning } of rows) {
    const result = outputs === undefined ? undefined : interpret(task, outputs);
    const cells = result === undefined ? added.map(() => null) : [...result.values, ...result.probabilities];
    yield [...input, ...cells, ...(hasWarnings ? [warning ?? null] : [])];
  }
}

/** The lines of a CSV file (RFC 4180), each with its line end. */
export function* csvLines(predictions: Predictions, separator = ','): Generator<string> {
  for (const cells of tableRows(predictions)) yield `${cells.map(csvCell).join(separator)}\n`;
}

export const csvCell = (cell: InputCell): string => csvRow([cell], { keepsNumbers: true });

const zip = <T>(names: readonly string[], values: readonly T[]): Record<string, T> =>
  Object.fromEntries(names.map((name, i) => [name, values[i]!]));

/** One object for each row. `prediction` is an object by target where a regression has several, and a list for labels. */
export function* jsonRows({ task, columns, rows }: Predictions): Generator<object> {
  const names = predictedNames(task);
  for (const { input, outputs, warning } of rows) {
    const result = outputs === undefined ? undefined : interpret(task, outputs);
    yield {
      input: zip(columns, input),
      prediction:
        result === undefined
          ? null
          : task.kind === 'multi-label'
            ? labelsIn(task.classes, outputs!)
            : names.length === 1
              ? result.values[0]
              : zip(names, result.values),
      ...(task.kind === 'regression'
        ? {}
        : { probabilities: result === undefined ? null : zip(task.classes, result.probabilities) }),
      warning,
    };
  }
}

/** The top-level fields of the JSON output, other than the predictions. */
export const jsonSummary = ({ task, rows, notices }: Predictions): object => ({
  task: task.kind,
  targets: predictedNames(task),
  ...('classes' in task ? { classes: task.classes } : {}),
  count: rows.length,
  notices,
});
