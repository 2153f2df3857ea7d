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

const FILE = path.resolve(import.meta.dirname, '../../../../data/places/towns.tsv.gz');
const MAX_REGION_WORDS = 3;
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

interface Row {
  readonly town: Town;
  /** Folded. The first is the town's own name. */
  readonly names: readonly string[];
  readonly country: string;
  readonly state: string;
}

let loaded: readonly Row[] | undefined;

/** The largest town comes first. */
function rows(): readonly Row[] {
  loaded ??= gunzipSync(readFileSync(FILE))
    .toString()
    .split('\n')
    .map((row) => {
      const [own = '', country = '', state = '', latitude, longitude, timeZone = '', others = ''] = row.split('\t');
      const label = [own, state, country].filter((part) => part !== '').join(', ');
      const town = { label, latitudeDeg: Number(latitude), longitudeDeg: Number(longitude), timeZone };
      const respelled = own
        .replaceAll('ß', 'ss')
        .replace(/å/gi, 'aa')
        .replace(/^St\.? /, 'Saint ');
      return { town, names: [own, respelled, ...others.split(',')].map(folded), country, state };
    });
  return loaded;
}

/** The towns whose name, and whose country or state after a comma, match the text. */
function matching(text: string, matches: (known: string, typed: string) => boolean): readonly Row[] {
  const [name = '', ...regions] = text.split(',').map(folded);
  if (name === '') return [];
  const countries = new Intl.DisplayNames('en', { type: 'region' });
  return rows().filter(({ names, country, state }) => {
    if (!names.some((each) => matches(each, name))) return false;
    const long = [countries.of(country) ?? '', US_STATES.get(state) ?? '', ...(COUNTRY_ALIASES[country] ?? [])];
    const known = [country, state, ...long].map(folded);
    return regions.every((region) => region === '' || known.some((each) => matches(each, region)));
  });
}

/** Drops a postal code, and inserts the comma that `Austin TX` lacks, unless the text matches as it is. */
function withCommas(text: string, matches: (known: string, typed: string) => boolean): string {
  if (matching(text, matches).length > 0) return text;
  const words = text
    .replace(/\d{4,}/, '')
    .trim()
    .split(/\s+/);
  const readings = words.map((_, i) =>
    [words.slice(0, words.length - i), words.slice(words.length - i)].map((part) => part.join(' ')).join(','),
  );
  return readings.slice(0, MAX_REGION_WORDS + 1).find((reading) => matching(reading, matches).length > 0) ?? text;
}

const isSame = (known: string, typed: string): boolean => known === typed;
const isBeginning = (known: string, typed: string): boolean => known.startsWith(typed);

/**
 * @param typed a town, optionally followed by its country or US state: `Berlin`, `Perth, GB`, `Portland, Maine`
 * @param preferredTimeZone among towns of the same name, one in this time zone wins; otherwise the largest does
 */
export function findTown(typed: string, preferredTimeZone: string): Town | undefined {
  const text = withCommas(typed, isSame);
  const name = folded(text.split(',')[0]!);
  const rank = ({ town, names }: Row): number =>
    (town.timeZone === preferredTimeZone ? 0 : 2) + (names[0] === name ? 0 : 1);
  return matching(text, isSame).toSorted((a, b) => rank(a) - rank(b))[0]?.town;
}

/** Completes the beginning of a town's name: exact matches first, then own names before other languages' names. */
export function suggestTowns(typed: string, limit: number): readonly Town[] {
  const text = withCommas(typed, isBeginning);
  const name = folded(text.split(',')[0]!);
  const rank = ({ names }: Row): number =>
    names[0] === name ? 0 : names[0]!.startsWith(name) ? 1 : names.includes(name) ? 2 : 3;
  const found = matching(text, isBeginning).toSorted((a, b) => rank(a) - rank(b));
  return found.slice(0, limit).map(({ town }) => town);
}

type Position = Pick<Town, 'latitudeDeg' | 'longitudeDeg'>;

/** The nearest town, and the largest towns within `radiusDeg` of a position. */
export function townsAround(
  { latitudeDeg, longitudeDeg }: Position,
  radiusDeg: number,
  limit: number,
): { readonly nearest: Town; readonly largest: readonly Town[] } {
  const scale = Math.cos((latitudeDeg * Math.PI) / 180);
  const distanceDeg = (town: Position): number =>
    Math.hypot(town.latitudeDeg - latitudeDeg, scale * (((town.longitudeDeg - longitudeDeg + 540) % 360) - 180));
  const towns = rows().map(({ town }) => town);
  return {
    nearest: towns.reduce((best, town) => (distanceDeg(town) < distanceDeg(best) ? town : best)),
    largest: towns.filter((town) => distanceDeg(town) <= radiusDeg).slice(0, limit),
  };
}
