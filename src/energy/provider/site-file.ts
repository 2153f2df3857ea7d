import { readFileSync, realpathSync, statSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { readSource } from '../../coordinator/config/source-file.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import type { Source } from '../../util/formats/problems.ts';
import { decodeYaml, editYamlBytes } from '../../util/formats/yaml-text.ts';
import { problemOf } from '../../util/located-error.ts';
import type { Say } from '../../util/notices.ts';
import { withAbsolutePaths } from '../meters/setting-files.ts';
import { MODES, type Mode } from '../policy/index.ts';
import { withMode } from '../site/mode.ts';
import { MINIMAL_SITE } from '../site/site-examples.ts';
import { checkSite, parseSite } from '../site/site-file.ts';
import type { Site } from '../site/site-schema.ts';

/** @throws HelioError HELIO-1011 if the file is unreadable or invalid, with the line and column */
export function readSiteFile(file: string): Site {
  const where = `\`heliotrope provide\` writes one. The shortest has two lines: \`${MINIMAL_SITE.join('` and `')}\`.`;
  const source = readSource(file, { code: 'HELIO-1011', what: 'site file', where });
  const site = parseSite(source, file);
  const at = <T extends Part>(part: T): T => resolved(part, path.dirname(path.resolve(file)));
  const { intensity, tariff } = site.grid;
  return {
    ...site,
    grid: { ...site.grid, intensity: at(intensity), ...(tariff === undefined ? {} : { tariff: at(tariff) }) },
    weather: at(site.weather),
    meters: site.meters.map((meter) => withAbsolutePaths(meter, path.dirname(path.resolve(file)))),
    ...(site.gridOperator === undefined ? {} : { gridOperator: withPaths(site.gridOperator, file) }),
  };
}

/** Applies the site's device and threads, unless the command names its own. */
export function withMachineLimits<T extends { readonly device?: string; readonly threads?: number }>(
  options: T,
  site: Site | undefined,
): T {
  const { device, threads } = site?.machine ?? {};
  return {
    ...options,
    ...(device === 'cpu' && (options.device ?? 'auto') === 'auto' && { device }),
    ...(threads !== undefined && options.threads === undefined && { threads }),
  };
}

/**
 * Watches a site file for edits while an island runs.
 * @returns a function to poll, which returns the new site after a change. An invalid file is logged once and ignored.
 */
export function followSiteFile(file: string, say: Say): () => Site | undefined {
  const changedMs = (): number | undefined => {
    try {
      return statSync(file).mtimeMs;
    } catch {
      return undefined;
    }
  };
  let knownMs = changedMs();
  return () => {
    const nowMs = changedMs();
    if (nowMs === undefined || nowMs === knownMs) return undefined;
    knownMs = nowMs;
    try {
      return readSiteFile(file);
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      say(
        `the site file changed but is invalid, so the previous settings remain: ${error.message}`,
        'site-file-changed',
      );
      return undefined;
    }
  };
}

function withPaths(operator: NonNullable<Site['gridOperator']>, siteFile: string): NonNullable<Site['gridOperator']> {
  const at = <T extends { readonly file?: string | undefined }>(from: T): T =>
    from.file === undefined ? from : { ...from, file: path.resolve(path.dirname(siteFile), from.file) };
  return { ...operator, clientId: at(operator.clientId), clientSecret: at(operator.clientSecret) };
}

type Part = Site['grid']['intensity'] | NonNullable<Site['grid']['tariff']> | Site['weather'];

/** Resolves paths relative to the site file, because a service runs in a different working directory. */
function resolved<T extends Part>(part: T, folder: string): T {
  const at = (file: string): string => path.resolve(folder, file);
  const files = 'path' in part ? { path: at(part.path) } : {};
  const token =
    'token' in part && part.token?.file !== undefined ? { token: { ...part.token, file: at(part.token.file) } } : {};
  const fallback =
    'fallback' in part ? { fallback: (part.fallback as Part[]).map((each) => resolved(each, folder)) } : {};
  return { ...part, ...files, ...token, ...fallback };
}

/** For each mode, why a valid site cannot use it; null if it can. */
export function modeObstacles(site: Site): Readonly<Record<Mode, string | null>> {
  const obstacleOf = (mode: Mode): string | null => {
    try {
      checkSite({ ...site, policy: { ...site.policy, mode } }, '');
      return null;
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      return problemOf(error);
    }
  };
  return Object.fromEntries(MODES.map((mode) => [mode, obstacleOf(mode)])) as Record<Mode, string | null>;
}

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
  // The site file may hold access tokens, so its permissions are kept. A symbolic link stays a link.
  writeFileAtomic(realpathSync(file), changed, statSync(file).mode & 0o777);
  return true;
}
