/**
 * Grid rates from a community server's operator, for a site without its own. The provider's process copies them to a
 * file, from which its offers and its islands' energy logs read. The owner's policy never uses them.
 */
import { statSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { type GridRates, gridRatesSchema } from '../../../api/schemas/grid-rates.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { WORLD_AVERAGE_G_PER_KWH } from '../../../util/carbon.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRebuildable } from '../../../util/json-file.ts';
import { seriesOf, valueAt } from '../../series.ts';
import type { Site } from '../../site/site-schema.ts';
import { STALE_MS } from '../../sources/feed.ts';
import type { IntensityFigures } from '../../sources/index.ts';

const fileSchema = z.object({ place: z.string(), rates: gridRatesSchema.shape.rates.unwrap() });

const fileOf = (folder: string): string => path.join(folder, 'sources', 'server-rates.json');
const placeOf = ({ grid, location }: Site): string => [grid.zone, location.latitudeDeg, location.longitudeDeg].join();

export const writeServerRates = (site: Site, folder: string, rates: NonNullable<GridRates['rates']>): void =>
  writeFileAtomic(fileOf(folder), JSON.stringify({ place: placeOf(site), rates }), 0o600);

/** Whether the site file leaves this signal open. A constant other than the default is the owner's own figure. */
export function lacksSignal({ grid: { intensity } }: Site, signal: 'marginal' | 'average'): boolean {
  if (signal === 'average') return intensity.kind === 'constant' && intensity.gPerKWh === WORLD_AVERAGE_G_PER_KWH;
  if (intensity.kind === 'file') return intensity.signal === 'average';
  return !['midas', 'watttime', 'synthetic'].includes(intensity.kind);
}

/** Returns a function that adds the server's current rates to the site's own. */
export function withServerRates(site: Site, folder: string, own: () => IntensityFigures): () => IntensityFigures {
  let read: { readonly changedMs: number | undefined; readonly figures: IntensityFigures } | undefined;
  return () => {
    const changedMs = orUndefined(() => statSync(fileOf(folder), { throwIfNoEntry: false })?.mtimeMs);
    if (read === undefined || read.changedMs !== changedMs) read = { changedMs, figures: figuresIn(site, folder) };
    const series = read.figures.marginalG ?? read.figures.averageG;
    const isCurrent =
      series !== undefined &&
      Date.now() - Date.parse(series.origin.vintage!) <= STALE_MS &&
      !Number.isNaN(valueAt(series, Date.now()));
    return isCurrent ? { ...own(), ...read.figures } : own();
  };
}

function figuresIn(site: Site, folder: string): IntensityFigures {
  const { place, rates } = readRebuildable(fileOf(folder), fileSchema) ?? {};
  if (rates === undefined || place !== placeOf(site) || !lacksSignal(site, rates.signal)) return {};
  const series = seriesOf(
    1000 * rates.fromS,
    1000 * rates.stepS,
    rates.gPerKWh.map((rate) => rate ?? Number.NaN),
    {
      quality: 'modelled',
      method: `${rates.method}; through the community server`,
      vintage: new Date(1000 * rates.fetchedAtS).toISOString(),
    },
  );
  return rates.signal === 'marginal' ? { marginalG: series } : { averageG: series };
}
