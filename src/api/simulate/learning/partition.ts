import { HelioError } from '../../../util/errors.ts';
import { type Random, seededRandom, shuffled } from '../../../util/random.ts';

/**
 * How examples are partitioned among clients:
 * - iid: equal random parts.
 * - shards: sorted by label, cut into `each` shards per client and assigned at random. With 2, most clients see two
 * labels (McMahan et al., arXiv 1602.05629, section 3).
 * - dirichlet: equal parts with label proportions drawn from Dir(α); a smaller α gives fewer labels (Hsu et al., arXiv
 * 1909.06335, section 3; α is per label, as in Li et al., arXiv 2102.02079).
 * - by: rows with the same value in a column stay together, such as the patients of one hospital.
 */
export type Partitioning =
  | { readonly kind: 'iid' }
  | { readonly kind: 'shards'; readonly each: number }
  | { readonly kind: 'dirichlet'; readonly alpha: number }
  | { readonly kind: 'by'; readonly column: string };

/**
 * @param rows indexes of the examples
 * @param groupOf an example's label or column value, as a small integer
 * @returns the rows of each client
 * @throws HelioError HELIO-1011 if there are too few examples or groups for the clients
 */
export function partitionRows(
  dealing: Partitioning,
  rows: Uint32Array,
  groupOf: (row: number) => number,
  clients: number,
  seed: number,
): readonly Uint32Array[] {
  if (rows.length < clients)
    throw tooFew(`${clients} clients share ${rows.length} examples`, 'Use fewer clients or more data.');
  const random = seededRandom(seed, PARTITION_STREAM);
  switch (dealing.kind) {
    case 'iid':
      return cut(mixed(rows, random), clients);
    case 'shards': {
      const pieces = clients * dealing.each;
      if (rows.length < pieces)
        throw tooFew(
          `${clients} clients get ${dealing.each} shards each of ${rows.length} examples`,
          'Use fewer clients or shards.',
        );
      const sorted = mixed(rows, random).sort((a, b) => groupOf(a) - groupOf(b) || a - b);
      const shards = cut(sorted, pieces);
      const order = shuffled(pieces, random);
      return Array.from({ length: clients }, (_, client) =>
        joined([...order.subarray(client * dealing.each, (client + 1) * dealing.each)].map((i) => shards[i]!)),
      );
    }
    case 'dirichlet':
      return byDirichlet(dealing.alpha, byGroup(mixed(rows, random), groupOf), cut(rows, clients), random);
    case 'by':
      return byColumn(dealing.column, byGroup(rows, groupOf), clients);
  }
}

/** Random stream for partitioning. */
const PARTITION_STREAM = 71;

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

/** @param sizes one array per client; only the lengths are used */
function byDirichlet(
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

/** Draws a non-empty group by the client's proportions or, once its groups are exhausted, by remaining size. */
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

/** Samples a gamma distribution (Marsaglia and Tsang 2000). Normalized samples are Dirichlet distributed. */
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

/** Assigns groups, largest first, each to the client with the fewest rows. */
function byColumn(column: string, groups: readonly (readonly number[])[], clients: number): readonly Uint32Array[] {
  if (groups.length < clients)
    throw tooFew(
      `${clients} clients share the rows by ${column}, which has ${groups.length} different values`,
      `Set clients to ${groups.length} or less.`,
    );
  const dealt = Array.from({ length: clients }, (): number[] => []);
  for (const group of groups.toSorted((a, b) => b.length - a.length)) {
    const smallest = dealt.reduce((a, b) => (b.length < a.length ? b : a));
    for (const row of group) smallest.push(row);
  }
  return dealt.map((rows) => Uint32Array.from(rows));
}

const tooFew = (what: string, remedy: string): HelioError =>
  new HelioError('HELIO-1011', `Cannot partition the data: ${what}.`, remedy);
