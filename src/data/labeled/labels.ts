/** What a pretrained model learns to predict from a table: one class, several labels, or numbers. */

import { orUndefined } from '../../util/attempt.ts';
import { isMissing } from '../../util/formats/cells.ts';
import { counted, quoted } from '../../util/formats/problems.ts';
import type { PredictionTask } from '../examples.ts';
import { type EncodedTargets, encodeTargets, unknownValue } from '../tables/encode-rows.ts';
import { isNamedId, mayBeIdentifier } from '../tables/identifiers.ts';
import { inferTargets, MAX_CATEGORIES, type TableRequest } from '../tables/infer-layout.ts';
import { classOrderOf, labelIndexer, labelsOf, labelText, UNKNOWN } from '../tables/labels.ts';
import type { Column, TableLayout } from '../tables/layout.ts';
import { listed, requireColumn, type TablePart, unusable } from '../tables/table-parts.ts';

export interface Labels {
  readonly task: PredictionTask;
  /** It has no features. With several labels per row, a categorical target holds lists. */
  readonly layout: TableLayout;
}

export type LabelRequest = Omit<TableRequest, 'heldOut' | 'task'> & {
  readonly task?: PredictionTask | 'auto' | undefined;
};

/** The name of each output. */
export function labelNames({ layout: { targets } }: Labels): readonly string[] {
  return targets[0]!.kind === 'category' ? targets[0]!.values : targets.map(({ name }) => name);
}

/** The labels of class folders, or of lists. */
export const labelsNamed = (task: PredictionTask, name: string, values: readonly string[]): Labels => ({
  task,
  layout: { version: 2, features: [], targets: [{ name, kind: 'category', values }] },
});

/** The labels in the order of `names`, which are in lowercase. They stay as they are unless both have the same classes. */
export function inOrderOf(labels: Labels, names: readonly string[]): Labels {
  const [target] = labels.layout.targets;
  if (target?.kind !== 'category' || target.values.length !== names.length) return labels;
  const values = names.flatMap((name) => target.values.find((value) => value.toLowerCase() === name) ?? []);
  if (new Set(values).size < names.length || values.every((value, i) => value === target.values[i])) return labels;
  return { ...labels, layout: { ...labels.layout, targets: [{ ...target, values }] } };
}

const isList = (cell: unknown): boolean => Array.isArray(cell) || /^\[.*\]$/s.test(labelText(cell));

/** The list in a cell, or in its JSON text. */
function arrayOf(cell: unknown): readonly unknown[] | undefined {
  if (Array.isArray(cell)) return cell;
  return isList(cell) ? orUndefined(() => JSON.parse(labelText(cell)) as unknown[]) : undefined;
}

/** Unlike a class such as "[deleted]" or "[18, 65]", a list of names is never one label. */
const isNameList = (cell: unknown): boolean => Array.isArray(cell) || /^\[\s*["'{].*\]$/s.test(labelText(cell));

const holdsRecords = (cell: unknown): boolean =>
  arrayOf(cell)?.some((item) => typeof item === 'object' && item !== null) ?? /^\[\s*\{/.test(labelText(cell));

/** The labels in a list, in its JSON or Python text, or between commas, semicolons or bars. */
function itemsOf(cell: unknown): readonly string[] {
  const array = arrayOf(cell);
  if (array !== undefined) return array.map(labelText).filter((item) => item !== '');
  const text = labelText(cell);
  const inQuotes = isList(text) ? [...text.matchAll(/"([^"]*)"|'([^']*)'/g)].map(([, a, b]) => a ?? b!) : [];
  const items = inQuotes.length > 0 ? inQuotes : isList(text) ? text.slice(1, -1).split(/[,\s]+/) : text.split(/[,;|]/);
  return items.map((item) => item.trim()).filter((item) => item !== '');
}

/** @throws HelioError HELIO-1003 if the targets are missing, constant or IDs, or do not fit the task */
export function inferLabels(
  parts: readonly TablePart[],
  request: LabelRequest,
): Labels & { notices: readonly string[] } {
  const { target, task = 'auto' } = request;
  const [{ file }, order] = [parts[0]!, classOrderOf(request.classes, target[0]!)];
  const cells = parts.flatMap((part) => part.column(target[0]!) ?? []);
  const given = cells.filter((cell) => Array.isArray(cell) || !isMissing(cell));
  const hasLists =
    given.length > 0 &&
    (task === 'multi-label' || (task === 'auto' && (given.every(isList) || given.some(isNameList))));
  if (target.length === 1 && hasLists) return listLabels(file, target[0]!, given, order);
  if (target.length === 1 && task === 'auto' && !request.private && !order) refuseIds(file, target[0]!, given);
  const { layout, notices } = inferTargets(parts, { ...request, task: task === 'multi-label' ? 'regression' : task });
  const [first] = layout.targets;
  if (first?.kind === 'category')
    return { task: 'classification', layout, notices: [...notices, ...classNotices(first)] };
  const numbers = encodeTargets(parts, layout).targets as Float64Array;
  if (target.length === 1 && task === 'auto' && numbers.length >= MIN_ID_ROWS && mayBeIdentifier(target[0]!, numbers))
    notices.push(
      `${target[0]} has another whole number in every row, such as ${numbers[0]}. If these are IDs, name the column of the labels in data.target.`,
    );
  const areFlags = target.length > 1 && numbers.every((x) => x === 0 || x === 1);
  if (task === 'multi-label' && !areFlags)
    throw unusable(file, `${listed(target)} have values other than 0 and 1`, 'Correct them, or remove model.task.');
  return areFlags && task !== 'regression'
    ? { task: 'multi-label', layout, notices: [] }
    : { task: 'regression', layout, notices };
}

function listLabels(file: string, name: string, cells: readonly unknown[], order?: readonly string[]) {
  if (cells.some(holdsRecords))
    throw unusable(
      file,
      `the lists in ${name} hold records or other lists`,
      'List only the names of the labels, as in ["a", "b"].',
    );
  const lists = cells.map(itemsOf);
  const values = order ?? labelsOf(lists.flat(), false).map((label) => label.name);
  const areFlags = lists.some((list) => new Set(list).size < list.length) && values.join() === '0,1';
  if (values.length >= 2 && values.length <= MAX_CATEGORIES && !areFlags)
    return { ...labelsNamed('multi-label', name, values), notices: [] };
  throw unusable(
    file,
    areFlags
      ? `${name} holds lists of 0 and 1, which do not name their labels`
      : `${name} has ${counted(values.length, 'different label')}, but 2 to ${MAX_CATEGORIES} are supported`,
    'List the names of the labels in each row. Or give each label a column of 0 and 1, and list them in data.target.',
  );
}

/** Below this many rows, each may have another label by chance. */
const MIN_ID_ROWS = 20;

/** A model cannot learn labels that hardly repeat, unless they are quantities. */
function refuseIds(file: string, name: string, cells: readonly unknown[]): void {
  const distinct = new Set(cells.map(labelText));
  const numbers = [...distinct].map(Number).sort((a, b) => a - b);
  const isCounter = numbers.every((x, i) => x === numbers[0]! + i) && distinct.size === cells.length;
  const isWords = numbers.every(Number.isNaN) && ![...distinct].every((cell) => /^\W*\d[\d\W]*\w{0,3}$/.test(cell));
  if (cells.length < MIN_ID_ROWS || 2 * distinct.size <= cells.length || !(isCounter || isWords || isNamedId(name)))
    return;
  throw unusable(
    file,
    `the label column ${name} looks like IDs or free text: it has ${counted(distinct.size, 'different value')} in ${counted(cells.length, 'row')}, such as ${quoted(cells[0])}`,
    'Name the column of the labels in data.target. If this is that column, set model.task to classification or regression.',
  );
}

/** Warns of classes such as "sports;politics" beside "sports", and of -1, with which GLUE marks unlabeled rows. */
function classNotices({ name, values }: Column & { readonly kind: 'category' }): readonly string[] {
  if (values.length > 2 && values.every((value, i) => value === `${i - 1}`))
    return [
      `-1 in ${name} is taken as a class. If it marks rows without a label, remove those rows or empty their cells.`,
    ];
  const joined = values.find(
    (each) => itemsOf(each).length > 1 && itemsOf(each).every((item) => values.includes(item)),
  );
  return joined === undefined
    ? []
    : [`${quoted(joined)} in ${name} is taken as one class. If rows have several labels, set model.task: multi-label.`];
}

/** An empty list is a row without any of the labels. @throws HelioError HELIO-1003 with the line of an unknown label */
export function encodeLabels(parts: readonly TablePart[], { task, layout }: Labels): EncodedTargets {
  const column = layout.targets[0]!;
  if (task !== 'multi-label') return encodeTargets(parts, layout);
  if (column.kind === 'number') {
    const encoded = encodeTargets(parts, layout);
    if (encoded.targets.every((x) => x === 0 || x === 1)) return encoded;
    throw unusable(parts[0]!.file, 'its label columns have values other than 0 and 1', 'Correct them.');
  }
  const cells = parts.flatMap((part) => requireColumn(part, column.name));
  const [indexOf, outputs] = [labelIndexer(column.values, false, true), column.values.length];
  const targets = new Float64Array(cells.length * outputs);
  for (const [row, cell] of cells.entries())
    for (const item of itemsOf(cell)) {
      if (indexOf(item) === UNKNOWN) throw unknownValue(parts, column, cells.with(row, item), row);
      if (indexOf(item) >= 0) targets[row * outputs + indexOf(item)] = 1;
    }
  const empty = cells.filter((cell) => !Array.isArray(cell) && labelText(cell) === '').length;
  const notices =
    empty === 0
      ? []
      : [
          `Read ${counted(empty, 'row')} without ${column.name} as having none of the labels. Remove rows that are only not labeled yet.`,
        ];
  return { rows: [...cells.keys()], targets, outputs, notices };
}
