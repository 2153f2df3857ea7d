import { readFileSync, realpathSync, statSync } from 'node:fs';
import { isDeepStrictEqual } from 'node:util';
import type { Mode } from '../../energy/policy/index.ts';
import { withMode } from '../../energy/site/mode.ts';
import { parseSite } from '../../energy/site/site-file.ts';
import type { Source } from '../../formats/problems.ts';
import { decodeYaml, editYamlBytes } from '../../formats/yaml-text.ts';
import { HelioError } from '../../util/errors.ts';
import { writeWhole } from '../../util/files.ts';

/**
 * Sets `policy.mode` in a site file. A running island applies the change immediately.
 * @returns whether the mode changed
 * @throws HelioError HELIO-1011 if the file is invalid or does not support that mode; the file is then unchanged
 */
export function changeMode(file: string, mode: Mode): boolean {
  const source: Source = { name: `The site file ${file}`, code: 'HELIO-1011' };
  const bytes = readFileSync(file);
  const site = parseSite(decodeYaml(bytes, source), file);
  const changed = editYamlBytes(bytes, source, (text) => withMode(text, mode));
  if (bytes.equals(changed)) return false;
  if (!isDeepStrictEqual(parseSite(decodeYaml(changed, source), file), { ...site, policy: { ...site.policy, mode } }))
    throw new HelioError(
      'HELIO-1011',
      `${file}: policy.mode cannot be set without changing other settings.`,
      `Write mode: ${mode} under policy in an editor.`,
    );
  // The file may hold tokens, so its permissions are kept. A symbolic link stays a link.
  writeWhole(realpathSync(file), changed, statSync(file).mode & 0o777);
  return true;
}
