import { MODES, type Mode } from '../../energy/policy/index.ts';
import { modeOf } from '../../energy/site/mode.ts';
import { HelioError } from '../../util/errors.ts';

/** @throws HelioError HELIO-1006 listing the valid modes */
export function parseMode(flag: string, text: string): Mode {
  const mode = modeOf(text);
  if (mode !== undefined) return mode;
  throw new HelioError('HELIO-1006', `${flag} ${text} is not a valid mode.`, `Use one of: ${MODES.join(', ')}.`);
}
