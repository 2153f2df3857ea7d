import type { Site } from './site-schema.ts';

/** A site's meters. If `evcc` is configured and no meter uses an evcc template, one is added. */
export function metersOf({ meters, evcc }: Site): Site['meters'] {
  if (evcc === undefined || meters.some(({ template }) => template.startsWith('evcc'))) return meters;
  return [...meters, { template: 'evcc', host: evcc.host, port: evcc.port }];
}
