import { HelioError } from '../../util/errors.ts';
import { columnFinder } from '../../util/formats/cells.ts';
import { counted, quoted } from '../../util/formats/problems.ts';
import type { NotedSplit, SplitRule } from '../row-order.ts';
import { type ColumnType, typeColumn } from './column-types.ts';
import { encodeTargets } from './encode-rows.ts';
import { isNamedId, isPostalCode, mayBeIdentifier, numericIdentifier, textIdentifier } from './identifiers.ts';
import { classOrderOf, isMissingLabel, type Label, labelsOf } from './labels.ts';
import type { Column, TableFormat, TableLayout } from './layout.ts';
import { checkNumbers } from './number-column.ts';
import { splitTable } from './split-table.ts';
import { listed, requireColumn, type TablePart, unusable } from './table-parts.ts';

/** Decides, once for a run and from the host's table, which columns are features and how each becomes numbers. */

/** The run file's settings for its table. */
export interface TableRequest extends Pick<TableFormat, 'decimal' | 'dateOrder'> {
  readonly target: readonly string[];
  /** If omitted, an integer target is a class. With `auto`, more than ten distinct integers mean regression. */
  readonly task?: 'classification' | 'regression' | 'auto' | undefined;
  /** A list of the feature columns, or a map from column name to type in which `*` stands for all other columns. */
  readonly columns?: readonly string[] | Readonly<Record<string, ColumnType>> | undefined;
  /** By column: its classes, in the order of their indexes. */
  readonly classes?: Readonly<Record<string, readonly string[]>> | undefined;
  /** Fraction of rows held out for validation. They are excluded from the means that impute missing values. */
  readonly heldOut: number;
  /** Default: rows are held out by position. */
  readonly split?: SplitRule | undefined;
  /** Whether the host's table is only a schema example for private site data. Constant columns are then kept. */
  readonly private?: boolean | undefined;
}

/** How one column of the host's table was read. It is shown to the host only. */
export interface ColumnReading {
  readonly name: string;
  readonly role: 'feature' | 'target' | 'ignored';
  /** "number, 0.42 to 80", "3 categories: C, Q, S", or why the column is ignored. */
  readonly description: string;
  readonly missing: number;
}

export interface InferredLayout {
  readonly layout: TableLayout;
  /** Indexes among the rows that have a target. */
  readonly split: NotedSplit;
  readonly readings: readonly ColumnReading[];
  readonly notices: readonly string[];
}

export const MAX_CATEGORIES = 256;
const MAX_NUMERIC_CLASSES = 10;
/** In these, the integers from 0 or 1 on number the classes, however many there are. */
const CLASS_COLUMNS = ['label', 'labels', 'class', 'category'];
const MAX_LISTED_COLUMNS = 20;
const BY_RUN_FILE = 'by data.columns';

interface Context {
  readonly parts: readonly TablePart[];
  readonly files: string;
  readonly format: TableFormat;
  readonly keepsConstants: boolean;
}

interface Decision {
  readonly reading: ColumnReading;
  /** The input columns that this feature yields: its value and missing-value indicator; none if it is ignored. */
  readonly columns: readonly Column[];
  readonly labels?: readonly Label[];
  /** A numeric feature's value in each row; NaN if it is missing. */
  readonly values?: Float64Array;
  /** A feature whose values look like IDs. */
  readonly isIdLike?: boolean;
}

/** Resolves the columns that the request names, and decides how its targets are read. */
function decideTargets(parts: readonly TablePart[], request: Omit<TableRequest, 'heldOut'>) {
  const { header, separator } = parts[0]!;
  const files = listed(parts.map(({ file }) => file));
  const { decimal, dateOrder } = request;
  const format: TableFormat = { strict: true, ...(decimal && { decimal, separator }), ...(dateOrder && { dateOrder }) };
  const context = { parts, files, format, keepsConstants: request.private === true || header.length === 2 };
  const find = columnFinder(header);
  const resolve = (name: string, purpose: string, key: string): string => {
    if (find(name) !== -1) return header[find(name)]!;
    // The target is often the last column.
    const last = header.length > MAX_LISTED_COLUMNS ? `, ending with ${listed(header.slice(-1))}` : '';
    const columns = `${listed(header, MAX_LISTED_COLUMNS)}${last}`;
    throw unusable(files, `it has no column ${name} ${purpose}; it has ${columns}`, `Correct ${key}.`);
  };
  const names = new Set(request.target.map((name) => resolve(name, 'to predict', 'data.target')));
  const { types, others } = declaredTypes(request.columns, (name) => resolve(name, 'for data.columns', 'data.columns'));
  const targets = [...names].map((name) => decideTarget(context, name, types.get(name), request, names.size));
  return { context, types, others, targets };
}

/** @throws HelioError HELIO-1003 if a named column does not exist, a value is invalid, or there is nothing to learn */
export function inferLayout(parts: readonly TablePart[], request: TableRequest): InferredLayout {
  const { header, separator, decimalMark, dateOrder: evidentOrder } = parts[0]!;
  const { decimal, dateOrder } = request;
  const { context, types, others, targets } = decideTargets(parts, request);
  const { files, format } = context;
  const targetNames = targets.map(({ reading }) => reading.name);
  // 1 for the rows that have a target.
  const use = new Uint8Array(parts.reduce((sum, part) => sum + part.rowCount, 0));
  for (let row = 0; row < use.length; row++) if (targets.every(({ hasValue }) => hasValue(row))) use[row] = 1;
  const kept = use.reduce((sum, used) => sum + used, 0);
  if (kept === 0) throw unusable(files, `no row has all of ${listed(targetNames)}`, 'Correct data.target.');

  const byName = new Map<string, Decision>(targets.map((target) => [target.reading.name, target]));
  const decisions = header.map(
    (name) =>
      byName.get(name) ??
      decideFeature(context, name, types.has(name) ? types.get(name) : others, types.has(name), use),
  );
  const features = decisions.flatMap(({ reading, columns }) => (reading.role === 'feature' ? columns : []));
  const ignored = decisions.flatMap(({ reading: { name, role, description } }) =>
    role === 'ignored' && description !== BY_RUN_FILE ? [`${name} (${description})`] : [],
  );
  if (features.length === 0)
    throw unusable(
      files,
      `it has no column besides ${listed([...targetNames, ...ignored])}`,
      ignored.some((each) => each.includes('free text'))
        ? 'To classify its text, name a pretrained model: --model answerdotai/ModernBERT-base. Otherwise add columns to learn from, or name them in data.columns.'
        : 'Add columns to learn from, or name them in data.columns.',
    );
  const idLike = decisions.flatMap(({ reading, isIdLike }) => (isIdLike ? [reading.name] : []));
  // Store the day/month order, because later prediction inputs often have too few rows to infer it.
  const order =
    dateOrder ?? (features.some((column) => column.kind === 'number' && column.date) ? evidentOrder : undefined);
  // Likewise store the decimal mark where it is ambiguous: with a semicolon separator or with decimal commas.
  const isInDoubt = decimal === undefined && decimalMark !== undefined && (decimalMark === ',' || separator === ';');
  const stored = {
    ...format,
    ...(isInDoubt ? { hostDecimal: decimalMark, separator } : {}),
    ...(order === undefined ? {} : { dateOrder: order }),
  };
  const unfilled: TableLayout = {
    version: 2,
    features,
    targets: targets.flatMap(({ columns }) => columns),
    format: stored,
  };
  const labeled = encodeTargets(parts, unfilled);
  const split = splitTable(parts, unfilled, labeled, { share: request.heldOut, rule: request.split });
  const trainingRows = split.training.map((i) => labeled.rows[i]!);
  const valuesOf = new Map(decisions.map(({ columns, values }) => [columns[0], values]));
  const withFill = (column: Column): Column => {
    const values = valuesOf.get(column);
    return column.kind === 'number' && values !== undefined
      ? { ...column, fill: meanOf(values, trainingRows) }
      : column;
  };
  return {
    layout: { ...unfilled, features: features.map(withFill) },
    split,
    readings: decisions.map(({ reading }) => reading),
    notices: [
      ...(ignored.length === 0
        ? []
        : [`Not used as features: ${listed(ignored)}. To use one, give its type in data.columns.`]),
      ...features
        .filter(
          (column) =>
            column.kind === 'number' && column.indicates === undefined && !column.lenient && isPostalCode(column.name),
        )
        .map(({ name }) => `${name} is read as a number. For postal codes, give it the type category in data.columns.`),
      ...(idLike.length === 0
        ? []
        : [
            `Used as features, but all ${kept.toLocaleString('en-US')} rows have different integers, as IDs do: ${listed(idLike)}. In data.columns, give IDs the type ignore, and quantities the type number.`,
          ]),
      ...extraColumnNotices(parts),
      ...spellingNotices(decisions),
      ...targets.flatMap(({ notices }) => notices),
    ],
  };
}

/** The layout of a table's targets alone, for a model that reads a text or an image. Throws like {@link inferLayout}. */
export function inferTargets(parts: readonly TablePart[], request: Omit<TableRequest, 'heldOut'>) {
  const { context, targets: decisions } = decideTargets(parts, request);
  const targets = decisions.flatMap(({ columns }) => columns);
  const layout: TableLayout = { version: 2, format: context.format, features: [], targets };
  // The caller reports rare classes.
  const notices = decisions.flatMap((each) => (each.labels === undefined ? each.notices : []));
  return { layout, notices: [...spellingNotices(decisions), ...notices] };
}

/** Normalizes `data.columns` to a map. If it is a list of names, each name maps to an undefined type. */
function declaredTypes(columns: TableRequest['columns'] = {}, resolve: (name: string) => string) {
  const entries: readonly (readonly [string, ColumnType | undefined])[] = Array.isArray(columns)
    ? [...columns.map((name) => [name, undefined] as const), ['*', 'ignore'] as const]
    : Object.entries(columns as Readonly<Record<string, ColumnType>>);
  return {
    types: new Map(entries.filter(([name]) => name !== '*').map(([name, type]) => [resolve(name), type])),
    others: entries.find(([name]) => name === '*')?.[1],
  };
}

const cellsOf = ({ parts }: Context, name: string): readonly unknown[] =>
  parts.length === 1 ? requireColumn(parts[0]!, name) : parts.flatMap((part) => requireColumn(part, name));

function decideTarget(
  context: Context,
  name: string,
  declared: ColumnType | undefined,
  request: Pick<TableRequest, 'task' | 'classes'>,
  targetCount: number,
): Decision & { readonly hasValue: (row: number) => boolean; readonly notices: readonly string[] } {
  const { parts, files, format } = context;
  const order = targetCount === 1 ? classOrderOf(request.classes, name) : undefined;
  const task = order !== undefined && request.task !== 'regression' ? 'classification' : request.task;
  const refuse = (detail: string, remedy: string): HelioError =>
    unusable(files, `the target column ${name} ${detail}`, remedy);
  if (declared === 'ignore') throw refuse('is ignored by data.columns', 'Remove it from data.columns.');
  const cells = cellsOf(context, name);
  const exact = declared === 'exact';
  const labels = labelsOf(cells, exact);
  if (labels.length === 0) throw refuse('has no values', 'Correct data.target.');
  if (labels.length === 1 && cells.length > 1)
    throw refuse(`is ${quoted(labels[0]!.name)} in every row`, 'Add rows with other values, or correct data.target.');
  const typed = typeColumn(parts, name, cells, declared, format);
  const numbers = new Set(typed.kind === 'number' ? typed.parsed.values.filter((value) => !Number.isNaN(value)) : []);
  const hasFractions = [...numbers].some((value) => !Number.isInteger(value));
  const isMany = numbers.size > MAX_NUMERIC_CLASSES;
  const areIndexes =
    columnFinder(CLASS_COLUMNS)(name) !== -1 && [...numbers].every((value) => value >= 0 && value <= numbers.size);
  const isQuantity =
    declared === 'number' ||
    targetCount > 1 ||
    numbers.size > MAX_CATEGORIES ||
    (task === 'auto' ? (isMany && !areIndexes) || hasFractions : isMany && hasFractions);
  if (task === 'regression' || (task !== 'classification' && isQuantity)) {
    if (typed.kind !== 'number')
      throw refuse(
        `has values such as ${quoted(labels.at(-1)!.name)}, and a regression needs numbers`,
        'Predict one column, with model.task: classification.',
      );
    checkNumbers(parts, typed.column, typed.parsed);
    const { values, missing, invalid } = typed.parsed;
    return {
      reading: {
        name,
        role: 'target',
        description: describeNumbers(typed.column, values),
        missing: missing + invalid.length,
      },
      columns: [typed.column],
      hasValue: (row) => !Number.isNaN(values[row]),
      notices:
        task === 'regression'
          ? []
          : [`${name} is predicted as a number. To predict classes, set model.task: classification.`],
    };
  }
  if (targetCount > 1)
    throw refuse('is one of several, but a classification needs exactly one', 'Name one column in data.target.');
  // Among numbered classes, a dash or "unknown" is a missing value.
  const isNumbered = typed.kind === 'number' && typed.parsed.invalid.length === 0;
  const hasValue = (row: number): boolean =>
    isNumbered ? !Number.isNaN(typed.parsed.values[row]) : !isMissingLabel(cells[row], exact);
  const given = cells.filter((_, row) => hasValue(row));
  const classes = isNumbered ? labelsOf(given, false) : labels;
  const values = order ?? classes.map((label) => label.name);
  if (values.length > MAX_CATEGORIES)
    throw new HelioError(
      'HELIO-1003',
      `The target column ${name} of the table ${files} has ${values.length} different ${isMany ? 'numbers' : 'values'}, but at most ${MAX_CATEGORIES} classes are supported.`,
      isMany ? 'To predict a number, set model.task: regression.' : 'Correct data.target, or merge rare classes.',
    );
  return {
    reading: {
      name,
      role: 'target',
      description: `${values.length} classes: ${listed(values, 6)}`,
      missing: cells.length - given.length,
    },
    columns: [
      { name, kind: 'category', values, ...(exact ? { exact } : {}), ...(isNumbered ? { numbered: true } : {}) },
    ],
    labels: classes,
    hasValue,
    notices: singleRowNotices(name, classes),
  };
}

/** In a small table, such as a federation's schema example, a class with one row is ordinary. */
const MIN_COMMON_CLASS_ROWS = 20;

function singleRowNotices(target: string, classes: readonly Label[]): readonly string[] {
  const single = classes.filter(({ count }) => count === 1).map(({ name }) => name);
  if (single.length === 0 || classes.every(({ count }) => count < MIN_COMMON_CLASS_ROWS)) return [];
  return [`Classes of ${target} with only one row: ${listed(single)}. Check for a typing error or a truncated file.`];
}

/** @param isNamed whether the run file names the column, which makes it a feature whatever it looks like */
function decideFeature(
  context: Context,
  name: string,
  declared: ColumnType | undefined,
  isNamed: boolean,
  use: Uint8Array,
): Decision {
  const ignore = (description: string): Decision => ({
    reading: { name, role: 'ignored', description, missing: 0 },
    columns: [],
  });
  if (declared === 'ignore') return ignore(BY_RUN_FILE);
  const { parts, format } = context;
  const { header, unnamed } = parts[0]!;
  const isFirst = name === header[0];
  const place = { name, isFirst, isOnly: header.length === 2, isUnnamed: isFirst && unnamed[0] === name };
  const cells = cellsOf(context, name);
  const feature = (column: Column, description: string, isGap: (row: number) => boolean): Decision => {
    const missing = use.reduce((count, used, row) => (used !== 0 && isGap(row) ? count + 1 : count), 0);
    const indicator = { name: `${name} (missing)`, kind: 'number', indicates: name } as const;
    return {
      reading: { name, role: 'feature', description, missing },
      columns: missing > 0 ? [column, indicator] : [column],
    };
  };

  const typed = typeColumn(parts, name, cells, declared, format);
  if (typed.kind === 'empty') return ignore('empty');
  const isConstant =
    typed.kind === 'number'
      ? typed.parsed.values.every((value, _, all) => value === all[0])
      : cells.every((cell) => cell === cells[0]);
  if (isConstant && !isNamed && !context.keepsConstants) return ignore('constant');
  const isCode = declared === undefined && isNamedId(name);
  if (typed.kind === 'number') {
    const { values } = typed.parsed;
    const identifier = isNamed || typed.column.date ? undefined : numericIdentifier(place, values);
    if (identifier !== undefined) return ignore(identifier);
    if (!isCode || values.some((value) => value % 1 > 0)) {
      checkNumbers(parts, typed.column, typed.parsed);
      const { column } = typed;
      const isPlain = !isNamed && !place.isOnly && (column.date ?? column.unit ?? column.symbol) === undefined;
      return {
        ...feature(column, describeNumbers(column, values), (row) => Number.isNaN(values[row])),
        values,
        isIdLike: isPlain && mayBeIdentifier(name, values),
      };
    }
  }
  const exact = declared === 'exact';
  const labels = labelsOf(cells, exact);
  const identifier = isNamed ? undefined : textIdentifier(place, labels);
  if (identifier !== undefined) return ignore(identifier);
  const frequent = mostFrequent(labels);
  const cellCount = (some: readonly Label[]): number => some.reduce((sum, { count }) => sum + count, 0);
  const isOpen = frequent.length < labels.length;
  if (isOpen && !isNamed && (isCode || cellCount(frequent) < cellCount(labels) / 2))
    return ignore(isCode ? 'IDs' : counted(labels.length, 'different value'));
  const values = frequent.map((label) => label.name);
  const column: Column = {
    name,
    kind: 'category',
    values,
    ...(exact ? { exact } : {}),
    ...(isOpen ? { open: true } : {}),
  };
  const description = `${isOpen ? `the ${values.length} most frequent of ` : ''}${labels.length} ${labels.length === 1 ? 'category' : 'categories'}: ${listed(values, 6)}`;
  return { ...feature(column, description, (row) => isMissingLabel(cells[row], exact)), labels };
}

/** At most {@link MAX_CATEGORIES} labels, in their order. */
function mostFrequent(labels: readonly Label[]): readonly Label[] {
  if (labels.length <= MAX_CATEGORIES) return labels;
  const kept = new Set(labels.toSorted((a, b) => b.count - a.count).slice(0, MAX_CATEGORIES));
  return labels.filter((label) => kept.has(label));
}

/** The mean over the training rows, which every site already receives with the run's scaling; 0 if they have no value. */
function meanOf(values: Float64Array, trainingRows: Uint32Array): number {
  const given = Float64Array.from(trainingRows, (row) => values[row]!).filter((value) => !Number.isNaN(value));
  return given.reduce((sum, value) => sum + value, 0) / Math.max(1, given.length);
}

function describeNumbers({ date, unit }: Column & { readonly kind: 'number' }, values: Float64Array): string {
  const given = values.filter((value) => !Number.isNaN(value));
  const range = [given.reduce((a, b) => Math.min(a, b)), given.reduce((a, b) => Math.max(a, b))];
  if (date) return `date, ${range.map((days) => new Date(days * 86_400_000).toISOString().slice(0, 10)).join(' to ')}`;
  return `number, ${range.map((value) => Number(value.toPrecision(10))).join(' to ')}${unit === undefined ? '' : ` ${unit}`}`;
}

/** The first file decides which columns the table has. */
function extraColumnNotices([first, ...others]: readonly TablePart[]): readonly string[] {
  const find = columnFinder(first!.header);
  const extra = new Set(others.flatMap(({ header }) => header.filter((name) => find(name) === -1)));
  return extra.size === 0 ? [] : [`Not used, because ${first!.file} lacks them: ${listed([...extra])}.`];
}

function spellingNotices(decisions: readonly Decision[]): readonly string[] {
  const merged = decisions.flatMap(({ reading, labels = [] }) => {
    const count = labels.reduce((sum, label) => sum + label.variantCount, 0);
    const example = labels.find(({ variants }) => variants.length > 0);
    if (example === undefined) return [];
    return [
      `${reading.name} (${counted(count, 'cell')}, such as ${quoted(example.variants[0])} for ${quoted(example.name)})`,
    ];
  });
  if (merged.length === 0) return [];
  return [
    `Merged spellings of one label in ${listed(merged)}. To keep them apart, give the column the type exact in data.columns.`,
  ];
}
