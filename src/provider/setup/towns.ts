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
const COUNTRY_ALIASES: Readonly<Record<string, readonly string[]>> = {
  GB: ['uk', 'england', 'scotland', 'wales', 'northern ireland'],
  US: ['usa'],
};
/** US state names by two-letter abbreviation, which is the form that the towns file uses. */
const US_STATES: ReadonlyMap<string, string> = new Map(
  `AL Alabama, AK Alaska, AZ Arizona, AR Arkansas, CA California, CO Colorado, CT Connecticut, DE Delaware, FL Florida,
  GA Georgia, HI Hawaii, ID Idaho, IL Illinois, IN Indiana, IA Iowa, KS Kansas, KY Kentucky, LA Louisiana, ME Maine,
  MD Maryland, MA Massachusetts, MI Michigan, MN Minnesota, MS Mississippi, MO Missouri, MT Montana, NE Nebraska,
  NV Nevada, NH New Hampshire, NJ New Jersey, NM New Mexico, NY New York, NC North Carolina, ND North Dakota, OH Ohio,
  OK Oklahoma, OR Oregon, PA Pennsylvania, RI Rhode Island, SC South Carolina, SD South Dakota, TN Tennessee, TX Texas,
  UT Utah, VT Vermont, VA Virginia, WA Washington, WV West Virginia, WI Wisconsin, WY Wyoming`
    .split(/,\s+/)
    .map((entry) => [entry.slice(0, 2), entry.slice(3)]),
);

/** Ignores case, accents and punctuation. */
const folded = (text: string): string =>
  text
    .normalize('NFD')
    .toLowerCase()
    .replace(/[^\p{L}\p{N}]/gu, '');

/**
 * @param text a town, optionally followed by its country or US state: `Berlin`, `Perth, GB`, `Portland, Maine`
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
      const names = [countries.of(country) ?? '', US_STATES.get(state) ?? '', ...(COUNTRY_ALIASES[country] ?? [])];
      const known = [country, state, ...names].map(folded);
      if (!regions.every((region) => known.includes(region))) return [];
      const label = [own, state, country].filter((part) => part !== '').join(', ');
      const rank = (timeZone === preferredTimeZone ? 0 : 2) + (isOwnName ? 0 : 1);
      return [{ rank, town: { label, latitudeDeg: Number(latitude), longitudeDeg: Number(longitude), timeZone } }];
    });
  // The file lists the largest town first, and the sort is stable.
  return matches.toSorted((a, b) => a.rank - b.rank)[0]?.town;
}
