import { HelioError } from '../../../util/errors.ts';
import { QUANTITIES, QUANTITY_UNITS, type Quantity, SIGNED } from '../core/reading.ts';
import { checkFilled } from './load.ts';
import type { MeterTemplate } from './schema.ts';

export type Setting = string | number | boolean;
export type Settings = Readonly<Record<string, Setting>>;

export interface FilledTemplate {
  readonly template: MeterTemplate;
  /** The owner's sign override, applied on top of the template's sign. */
  signOf(quantity: Quantity): 1 | -1;
  /** True if no other meter includes this meter's panels and battery; undefined if the owner did not say. */
  readonly isSeparate?: boolean | undefined;
  /** Settings that are valid and have no effect on this device. */
  readonly warnings?: readonly string[];
}

/**
 * Replaces each `{name}` in a template with the value of that setting. Parts that refer to an omitted optional setting
 * are removed. Every template also accepts `sign` and `sign.QUANTITY` (invert powers), `selfSigned` (accept a
 * self-signed certificate) and `separate` (see `countedParts`).
 *
 * @throws HelioError HELIO-6103 for a missing, unknown or invalid setting
 */
export function fillTemplate(template: MeterTemplate, settings: Settings): FilledTemplate {
  const given = new Map(Object.entries(settings));
  const signs = takeSigns(given, template.name);
  if (Object.hasOwn(template.settings, 'port')) splitPort(given, template.name);
  const selfSigned = Object.hasOwn(template.settings, 'selfSigned') ? undefined : given.get('selfSigned');
  if (selfSigned !== undefined) given.delete('selfSigned');
  const isSeparate = Object.hasOwn(template.settings, 'separate') ? undefined : takeSeparate(given, template.name);
  const known = Object.keys(template.settings);
  for (const name of given.keys())
    if (!known.includes(name))
      throw new HelioError(
        'HELIO-6103',
        `${template.name} has no setting ${name}.`,
        `It has: ${[...known, 'sign', 'selfSigned', 'separate'].join(', ')}.`,
      );
  const values = new Map<string, Setting | undefined>();
  for (const [name, { about, default: standard, optional }] of Object.entries(template.settings)) {
    const value = given.get(name) ?? standard;
    if (value === undefined && optional !== true)
      throw new HelioError(
        'HELIO-6103',
        `${template.name} needs ${name} (${about}), and it is not given.`,
        `Give it: --set ${name}=…${name === 'host' || name === 'port' ? ` or --${name} …` : ''}.`,
      );
    values.set(name, value);
  }
  checkHost(template, values.get('host'));
  checkQuantities(template, values);
  const { settings: declared, ...rest } = template;
  const filled = fill(rest, values, template.name) as Record<string, unknown>;
  const checked = checkFilled(
    { ...filled, settings: declared, ...(selfSigned === undefined ? {} : { selfSigned }) },
    template.name,
  );
  return { template: checked, isSeparate, ...signsFor(checked, signs) };
}

/** Rejects a host with a scheme: in `http://{host}`, `https://x` would connect to a machine named "https". */
function checkHost(template: MeterTemplate, host: Setting | undefined): void {
  const isBare = 'url' in template ? template.url.includes('//{host}') : template.host === '{host}';
  if (isBare && String(host).includes('://'))
    throw new HelioError(
      'HELIO-6103',
      `${template.name}: host is a URL (${String(host).split('://')[0]}://…), not a host name.`,
      `Give only the name or IP address, such as 192.168.1.20${'port' in template.settings ? ', and the port as the setting port' : ' or 192.168.1.20:8080'}.`,
    );
}

/** Moves the port of `host: HOST:PORT` into the setting `port`. */
function splitPort(given: Map<string, Setting>, name: string): void {
  const [, host, port] = /^([^:/]+|\[[^\]]+\]):(\d+)$/.exec(String(given.get('host'))) ?? [];
  if (host === undefined) return;
  if (given.has('port') && Number(given.get('port')) !== Number(port))
    throw new HelioError(
      'HELIO-6103',
      `${name}: host has the port ${port}, and the setting port is ${given.get('port')}.`,
      'Give the port only once.',
    );
  given.set('host', host).set('port', Number(port));
}

/** Validates the settings that choose which quantity a smart plug or current clamp measures. */
function checkQuantities(template: MeterTemplate, values: ReadonlyMap<string, Setting | undefined>): void {
  if (template.values === 'energy-dashboard') return;
  for (const [name, value] of values) {
    const isQuantity = template.values.some(({ quantity }) => String(quantity) === `{${name}}`);
    if (isQuantity && value !== undefined && !QUANTITIES.includes(value as Quantity))
      throw new HelioError(
        'HELIO-6103',
        `${template.name}: ${name} is ${value}, which is not a quantity.`,
        `Correct the setting ${name} (${template.settings[name]!.about}).`,
      );
  }
}

function takeSeparate(given: Map<string, Setting>, name: string): boolean | undefined {
  const value = given.get('separate');
  given.delete('separate');
  if (value === undefined) return undefined;
  if (String(value) !== 'true' && String(value) !== 'false')
    throw new HelioError('HELIO-6103', `${name}: separate is ${value}.`, 'Set it to true or false.');
  return String(value) === 'true';
}

const POWERS: readonly string[] = QUANTITIES.filter((quantity) => QUANTITY_UNITS[quantity] === 'W');

/** A bare `sign` inverts grid and battery power. On a device that has neither, such as a plug, it inverts the powers that it has. */
function signsFor(
  { name, values }: MeterTemplate,
  signs: ReadonlyMap<string, 1 | -1>,
): Pick<FilledTemplate, 'signOf' | 'warnings'> {
  const powers =
    values === 'energy-dashboard' ? POWERS : values.map(({ quantity }) => quantity).filter((q) => POWERS.includes(q));
  const signed = powers.filter((quantity) => SIGNED.has(quantity as Quantity));
  const byDefault = signed.length > 0 ? signed : powers;
  return {
    signOf: (quantity) => signs.get(quantity) ?? (byDefault.includes(quantity) ? (signs.get('') ?? 1) : 1),
    warnings: [...signs.keys()]
      .filter((quantity) => (quantity === '' ? powers.length === 0 : !powers.includes(quantity)))
      .map((quantity) =>
        quantity === ''
          ? `The setting sign has no effect: ${name} measures no power.`
          : `The setting sign.${quantity} has no effect: ${name} does not measure ${quantity}.`,
      ),
  };
}

/** Marks a string that refers to an omitted optional setting. */
const ABSENT = Symbol('absent');

function fill(node: unknown, values: ReadonlyMap<string, Setting | undefined>, name: string, depth = 0): unknown {
  if (typeof node === 'string') return fillText(node, values, name);
  if (Array.isArray(node)) {
    const items = node.map((item) => fill(item, values, name, depth + 1)).filter((item) => item !== ABSENT);
    return items.length === 0 && node.length > 0 ? ABSENT : items;
  }
  if (typeof node !== 'object' || node === null) return node;
  const filled: [string, unknown][] = [];
  for (const [key, child] of Object.entries(node)) {
    const value = fill(child, values, name, depth + 1);
    if (value !== ABSENT) filled.push([key, value]);
    // An omitted optional setting removes only its key at the top level, but the enclosing object if nested.
    else if (depth > 0) return ABSENT;
  }
  return Object.fromEntries(filled);
}

const NAMED = /\{([A-Za-z][A-Za-z0-9]{0,39})\}/g;

function fillText(text: string, values: ReadonlyMap<string, Setting | undefined>, name: string): unknown {
  const whole = /^\{([A-Za-z][A-Za-z0-9]{0,39})\}$/.exec(text)?.[1];
  const of = (key: string): Setting | undefined => {
    if (!values.has(key))
      throw new HelioError(
        'HELIO-6103',
        `${name} refers to {${key}}, which is not one of its settings.`,
        `Declare it under settings, or correct it: ${[...values.keys()].join(', ')}.`,
      );
    return values.get(key);
  };
  if (whole !== undefined) {
    const value = of(whole);
    return value === undefined ? ABSENT : String(value);
  }
  let absent = false;
  const filled = text.replace(NAMED, (_, key: string) => {
    const value = of(key);
    if (value === undefined) absent = true;
    // Escape settings in URL paths, so that they cannot change the URL's structure.
    return text.startsWith('/') ? encodeURIComponent(String(value)) : String(value);
  });
  return absent ? ABSENT : filled;
}

/** Removes `sign` and `sign.QUANTITY` from `given` and returns them. */
function takeSigns(given: Map<string, Setting>, name: string): ReadonlyMap<string, 1 | -1> {
  const signs = new Map<string, 1 | -1>();
  for (const [key, value] of [...given]) {
    if (key !== 'sign' && !key.startsWith('sign.')) continue;
    const quantity = key.slice('sign.'.length);
    if (key !== 'sign' && !POWERS.includes(quantity))
      throw new HelioError(
        'HELIO-6103',
        `${name} has no setting ${key}: only a power can be inverted.`,
        `Use one of: ${POWERS.map((power) => `sign.${power}`).join(', ')}.`,
      );
    if (Number(value) !== 1 && Number(value) !== -1)
      throw new HelioError('HELIO-6103', `${name}: ${key} is ${value}.`, 'Set it to 1 or -1.');
    signs.set(quantity, Number(value) as 1 | -1);
    given.delete(key);
  }
  return signs;
}
