/** Offline lookup of towns with at least 50,000 inhabitants. Data: GeoNames, CC BY 4.0 (see data/README.md). */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { gunzipSync } from 'node:zlib';

export interface Town {
  /** With its country, and its state in the US: `Portland, OR, US`. */
  readonly label: string;
  readonly latitudeDeg: number;
  readonly longitudeDeg: number;
  readonly timeZone: string;
}

const FILE = path.resolve(import.meta.dirname, '../../../data/places/towns.tsv.gz');
const COUNTRY_ALIASES: Readonly<Record<string, string>> = { GB: 'uk', US: 'usa' };

/** Ignores case, accents and punctuation. */
const folded = (text: string): string =>
  text
    .normalize('NFD')
    .toLowerCase()
    .replace(/[^\p{L}\p{N}]/gu, '');

/**
 * @param text a town, optionally followed by its country or US state: `Berlin`, `Perth, GB`, `Portland, ME`
 * @param preferredTimeZone among towns of the same name, one in this time zone wins; otherwise the largest does
 */
export function findTown(text: string, preferredTimeZone: string): Town | undefined {
  const [name = '', ...regions] = text.split(',').map(folded);
  if (name === '') return undefined;
  const countries = new Intl.DisplayNames('en', { type: 'region' });
  const matches = gunzipSync(readFileSync(FILE))
    .toString()
    .split('\n')
    .flatMap((row) => {
      const [own = '', country = '', state = '', latitude, longitude, timeZone = '', others = ''] = row.split('\t');
      const isOwnName = folded(own) === name;
      if (!isOwnName && !others.split(',').some((other) => folded(other) === name)) return [];
      const known = [country, state, countries.of(country) ?? '', COUNTRY_ALIASES[country] ?? ''].map(folded);
      if (!regions.every((region) => known.includes(region))) return [];
      const label = [own, state, country].filter((part) => part !== '').join(', ');
      const rank = (timeZone === preferredTimeZone ? 0 : 2) + (isOwnName ? 0 : 1);
      return [{ rank, town: { label, latitudeDeg: Number(latitude), longitudeDeg: Number(longitude), timeZone } }];
    });
  // The file lists the largest town first, and the sort is stable.
  return matches.toSorted((a, b) => a.rank - b.rank)[0]?.town;
}
