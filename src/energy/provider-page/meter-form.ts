/**
 * Meters on the provider's page. The page never receives a stored secret, cannot name a file on this machine, and
 * cannot send a stored secret to another address.
 */
import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import { openNamedMeter, readTemplate, type Settings, templateNames } from '../meters/index.ts';
import { sanityFindings } from '../meters/sanity.ts';
import { isSecretFile, type MeterEntry, withAbsoluteSecretPath } from '../meters/setting-files.ts';
import { sunPosition } from '../sun/index.ts';
import type { MeterKind, MeterTest } from './types.ts';

export const meterFormSchema = z.strictObject({
  /** The meter's position in the site file; null for a new one. */
  index: z.int().min(0).max(15).nullable(),
  template: z.string().max(200),
  /** An empty value removes a setting, except that it keeps a stored secret. */
  settings: z.record(z.string().max(40), z.string().max(4_096)),
});
export type MeterForm = z.output<typeof meterFormSchema>;

let kinds: readonly MeterKind[] | undefined;

/** The built-in meter templates. */
export function meterKinds(): readonly MeterKind[] {
  kinds ??= templateNames().map((template) => {
    const { name, about, notes, settings } = readTemplate(template);
    return {
      template,
      name,
      about,
      notes: notes ?? null,
      settings: Object.entries(settings).map(([key, setting]) => ({
        key,
        about: setting.about,
        usual: setting.default === undefined ? null : String(setting.default),
        isRequired: setting.default === undefined && setting.optional !== true,
        isSecret: setting.secret === true,
      })),
    };
  });
  return kinds;
}

const kindOf = (template: string): MeterKind | undefined => meterKinds().find((kind) => kind.template === template);

/** The settings of a meter that the page may show. A custom template has none. */
export function shownSettings(meter: MeterEntry): MeterForm['settings'] {
  const declared = kindOf(meter.template)?.settings.filter(({ isSecret }) => !isSecret);
  const keys = declared === undefined ? [] : [...declared.map(({ key }) => key), 'sign'];
  return Object.fromEntries(
    keys.flatMap((key) => (meter[key] === undefined || isSecretFile(meter[key]) ? [] : [[key, String(meter[key])]])),
  );
}

const invalid = (what: string, remedy: string): HelioError => new HelioError('HELIO-1006', what, remedy);

/**
 * The changes that a form makes to a stored meter. An undefined value removes the setting.
 * @throws HelioError HELIO-1006 for an unknown template or setting, a file name, or a secret that is needed again
 */
export function meterChanges(
  { template, settings }: MeterForm,
  stored: MeterEntry | undefined,
  folder: string,
): Readonly<Record<string, string | number | undefined>> {
  const kind = kindOf(template);
  if (stored !== undefined && stored.template !== template)
    throw invalid('The meters in the site file have changed.', 'Reload the page.');
  if (kind === undefined && stored !== undefined) return {};
  if (kind === undefined) throw invalid(`There is no meter template ${template}.`, 'Choose one from the list.');
  const shown = stored === undefined ? {} : shownSettings(stored);
  const changes: Record<string, string | number | undefined> = {};
  for (const [key, typed] of Object.entries(withUrlSplit(settings, kind))) {
    const declared = kind.settings.find((setting) => setting.key === key);
    if (declared === undefined && key !== 'sign')
      throw invalid(`${kind.name} has no setting ${key}.`, 'Reload the page.');
    const value = typed.trim();
    if (value === (shown[key] ?? '')) continue;
    if (isSecretFile(value) || withAbsoluteSecretPath(value, folder) !== value)
      throw invalid(
        `The ${key} of ${kind.name} names a file.`,
        'Enter the value itself, or name the file in site.yaml.',
      );
    const isNumber = declared?.isSecret !== true && /^-?\d/.test(value) && String(Number(value)) === value;
    changes[key] = value === '' ? undefined : isNumber ? Number(value) : value;
  }
  const isMoved = ['host', 'port', 'scheme', 'path', 'url'].some((key) => Object.hasOwn(changes, key));
  const kept = kind.settings.find(
    ({ key, isSecret }) => isSecret && stored?.[key] !== undefined && !Object.hasOwn(changes, key),
  );
  if (isMoved && kept !== undefined)
    throw invalid(`The address of ${kind.name} has changed.`, `Enter its ${kept.key} again.`);
  return changes;
}

/** Spreads a URL in the host field, as copied from a browser, over the settings that the meter has for its parts. */
function withUrlSplit(settings: MeterForm['settings'], kind: MeterKind): MeterForm['settings'] {
  const typed = settings.host?.trim() ?? '';
  const url = /^https?:\/\//i.test(typed) ? URL.parse(typed) : null;
  const has = (key: string): boolean => kind.settings.some((setting) => setting.key === key);
  if (url === null || url.username !== '' || (url.protocol === 'https:' && !has('scheme'))) return settings;
  const port = url.port || (/^[^/]*\/\/[^/]*:(80|443)(?:\/|$)/.exec(typed)?.[1] ?? '');
  const schemePort = url.protocol === 'https:' ? '443' : '80';
  return {
    ...settings,
    host: has('port') ? url.hostname : url.host,
    ...(has('port') && (port !== '' || has('scheme')) && { port: port || schemePort }),
    ...(has('scheme') && { scheme: url.protocol.slice(0, -1) }),
    ...(has('scheme') && has('path') && { path: url.pathname.replace(/\/+$/, '') }),
  };
}

export const meterTestSchema = z.strictObject({
  meter: meterFormSchema,
  location: z.strictObject({ latitudeDeg: z.number().min(-90).max(90), longitudeDeg: z.number().min(-180).max(180) }),
  peakW: z.number().min(0).max(1e9),
});

/** Reads a meter once, and checks its values. @throws HelioError HELIO-1006 or 6103 for invalid settings */
export async function testMeter(
  { meter: form, location, peakW }: z.output<typeof meterTestSchema>,
  stored: MeterEntry | undefined,
  folder: string,
): Promise<MeterTest> {
  const entry = Object.entries({ ...stored, ...meterChanges(form, stored, folder) });
  const settings = entry.filter(([key, value]) => key !== 'template' && value !== undefined);
  const meter = await openNamedMeter(form.template, Object.fromEntries(settings) as Settings);
  const outcomes = await meter.read().finally(() => meter.close());
  const readings = outcomes.flatMap((outcome) => (outcome.ok ? [outcome.reading] : []));
  const failures = outcomes.flatMap((outcome) => (outcome.ok || outcome.absent === true ? [] : [outcome.problem]));
  const findings = sanityFindings({
    readings: Object.fromEntries(readings.map(({ quantity, value }) => [quantity, value])),
    sunElevationDeg: 90 - sunPosition({ ...location, altitudeM: 0 }, Date.now()).apparentZenithDeg,
    ...(peakW === 0 ? {} : { peakW }),
  });
  return {
    readings: readings.map(({ quantity, value, unit }) => ({ quantity, value, unit })),
    problems: [...new Set([...failures, ...findings].map(({ what, remedy }) => `${what} ${remedy}`))],
    notes: meter.notes,
  };
}
