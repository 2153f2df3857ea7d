/** Writes the page's form to site.yaml. Only changed values are touched, so comments and other keys stay. */

import { existsSync, readFileSync, realpathSync, statSync } from 'node:fs';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { type Document, isCollection, isMap, isScalar, isSeq, parseDocument } from 'yaml';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { decodeText } from '../../util/formats/text-encoding.ts';
import { decodeYaml, tidyYaml } from '../../util/formats/yaml-text.ts';
import { intensityFor, regionAt } from '../grid/regions.ts';
import { openNamedMeter, type Settings } from '../meters/index.ts';
import { withAbsolutePaths } from '../meters/setting-files.ts';
import { DEFAULT_RESERVE_PERCENT, siteText } from '../provider/setup/site-text.ts';
import { modeObstacles } from '../provider/site-file.ts';
import { parseSite } from '../site/site-file.ts';
import { type Site, siteSchema } from '../site/site-schema.ts';
import { meterChanges } from './meter-form.ts';
import { formOf, revisionOf, type SiteForm } from './site-form.ts';

type Path = readonly (string | number)[];

/**
 * @param revision that of the site which the form started from; null for the first setup
 * @throws HelioError HELIO-1006 if the file has changed since, HELIO-1011 or 6103 for invalid values. Nothing is written.
 */
export async function saveSite(file: string, form: SiteForm, revision: string | null): Promise<void> {
  const read = (): string | undefined => (existsSync(file) ? textOf(file) : undefined);
  const source = read();
  const conflict = new HelioError(
    'HELIO-1006',
    'The settings were changed elsewhere after this page loaded them.',
    'Reload the page to see the current settings.',
  );
  if ((source === undefined ? null : revisionOf(parseSite(source, file))) !== revision) throw conflict;
  const text = withForm(source ?? firstText(form), form, path.dirname(file));
  const site = parseSite(text, 'site.yaml');
  // Opening a meter checks its settings without contacting the device.
  for (const meter of site.meters) {
    const { template, ...settings } = withAbsolutePaths(meter, path.dirname(file));
    await (await openNamedMeter(template, settings as Settings)).close();
  }
  if (read() !== source) throw conflict;
  if (text === source) return;
  // The file holds the home's location and may hold passwords. A symbolic link stays a link.
  if (source === undefined) writeFileAtomic(file, text, 0o600);
  else
    writeFileAtomic(
      realpathSync(file),
      text,
      statSync(file).mode & (site.meters.length > 0 || site.mqtt ? 0o700 : 0o777),
    );
}

/** The file is written back as UTF-8, so comments in another encoding, which the reader tolerates, must be decoded. */
function textOf(file: string): string {
  const [bytes, source] = [readFileSync(file), { name: `The site file ${file}`, code: 'HELIO-1011' } as const];
  const text = decodeYaml(bytes, source);
  return text.includes('\ufffd') ? decodeText(bytes, source).text : text;
}

/** The file that the terminal setup writes for the same answers. */
function firstText({ location, arrays, battery, meters, trainW, idleOnly, gridRegion }: SiteForm): string {
  const hasSun = arrays.length > 0 || meters.length > 0;
  const mayUseBattery = battery !== null && battery.reservePercent < 100 && meters.length > 0;
  return siteText({
    name: 'home',
    ...location,
    gridRegion: gridRegion === 'none' || gridRegion === 'other' ? undefined : (gridRegion ?? regionAt(location)),
    roofW: arrays.reduce((sum, { peakW }) => sum + peakW, 0),
    tiltDeg: arrays[0]?.tiltDeg ?? 0,
    facingDeg: arrays.map(({ azimuthDeg }) => azimuthDeg),
    batteryWh: battery?.capacityWh ?? 0,
    reservePercent: battery?.reservePercent ?? DEFAULT_RESERVE_PERCENT,
    quiet: [],
    trainW,
    mode: !hasSun ? 'always' : mayUseBattery ? 'sun-and-battery' : 'sun',
    idleOnly,
  });
}

function withForm(source: string, form: SiteForm, folder: string): string {
  const document: Document = parseDocument(tidyYaml(source));
  const unchanged = JSON.stringify(document.toJS());
  const { data: site } = siteSchema.safeParse(document.toJS());
  // Only a first setup can be invalid here. The caller's parser names the value.
  if (site === undefined) return source;
  const editor = new Editor(document);
  applyForm(editor, site, form, folder);
  // The owner may have removed the equipment that the mode needs.
  const changed = siteSchema.safeParse(document.toJS()).data;
  const obstacles = changed && modeObstacles(changed);
  if (obstacles?.[site.policy.mode] != null) {
    const mode = (['sun', 'off'] as const).find((each) => obstacles[each] === null);
    if (mode !== undefined) editor.set(['policy', 'mode'], mode);
  }
  if (JSON.stringify(document.toJS()) === unchanged) return source;
  const text = document.toString({ lineWidth: 0 });
  return source.includes('\r\n') ? text.replace(/\r?\n/g, '\r\n') : text;
}

function applyForm(editor: Editor, site: Site, form: SiteForm, folder: string): void {
  const before = formOf(site);
  if (form.quietHours.some(({ index, from, to }) => from === to && from !== before.quietHours[index ?? -1]?.to))
    throw new HelioError(
      'HELIO-1006',
      'Quiet hours that end when they begin would last all day.',
      'Choose another end. To stop training altogether, choose the mode Off.',
    );
  applyMachine(editor, site, form);
  applyGridRegion(editor, site, before.gridRegion, form.gridRegion);
  editor.update(['location'], before.location, form.location);
  if (form.arrays.length === 0) editor.set(['solar'], undefined);
  else editor.updateList(['solar', 'arrays'], before.arrays, form.arrays);
  const { battery, tariff, mqtt, trainW } = form;
  if (battery === null) editor.set(['battery'], undefined);
  else if (before.battery !== null) editor.update(['battery'], before.battery, battery);
  else {
    const powerW = Math.round(battery.capacityWh / 2);
    editor.set(['battery'], { ...battery, chargeW: powerW, dischargeW: powerW });
  }
  editor.updateList(
    ['meters'],
    site.meters.map((meter, index) => ({ ...meter, index })),
    form.meters.map((meter) => {
      const stored = meter.index === null ? undefined : site.meters[meter.index];
      return { ...stored, template: meter.template, ...meterChanges(meter, stored, folder), index: meter.index };
    }),
  );
  editor.updateList(['policy', 'quietHours'], before.quietHours, form.quietHours);
  editor.update(['policy'], { idleOnly: before.idleOnly }, { idleOnly: form.idleOnly });
  const { idleW } = site.machine;
  editor.update(['machine'], site.machine, { trainW, idleW: idleW < trainW ? idleW : Math.round(0.2 * trainW) });
  editor.update(['market'], { pricePerHour: before.pricePerHour }, { pricePerHour: form.pricePerHour });
  if (before.tariff !== 'other' && tariff !== 'other') {
    if (tariff === null) editor.set(['grid', 'tariff'], undefined);
    else editor.update(['grid', 'tariff'], site.grid.tariff ?? {}, { kind: 'constant', ...tariff });
  }
  if (mqtt === null) return editor.set(['mqtt'], undefined);
  const [url, user] = [
    mqtt.url.includes('://') ? mqtt.url.trim() : `mqtt://${mqtt.url.trim()}`,
    mqtt.user || undefined,
  ];
  // The message leaves the address out, because it may hold a password.
  if (!siteSchema.shape.mqtt.safeParse({ url }).success)
    throw new HelioError(
      'HELIO-1006',
      'The address of the MQTT broker is not valid.',
      'Under Meter, enter one like mqtt://homeassistant.local:1883. The user name and password have their own fields.',
    );
  if (site.mqtt?.password !== undefined && url !== site.mqtt.url && user !== undefined && mqtt.password === '')
    throw new HelioError('HELIO-1006', 'The address of the MQTT broker has changed.', 'Enter its password again.');
  const password =
    mqtt.password || (url === site.mqtt?.url && user === site.mqtt.user ? site.mqtt.password : undefined);
  editor.update(['mqtt'], site.mqtt ?? {}, { url, user, password });
}

function applyGridRegion(
  editor: Editor,
  site: Site,
  before: SiteForm['gridRegion'],
  after: SiteForm['gridRegion'],
): void {
  if (after === undefined || after === before || before === 'other' || after === 'other') return;
  const intensity = after === 'none' ? undefined : intensityFor(after);
  // Another region of the same service keeps its base URL and fallbacks.
  if (intensity?.kind === site.grid.intensity.kind)
    editor.update(['grid', 'intensity'], site.grid.intensity, intensity);
  else editor.set(['grid', 'intensity'], intensity);
}

function applyMachine(editor: Editor, site: Site, { name, machine, feedInPerKWh }: SiteForm): void {
  if (name !== undefined) editor.update([], site, { name: islandNameOf(name) });
  if (feedInPerKWh !== undefined) editor.update(['grid'], site.grid, { feedInPerKWh: feedInPerKWh ?? undefined });
  if (machine === undefined) return;
  const { device, threads, diskGB, yieldGpu, monthlyDataGB, maxDeviceTemperatureC } = machine;
  editor.update(['machine'], site.machine, {
    device,
    threads: threads ?? undefined,
    diskGB,
    sleep: machine.sleep ?? site.machine.sleep,
    gpuPowerSearch: machine.gpuPowerSearch ?? site.machine.gpuPowerSearch,
  });
  editor.update(['policy'], site.policy, {
    yieldGpu,
    monthlyDataGB: monthlyDataGB ?? undefined,
    maxDeviceTemperatureC: maxDeviceTemperatureC ?? undefined,
  });
}

/** `Müller attic` becomes `muller-attic`. */
function islandNameOf(typed: string): string {
  const words = typed
    .normalize('NFKD')
    .replace(/[\p{M}'’]/gu, '')
    .toLowerCase()
    .match(/[a-z0-9]+/g);
  if (words !== null) return words.join('-').slice(0, 63);
  throw new HelioError(
    'HELIO-1006',
    'The name has no Latin letter or digit.',
    'Under Machine, enter one like Attic PC.',
  );
}

/** Edits a YAML document in place. */
class Editor {
  readonly #document: Document;

  constructor(document: Document) {
    this.#document = document;
  }

  /** @param value undefined removes the key */
  set(at: Path, value: unknown): void {
    const document = this.#document;
    if (value === undefined) {
      if (document.hasIn(at)) document.deleteIn(at);
      return;
    }
    for (let depth = 1; depth < at.length; depth++) {
      const parent = at.slice(0, depth);
      const node = document.getIn(parent, true);
      // An empty section is replaced. So is an alias, by a copy, because its other uses must keep their values.
      if (!isCollection(node)) document.setIn(parent, document.createNode(valueAt(document.toJS(), parent) ?? {}));
    }
    // A scalar that is set in place keeps its comment.
    const node = document.getIn(at, true);
    if (isScalar(node) && typeof value !== 'object') node.value = value;
    else document.setIn(at, document.createNode(value));
  }

  /** Sets the keys of `after` whose values differ from `before`. */
  update(at: Path, before: object, after: object): void {
    for (const [key, value] of Object.entries(after))
      if (!isDeepStrictEqual(value, valueAt(before, [key]))) this.set([...at, key], value);
  }

  /** Updates, removes and adds list items. An item's `index` is its position in `before`, or null. */
  updateList<T extends { readonly index: number | null }>(at: Path, before: readonly T[], after: readonly T[]): void {
    if (isDeepStrictEqual(before, after)) return;
    if (!isSeq(this.#document.getIn(at, true))) this.set(at, valueAt(this.#document.toJS(), at) ?? []);
    const list = this.#document.getIn(at, true);
    if (!isSeq(list)) return;
    if (list.items.length === 0) list.flow = false;
    const items = after.map(({ index, ...values }) => {
      if (index !== null && index < before.length) {
        this.update([...at, index], before[index]!, values);
        return list.items[index];
      }
      const node = this.#document.createNode(values);
      if (isMap(node)) node.flow = true;
      return node;
    });
    list.items = items;
  }
}

const valueAt = (root: unknown, at: Path): unknown =>
  at.reduce((value, key) => (value as Record<string | number, unknown> | undefined)?.[key], root);
