/** The quantities of a home that its meters report, known from their templates without contacting a device. */

import { orUndefined } from '../../../util/attempt.ts';
import { MACHINE, QUANTITIES, type Quantity, readTemplate, type Settings } from '../../meters/index.ts';
import { fillTemplate } from '../../meters/template/settings.ts';
import { metersOf, type Site } from '../../site/site-schema.ts';

/** Whether the metered quantities give the home's solar surplus. A plug on the machine or an inverter alone does not. */
export const showsSurplus = (has: (quantity: Quantity) => boolean): boolean =>
  has('grid-power') || (has('pv-power') && has('load-power'));

const known = new WeakMap<Site, readonly string[]>();

/** A quantity also counts if only the device can tell: an optional component, a plug-in or an energy dashboard. */
export function measures(site: Site, quantity: Quantity): boolean {
  if (!known.has(site)) known.set(site, metersOf(site).flatMap(quantitiesOf));
  return known.get(site)!.includes(quantity);
}

function quantitiesOf({ template, ...settings }: Site['meters'][number]): readonly string[] {
  if (template === MACHINE) return [];
  // An invalid entry is reported when its meter is opened.
  const values = orUndefined(() => fillTemplate(readTemplate(template), settings as Settings).template.values);
  return values === undefined || values === 'energy-dashboard' ? QUANTITIES : values.map(({ quantity }) => quantity);
}
