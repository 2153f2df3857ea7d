import { HelioError } from '../../util/errors.ts';
import { loadPlugins } from '../../util/plugins.ts';
import { machineMeter } from './machine/machine.ts';
import { openMeter, type TemplateMeter } from './meter.ts';
import { type MeterFactory, openPluginMeter } from './plugin-meter.ts';
import { isSecretFile, readSecretFile } from './setting-files.ts';
import { readTemplate, templateNames } from './template/load.ts';
import type { MeterTemplate } from './template/schema.ts';
import type { Settings } from './template/settings.ts';

export const MACHINE = 'machine';

/**
 * Opens a meter from a site file entry such as `{ template: shelly-pro-3em, host: 192.168.1.20 }`. A setting of the
 * form `@/absolute/path` is read from that file.
 *
 * @param template a built-in template, a template file, or {@link MACHINE}
 * @throws HelioError HELIO-6103 for an invalid template or setting; device errors are returned by `read`
 */
export async function openNamedMeter(template: string, settings: Settings): Promise<TemplateMeter> {
  const custom = (await loadPlugins()).meters.get(template) as MeterFactory | undefined;
  if (custom !== undefined) {
    if ([MACHINE, ...templateNames()].includes(template))
      throw new HelioError('HELIO-6103', `A plug-in redefines the meter ${template}.`, 'Give its entry another name.');
    return openPluginMeter(template, custom, withSecrets({ name: template }, settings));
  }
  if (template !== MACHINE) {
    const parsed = readTemplate(template);
    return openMeter(parsed, withSecrets(parsed, withSafeScheme(template, settings)));
  }
  const [name] = Object.keys(settings);
  if (name !== undefined)
    throw new HelioError('HELIO-6103', `The meter ${MACHINE} has no setting ${name}.`, 'It takes none.');
  const meter = machineMeter();
  return { ...meter, notes: [] };
}

const withSecrets = ({ name }: Pick<MeterTemplate, 'name'>, settings: Settings): Settings =>
  Object.fromEntries(
    Object.entries(settings).map(([key, value]) => [
      key,
      isSecretFile(value) ? readSecretFile(value.slice(1), `the ${key} of ${name}`) : value,
    ]),
  );

/**
 * Earlier versions of `provide` wrote a token file but dropped the URL's scheme and its default port. The owner may have
 * given `https://`, so such an entry must not fall back to the template's plain HTTP.
 */
function withSafeScheme(template: string, settings: Settings): Settings {
  const isSchemeLost = template === 'home-assistant' && isSecretFile(settings.token) && settings.scheme === undefined;
  return isSchemeLost ? { port: '', ...settings, scheme: 'auto' } : settings;
}
