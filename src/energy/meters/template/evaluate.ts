/** Evaluates a template's value expressions. A term is one raw value of a device: a JSON field, register or topic. */

import { HelioError } from '../../../util/errors.ts';
import { MissingValue, unusableResponse } from '../core/fault.ts';
import { at, matches, parsePath } from './json-path.ts';
import type { Expression, Simple } from './schema.ts';

export interface AnyTerm {
  readonly scale?: number | undefined;
  readonly optional?: boolean | undefined;
  readonly when?: readonly Condition[] | undefined;
}

/** A guard on a raw device value: another value from the same device, and a test that it must pass. */
interface Condition {
  readonly optional?: boolean | undefined;
  readonly above?: number | undefined;
  readonly below?: number | undefined;
  readonly mask?: number | undefined;
  readonly otherwise?: string | undefined;
}

/** Reads one term. Returns null if the device reports "not available"; throws on failure. */
export type ReadTerm<T> = (term: T, isCondition?: boolean) => Promise<number | null>;

export interface Evaluated {
  /** Null if the device reports "not available". */
  readonly value: number | null;
  /** True for a product of measurements, such as load percentage × rated power. */
  readonly modelled: boolean;
}

/** @throws HelioError of the first term that failed */
export async function evaluate<T extends AnyTerm>(
  expression: Expression<T>,
  read: ReadTerm<T>,
  device = 'The device',
): Promise<Evaluated> {
  const termValue: ReadTerm<T> = (term) => guarded(term, read, device);
  if (!('first' in expression)) return simple(expression, termValue);
  let missing: HelioError | undefined;
  let invalid: HelioError | undefined;
  let none = false;
  for (const alternative of expression.first) {
    try {
      const evaluated = await simple(alternative, termValue);
      if (evaluated.value !== null) return evaluated;
      none = true;
    } catch (error) {
      // Connection errors are not retried with the next alternative.
      if (!(error instanceof HelioError) || error.code !== 'HELIO-6102') throw error;
      if (error instanceof ConditionError) throw error;
      if (error instanceof MissingValue) missing ??= error;
      else invalid ??= error;
    }
  }
  // Throw an invalid value's error first, so that it is not mistaken for a component that is not installed.
  if (invalid !== undefined) throw invalid;
  if (!none && missing !== undefined) throw missing;
  return { value: null, modelled: false };
}

async function simple<T extends AnyTerm>(expression: Simple<T>, read: ReadTerm<T>): Promise<Evaluated> {
  if ('sum' in expression) return { value: await sumOf(expression.sum, read), modelled: false };
  if (!('product' in expression)) return { value: await read(expression), modelled: false };
  let product = expression.scale ?? 1;
  for (const term of expression.product) {
    const value = await read(term);
    if (value === null) return { value: null, modelled: true };
    product *= value;
  }
  return { value: product, modelled: true };
}

/** Null if all terms are optional and missing. */
async function sumOf<T extends AnyTerm>(terms: readonly T[], read: ReadTerm<T>): Promise<number | null> {
  let sum: number | null = null;
  for (const term of terms) {
    const value = await read(term);
    if (value !== null) sum = (sum ?? 0) + value;
    else if (term.optional !== true) return null;
  }
  return sum;
}

/** The scaled value of a term; null if a condition fails, or if the term is optional and missing. */
async function guarded<T extends AnyTerm>(term: T, read: ReadTerm<T>, device: string): Promise<number | null> {
  for (const condition of term.when ?? []) {
    if (holds(condition, await conditionValue(read(condition as T, true)))) continue;
    if (condition.otherwise === undefined) return null;
    throw new ConditionError(
      'HELIO-6102',
      `${device}: ${condition.otherwise}.`,
      'Check the device in its own app or web page.',
    );
  }
  const value = await (term.optional === true ? unlessMissing(read(term)) : read(term));
  return value === null ? null : value * (term.scale ?? 1);
}

function holds({ optional, above, below, mask }: Condition, value: number | null): boolean {
  if (value === null) return optional === true;
  if (above === undefined && below === undefined && mask === undefined) return value !== 0;
  return (
    (above === undefined || value > above) &&
    (below === undefined || value < below) &&
    (mask === undefined || (value & mask) !== 0)
  );
}

/** A `when` condition could not be evaluated. The right alternative is then unknown, so no other one is tried. */
class ConditionError extends HelioError {}

const conditionValue = (value: Promise<number | null>): Promise<number | null> =>
  unlessMissing(value).catch((error: unknown) => {
    throw error instanceof HelioError ? new ConditionError(error.code, error.what, error.remedy) : error;
  });

const unlessMissing = (value: Promise<number | null>): Promise<number | null> =>
  value.catch((error: unknown) => {
    if (error instanceof MissingValue) return null;
    throw error;
  });

const NUMBER = /^[-+]?(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d{1,3})?$/i;
/** Strings that devices and Home Assistant use for "not available". */
const NONE = /^(?:|unavailable|unknown|none|null|nan|n\/?a|-)$/i;
const MAX_SHOWN = 60;

type States = string | number | readonly (string | number)[];

/** The states that mean 1, and those that mean 0. */
export interface StateMapping {
  readonly is?: States | undefined;
  readonly isNot?: States | undefined;
}

/**
 * Converts a raw device value to a number.
 *
 * @param words states that map to 1 (`is`) and to 0 (`isNot`; by default all others)
 * @param where location for error messages, such as `a.b in /status`
 * @throws HelioError HELIO-6102 if the value is missing or not a number
 */
export function numberOf(raw: unknown, { is, isNot }: StateMapping, device: string, where: string): number | null {
  if (raw === undefined) throw new MissingValue(device, `the response has no ${where}`);
  if (raw === null) return null;
  if (is !== undefined) {
    const text = String(raw);
    const has = (states: States): boolean =>
      [states].flat().some((state) => text === String(state) || text.split(/\s+/).includes(String(state)));
    if (has(is)) return 1;
    if (isNot !== undefined && has(isNot)) return 0;
    // "unavailable" is neither on nor off.
    if (NONE.test(text.trim())) return null;
    if (isNot === undefined) return 0;
    const known = [is, isNot].flat().join(', ');
    throw unusableResponse(
      device,
      `${where} is ${JSON.stringify(text.slice(0, MAX_SHOWN))}, which is not one of ${known}`,
    );
  }
  if (typeof raw === 'boolean') return raw ? 1 : 0;
  if (typeof raw === 'number' && Number.isFinite(raw)) return raw;
  if (typeof raw === 'string') {
    const text = raw.trim();
    if (NUMBER.test(text)) return Number(text);
    if (NONE.test(text)) return null;
  }
  const shown = JSON.stringify(raw)?.slice(0, MAX_SHOWN);
  throw unusableResponse(device, `${where} is ${shown}, which is not a number`);
}

/** The number at a JSON path of an HTTP or MQTT body, or without a path the whole body. Throws HELIO-6102 if none. */
export function numberInText(
  body: string,
  path: string | undefined,
  words: StateMapping & { readonly aggregate?: Aggregate | undefined },
  device: string,
  where: string,
): number | null {
  if (path === undefined) return numberOf(body.slice(0, 1_000), words, device, where);
  // An empty MQTT message or HTTP body means that the device has disconnected, so the value is unavailable.
  if (body.trim() === '') return null;
  let document: unknown;
  try {
    document = JSON.parse(body);
  } catch {
    const html = /^\s*</.test(body) ? ' (it looks like a web page, such as a login page or another device)' : '';
    throw unusableResponse(device, `${where} is not JSON${html}: ${JSON.stringify(body.slice(0, MAX_SHOWN))}`);
  }
  const [steps, place] = [parsePath(path)!, `${path} in ${where}`];
  return words.aggregate === undefined
    ? numberOf(at(document, steps), words, device, place)
    : aggregated(matches(document, steps), words.aggregate, (raw) => numberOf(raw, words, device, place));
}

type Aggregate = 'sum' | 'mean' | 'count';

/** Elements without the field are skipped, such as an inverter without a battery. If all lack it, it is missing. */
function aggregated(
  found: readonly unknown[],
  aggregate: Aggregate,
  toNumber: (raw: unknown) => number | null,
): number | null {
  const present = found.filter((raw) => raw !== undefined);
  if (found.length > 0 && present.length === 0) return toNumber(undefined);
  if (aggregate === 'count') return present.filter((raw) => raw !== null).length;
  const numbers = present.map(toNumber).filter((value) => value !== null);
  if (numbers.length === 0) return null;
  const sum = numbers.reduce((total, value) => total + value, 0);
  return aggregate === 'sum' ? sum : sum / numbers.length;
}

/** All terms of an expression, their conditions included. */
export function termsOf<T extends object>(expression: Expression<T>): readonly T[] {
  const all: T[] = [];
  for (const simple of 'first' in expression ? expression.first : [expression]) {
    if ('sum' in simple) all.push(...simple.sum);
    else if ('product' in simple) all.push(...simple.product);
    else all.push(simple);
  }
  return all.flatMap((term) => [term, ...((term as { readonly when?: readonly T[] }).when ?? [])]);
}
