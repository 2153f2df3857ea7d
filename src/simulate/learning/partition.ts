import { HelioError } from '../../util/errors.ts';
import { type Random, seededRandom, shuffled } from '../../util/random.ts';

/**
 * How examples are dealt out to clients:
 *
 * - iid: at random, as many to each.
 * - shards: sorted by label, cut into so many pieces a client, and these dealt at random: with two, most clients know two labels (McMahan et al., arXiv 1602.05629,
 *   section 3).
 * - dirichlet: as many to each, in a mixture of labels of its own, drawn from Dir(α): the smaller α, the fewer labels (Hsu et al., arXiv 1909.06335, section 3; α counts
 *   for each label, as in Li et al., arXiv 2102.02079).
 * - by: whoever has the same in a column stays together, as the patients of a hospital.
 */
export type Dealing =
  | { readonly kind: 'iid' }
  | { readonly kind: 'shards'; readonly each: number }
  | { readonly kind: 'dirichlet'; readonly alpha: number }
  | { readonly kind: 'by'; readonly column: string };

/**
 * @param rows numbers of the examples that are dealt out
 * @param groupOf label of an example, or its value in the column: a small whole number
 * @returns rows of each client
 * @throws HelioError HELIO-1011 where there are too few examples, or groups, for so many clients
 */
export function deal(
  dealing: Dealing,
  rows: Uint32Array,
  groupOf: (row: number) => number,
  clients: number,
  seed: number,
): readonly Uint32Array[] {
  if (rows.length < clients)
    throw tooFew(`${clients} clients share ${rows.length} examples`, 'Give fewer clients, or more data.');
  const random = seededRandom(seed, DEALING);
  switch (dealing.kind) {
    case 'iid':
      return cut(mixed(rows, random), clients);
    case 'shards': {
      const pieces = clients * dealing.each;
      if (rows.length < pieces)
        throw tooFew(`${clients} clients get ${dealing.each} shards each of ${rows.length} examples`, 'Give fewer.');
      const sorted = mixed(rows, random).sort((a, b) => groupOf(a) - groupOf(b) || a - b);
      const shards = cut(sorted, pieces);
      const order = shuffled(pieces, random);
      return Array.from({ length: clients }, (_, client) =>
        joined([...order.subarray(client * dealing.each, (client + 1) * dealing.each)].map((i) => shards[i]!)),
      );
    }
    case 'dirichlet':
      return mixtures(dealing.alpha, byGroup(mixed(rows, random), groupOf), cut(rows, clients), random);
    case 'by':
      return together(dealing.column, byGroup(rows, groupOf), clients);
  }
}

/** Series of chance. */
const DEALING = 71;

const mixed = (rows: Uint32Array, random: Random): Uint32Array =>
  shuffled(rows.length, random).map((place) => rows[place]!);

const cut = (rows: Uint32Array, parts: number): readonly Uint32Array[] =>
  Array.from({ length: parts }, (_, i) =>
    rows.subarray(Math.floor((rows.length * i) / parts), Math.floor((rows.length * (i + 1)) / parts)),
  );

const joined = (parts: readonly Uint32Array[]): Uint32Array => Uint32Array.from(parts.flatMap((part) => [...part]));

function byGroup(rows: Uint32Array, groupOf: (row: number) => number): readonly (readonly number[])[] {
  const groups: number[][] = [];
  for (const row of rows) {
    const group = groupOf(row);
    groups[group] ??= [];
    groups[group].push(row);
  }
  return groups.filter((group) => group !== undefined);
}

/** @param sizes rows of each client, of which only the number counts */
function mixtures(
  alpha: number,
  groups: readonly (readonly number[])[],
  sizes: readonly Uint32Array[],
  random: Random,
): readonly Uint32Array[] {
  const total = groups.reduce((sum, { length }) => sum + length, 0);
  const left = groups.map((group) => [...group]);
  return sizes.map(({ length }) => {
    const shares = groups.map((group) => gamma((alpha * groups.length * group.length) / total, random));
    return Uint32Array.from({ length }, () => left[draw(shares, left, random)]!.pop()!);
  });
}

/** A group that has something left: by the client's own shares, or where those are used up by how much there is. */
function draw(shares: readonly number[], left: readonly (readonly number[])[], random: Random): number {
  const own = shares.map((share, group) => (left[group]!.length > 0 ? share : 0));
  const weights = own.some((weight) => weight > 0) ? own : left.map(({ length }) => length);
  let place = random.uniform() * weights.reduce((sum, weight) => sum + weight, 0);
  const found = weights.findIndex((weight) => {
    place -= weight;
    return place < 0;
  });
  return found === -1 ? weights.findLastIndex((weight) => weight > 0) : found;
}

/** Marsaglia and Tsang 2000, with their boost for shapes below 1. Shares of a Dirichlet distribution are such numbers over their sum. */
export function gamma(shape: number, random: Random): number {
  if (shape < 1) return gamma(shape + 1, random) * (1 - random.uniform()) ** (1 / shape);
  const d = shape - 1 / 3;
  const c = 1 / Math.sqrt(9 * d);
  for (;;) {
    const x = random.normal();
    const v = (1 + c * x) ** 3;
    if (v > 0 && Math.log(1 - random.uniform()) < x ** 2 / 2 + d - d * v + d * Math.log(v)) return d * v;
  }
}

/** The largest group first, each to the client that has least. */
function together(column: string, groups: readonly (readonly number[])[], clients: number): readonly Uint32Array[] {
  if (groups.length < clients)
    throw tooFew(
      `${clients} clients share the rows by ${column}, which has ${groups.length} different values`,
      `Set clients to ${groups.length} or less.`,
    );
  const dealt = Array.from({ length: clients }, (): number[] => []);
  for (const group of groups.toSorted((a, b) => b.length - a.length)) {
    const least = dealt.reduce((a, b) => (b.length < a.length ? b : a));
    for (const row of group) least.push(row);
  }
  return dealt.map((rows) => Uint32Array.from(rows));
}

const tooFew = (what: string, remedy: string): HelioError =>
  new HelioError('HELIO-1011', `Data cannot be dealt out: ${what}.`, remedy);
