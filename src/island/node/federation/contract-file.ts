import { readFileSync } from 'node:fs';
import { tryParseJson } from '../../../util/attempt.ts';
import { explainSystemError, HelioError } from '../../../util/errors.ts';
import { type Contract, contractSchema } from '../../core/contract.ts';

/** @throws HelioError HELIO-1006 if the file is not a valid contract */
export function readContract(file: string): Contract {
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch (error) {
    throw explainSystemError(error, `read ${file}`);
  }
  const contract = contractSchema.safeParse(tryParseJson(text));
  if (contract.success) return contract.data;
  throw new HelioError('HELIO-1006', `${file} is not a valid contract.`, 'Create one: heliotrope site review LINK');
}
