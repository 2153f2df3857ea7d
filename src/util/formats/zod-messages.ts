/**
 * The only code that reads Zod's English messages. An issue omits the input, so only its message tells what was
 * received, and whether the schema has replaced the default wording.
 */
import type { z } from 'zod';

type Issue = z.core.$ZodIssue;

export const isMissing = ({ message }: Issue): boolean => message.endsWith('received undefined');

/** The type or the values that the schema wanted. */
export const expectedIn = ({ message }: Issue): string | undefined =>
  /expected (.+?)(?:, received .*)?$/.exec(message)?.[1];

const BOUNDS = { '>=': 'at least', '>': 'more than', '<=': 'at most', '<': 'less than' } as const;

const WITHOUT_UNIT = 'it must be a plain number, in the unit that the key or its reference names';
const hasUnit = (value: unknown): boolean => typeof value === 'string' && /^[\d.]+\s*°?[a-z/]+$/i.test(value);

/** The message as a clause for the author of a file. @param value the offending value, if it is a scalar */
export const reworded = (issue: Issue, value: unknown): string =>
  issue.message
    .replace(/^Invalid [a-z ]+[:.] [Ee]xpected/, 'expected')
    .replace(/^Too/, 'too')
    .replace(/^expected number, received (NaN|-?Infinity|number)$/, 'it must be a finite number')
    .replace(/^expected int, received number$/, 'it must be a whole number')
    .replace(/^expected (number|int), received string$/, (plain) => (hasUnit(value) ? WITHOUT_UNIT : plain))
    .replace(/expected number to be ([<>]=?)/, (_, sign: keyof typeof BOUNDS) => `it must be ${BOUNDS[sign]} `);
