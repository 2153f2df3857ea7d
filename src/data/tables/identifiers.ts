import { foldName } from '../../util/formats/cells.ts';
import type { Label } from './labels.ts';

/**
 * Recognizes columns that identify a row instead of describing it. A model would memorize them, and in a file that is sorted
 * by class a row number gives the answer away.
 */

/** The names that pandas, R and Spark give the index that they write. */
const INDEX_NAME = /^(?:unnamed: \d+(?:\.\d+)?|__index_level_\d+__|\.\.\.1|row\.?names|_c0)$/;
const ROW_NAME = /^(?:index|idx|row|row (?:number|no|num)|no|nr|#|s no|sl no|serial(?: no| number)?)$/;
/** Column names that may mean a row number or a measurement: NO (nitric oxide), or a price index. */
const ROW_OR_VALUE_NAME = /^(?:no|index)$/;
/** These names indicate IDs only if all values differ. */
const KEY_NAME =
  /(?:^| )(?:key|pk|ref|reference|code|barcode|ticket|acct|number|num|no|nr|#)$|nummer$|^(?:[a-z]{1,2}|obj|object|cust|emp|subj|pat)id$/;
const ID_NAME =
  /(?:^| )(?:id|uuid|guid|identifier|mrn|ssn)$|^id |^(?:patient|customer|user|record|case|subject|sample|order|account|invoice|employee|student|member|passenger) ?(?:id|no|nr|number)$|^(?:kunden|patienten|fall|personal|auftrags|rechnungs) ?(?:id|nr|nummer)$/;
const PERSONAL_NAME =
  /^(?:(?:first|last|full|given|family|middle|sur|user|patient|customer|client|employee|student|contact) ?name|vorname|nachname|familienname|e ?mail(?: address)?|(?:tele)?phone(?: number)?)$/;
const PERSON_NAME =
  /^(?:name|(?:patient|customer|client|employee|student|person|member|doctor|physician|nurse|teacher|manager|agent|owner|author|contact|kunde|arzt|mitarbeiter)(?: name)?)$/;
/** "Ada Lovelace", "Lovelace, Ada" and "Dr. A. de Morgan". */
const FULL_NAME = /^\p{Lu}[\p{L}'’.-]*,?(?: \p{L}[\p{L}'’.-]*){0,2} \p{Lu}[\p{L}'’.-]*$/u;
const EMAIL_ADDRESS = /^[^\s@]+@[^\s@.]+\.[^\s@]+$/;
const TEXT_NAME = /(?:^| )(?:name|address|comments?|notes?|remarks?|description)$/;
const TIME_NAME = /(?:^| )(?:year|month|week|day|hour|time|age|t|x)$/;
/** Quantities that an experiment raises in steps of one: a known word, or a unit as in "load (kg)" and "dose_mg". */
const QUANTITY_NAME =
  /(?:^| )(?:temp|temperature|dose|depth|distance|speed|weight|height|length)(?: |$)| (?:[mk]?g|[mck]m|ml|ms|sec|min)$|[([].+[)\]]$/;
/** Below this many rows, a column may have a different value in each row by chance. */
const MIN_ROWS = 20;
const MANY_LABELS = 100;

/** "PassengerId" and "passenger_id" become "passenger id". */
const wordsOf = (name: string): string =>
  foldName(name.replace(/(\p{Ll})(\p{Lu})/gu, '$1 $2'))
    .replace(/[\s_.-]+/g, ' ')
    .trim();

export interface ColumnPlace {
  readonly name: string;
  readonly isFirst: boolean;
  /** Whether the table has no other column besides the target. */
  readonly isOnly: boolean;
  /** Whether its cell in the header is blank. */
  readonly isUnnamed: boolean;
}

const isIndex = ({ name, isFirst, isUnnamed }: ColumnPlace): boolean =>
  (isFirst && isUnnamed) || INDEX_NAME.test(foldName(name));

/** Whether a column holds personal data. A two-valued "phone" or "email" column is only a yes/no flag. */
const isPersonal = (words: string, distinct: number, count: number): boolean =>
  PERSONAL_NAME.test(words) && !(distinct === 2 && count > 4 && /^(?:e ?mail|(?:tele)?phone)$/.test(words));

/** Whether a column's name says that its values are codes, such as store_id. */
export const isNamedId = (name: string): boolean => ID_NAME.test(wordsOf(name));

/** Whether a name denotes a date or an event, rather than a quantity such as "births" or "sales per day". */
export const isNamedDay = (name: string): boolean =>
  /(?<!to)(?:^| )date$|^(?:date|fecha) |datum$|^(?:day|dob|born|birth(?:day|date)|visit|admitted|discharged|created|updated)(?: at| on)?$/.test(
    wordsOf(name),
  );

export const isNamedDate = (name: string): boolean =>
  isNamedDay(name) || isBirthDate(name) || /date|(?:^| )(?:dt|month|monat|period|timestamp)(?: |$)/.test(wordsOf(name));

export const isBirthDate = (name: string): boolean =>
  /birth|geburt|naissance|nacimiento|nascita|(?:^| )(?:dob|born|geboren)(?: |$)/.test(wordsOf(name));

/** Whether distinct values lie close together for their size, as issued numbers do and amounts seldom do. */
function isNarrow(values: Float64Array): boolean {
  const sorted = values.toSorted();
  return sorted.at(-1)! - sorted[0]! < Math.max(sorted[0]! / 10, 4 * sorted.length);
}

/** Whether all values are different integers with the same number of digits, as issued numbers are. */
function isFixedWidth(values: Float64Array, minDigits: number): boolean {
  const digits = String(values[0]).length;
  const fits = (n: number): boolean => Number.isInteger(n) && n > 0 && String(n).length === digits;
  return (
    values.length >= MIN_ROWS && digits >= minDigits && values.every(fits) && new Set(values).size === values.length
  );
}

const isMeasure = (words: string): boolean => TIME_NAME.test(words) || QUANTITY_NAME.test(words);

/** Whether a column that is used as a feature could hold IDs. Prices and populations can look the same. */
export function mayBeIdentifier(name: string, values: Float64Array): boolean {
  if (isMeasure(wordsOf(name)) || !values.every(Number.isInteger) || new Set(values).size < values.length) return false;
  if (ROW_OR_VALUE_NAME.test(wordsOf(name))) return true;
  // Treat a column with many round numbers as amounts: IDs are rarely round.
  if (values.length < MIN_ROWS || values.filter((n) => n % 10 === 0).length > values.length / 2) return false;
  return isFixedWidth(values, 4) || isNarrow(values) || values.every((n) => n >= 100_000);
}

/** Whether a column's name says that it holds postal codes. */
export const isPostalCode = (name: string): boolean =>
  /(?:^| )(?:zip|(?:zip|post|postal) ?code|plz|postleitzahl)$/.test(wordsOf(name));

/** @returns why a numeric column is an identifier, such as "row numbers"; undefined if it is a usable feature */
export function numericIdentifier(place: ColumnPlace, values: Float64Array): string | undefined {
  const given = values.filter((value) => !Number.isNaN(value));
  if (!given.every(Number.isInteger)) return undefined;
  if (isIndex(place)) return 'row numbers';
  const words = wordsOf(place.name);
  const distinct = new Set(given).size;
  if (isPersonal(words, distinct, given.length)) return 'personal details';
  if (ID_NAME.test(words) && distinct > given.length / 2) return 'IDs';
  if (distinct < values.length) return undefined;
  const sorted = given.toSorted();
  if (ROW_NAME.test(words)) {
    const isPlaced = isNarrow(given) || (place.isFirst && given.length >= MIN_ROWS);
    return isPlaced || !ROW_OR_VALUE_NAME.test(words) ? 'row numbers' : undefined;
  }
  if (place.isOnly) return undefined;
  if (KEY_NAME.test(words) && !isPostalCode(place.name) && isFixedWidth(given, 3)) return 'IDs';
  const isYears = sorted[0]! >= 1800 && sorted.at(-1)! <= 2100;
  const isMeasured = isYears || isMeasure(words);
  if (place.isFirst && !isMeasured && isFixedWidth(given, 5) && isNarrow(given) && mayBeIdentifier(place.name, given))
    return 'IDs';
  const isConsecutive = sorted.at(-1)! - sorted[0]! === sorted.length - 1 && !isMeasured;
  const isCounter = place.isFirst && given.length > 3 && (sorted[0] === 0 || sorted[0] === 1);
  return isConsecutive &&
    (isCounter || (given.length >= MIN_ROWS && (place.isFirst || sorted[0] === 0 || sorted[0] === 1)))
    ? 'row numbers'
    : undefined;
}

/** @returns why a text column is an identifier, such as "IDs"; undefined if it is a usable feature */
export function textIdentifier(place: ColumnPlace, labels: readonly Label[]): string | undefined {
  const words = wordsOf(place.name);
  const count = labels.reduce((sum, label) => sum + label.count, 0);
  if (isPersonal(words, labels.length, count)) return 'personal details';
  const mostly = (pattern: RegExp): boolean =>
    labels.length > 2 && labels.filter(({ name }) => pattern.test(name)).length > 0.8 * labels.length;
  // Names or email addresses that repeat because each person has several rows, such as visits or orders.
  if (labels.length <= count / 2 && (mostly(EMAIL_ADDRESS) || (PERSON_NAME.test(words) && mostly(FULL_NAME))))
    return 'personal details';
  // A column whose values repeat often is a category: in an identifier column most occur only once or twice.
  if (labels.length <= count / (labels.length > MANY_LABELS ? 4 : 2) || labels.length < 3) return undefined;
  if (isIndex(place)) return 'row names';
  if (ID_NAME.test(words)) return 'IDs';
  const hasWords = labels.filter(({ name }) => name.includes(' ')).length > labels.length / 2;
  const kind = hasWords || TEXT_NAME.test(words) ? 'names or free text' : 'IDs or codes';
  if (labels.length >= MIN_ROWS || TEXT_NAME.test(words)) return kind;
  // A short table may list each category once, as a federation's example table does.
  return labels.length === count && (hasWords || labels.every(({ name }) => /\d\d|@/.test(name))) ? kind : undefined;
}
