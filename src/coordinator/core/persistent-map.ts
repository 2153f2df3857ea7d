/**
 * A persistent (immutable) map as plain JSON. A change shares all but a few small nodes with the old map, so an event
 * in a run of 10,000 islands copies about a hundred references. It is a B+ tree: unlike a hash table, it cannot be
 * degraded by chosen keys, and keys are never property names, so `constructor` is safe.
 */
export interface PersistentMap<T> {
  readonly size: number;
  readonly root: Node<T>;
}
type Node<T> = Leaf<T> | Branch<T>;
interface Leaf<T> {
  readonly keys: readonly string[];
  readonly values: readonly T[];
}
interface Branch<T> {
  /** For each child node of the tree, a lower bound on its keys. */
  readonly from: readonly string[];
  readonly children: readonly Node<T>[];
}

/** Maximum entries of a leaf, and children of a branch. */
const MAX_NODE_SIZE = 32;

export const emptyMap: PersistentMap<never> = { size: 0, root: { keys: [], values: [] } };

const isLeaf = <T>(node: Node<T>): node is Leaf<T> => (node as Partial<Leaf<T>>).keys !== undefined;

export function entryOf<T>({ root }: PersistentMap<T>, key: string): T | undefined {
  let node = root;
  while (!isLeaf(node)) node = node.children[childFor(node, key)]!;
  const at = lastUpTo(node.keys, key);
  return node.keys[at] === key ? node.values[at] : undefined;
}

export const has = (table: PersistentMap<unknown>, key: string): boolean => entryOf(table, key) !== undefined;

export function withEntry<T>(table: PersistentMap<T>, key: string, value: T): PersistentMap<T> {
  const root = replaced(table.root, key, value);
  if (root !== undefined) return { size: table.size, root };
  const nodes = put(table.root, key, value);
  return { size: table.size + 1, root: nodes.length === 1 ? nodes[0]! : branchOf(nodes) };
}

/** The common case, in one descent. @returns undefined if the key is new */
function replaced<T>(node: Node<T>, key: string, value: T): Node<T> | undefined {
  if (isLeaf(node)) {
    const at = lastUpTo(node.keys, key);
    return node.keys[at] === key ? { keys: node.keys, values: copyWith(node.values, at, value) } : undefined;
  }
  const at = childFor(node, key);
  const child = replaced(node.children[at]!, key, value);
  return child && { from: node.from, children: copyWith(node.children, at, child) };
}

/** Like `Array.with`, but V8 copies a slice as one block. */
function copyWith<T>(all: readonly T[], at: number, value: T): readonly T[] {
  const copy = all.slice();
  copy[at] = value;
  return copy;
}

/** Inserts a new key. @returns the updated node, or its two halves after a split */
function put<T>(node: Node<T>, key: string, value: T): readonly Node<T>[] {
  if (isLeaf(node)) {
    const { keys, values } = node;
    const at = lastUpTo(keys, key);
    const longer = { keys: keys.toSpliced(at + 1, 0, key), values: values.toSpliced(at + 1, 0, value) };
    return longer.keys.length <= MAX_NODE_SIZE ? [longer] : halves(longer.keys, longer.values).map(leafOf);
  }
  const { from, children } = node;
  const at = childFor(node, key);
  const nodes = put(children[at]!, key, value);
  if (nodes.length === 1 && key >= from[at]!) return [{ from, children: copyWith(children, at, nodes[0]!) }];
  const longer = { from: from.toSpliced(at, 1, ...nodes.map(firstKey)), children: children.toSpliced(at, 1, ...nodes) };
  return longer.from.length <= MAX_NODE_SIZE
    ? [longer]
    : halves(longer.from, longer.children).map(([firsts, part]) => ({ from: firsts, children: part }));
}

export function withoutEntry<T>(table: PersistentMap<T>, key: string): PersistentMap<T> {
  if (!has(table, key)) return table;
  let root = remove(table.root, key) ?? emptyMap.root;
  while (!isLeaf(root) && root.children.length === 1) root = root.children[0]!;
  return { size: table.size - 1, root };
}

/** Removes a key. Underfull nodes are not rebalanced; empty ones are dropped. */
function remove<T>(node: Node<T>, key: string): Node<T> | undefined {
  if (isLeaf(node)) {
    const at = lastUpTo(node.keys, key);
    if (node.keys.length === 1) return undefined;
    return { keys: node.keys.toSpliced(at, 1), values: node.values.toSpliced(at, 1) };
  }
  const { from, children } = node;
  const at = childFor(node, key);
  const child = remove(children[at]!, key);
  if (child !== undefined) return { from, children: copyWith(children, at, child) };
  return children.length === 1 ? undefined : { from: from.toSpliced(at, 1), children: children.toSpliced(at, 1) };
}

/** Bulk-loads a map, faster than repeated inserts. For a duplicate key, the last value wins. */
export function mapFrom<T>(entries: Iterable<readonly [string, T]>): PersistentMap<T> {
  const given = [...entries];
  const isSorted = given.every((entry, i) => i === 0 || given[i - 1]![0] < entry[0]);
  const sorted = isSorted ? given : [...new Map(given)].sort(([a], [b]) => (a < b ? -1 : 1));
  if (sorted.length === 0) return emptyMap;
  let nodes: readonly Node<T>[] = pieces(sorted).map((piece) =>
    leafOf([piece.map(([key]) => key), piece.map(([, value]) => value)]),
  );
  while (nodes.length > 1) nodes = pieces(nodes).map(branchOf);
  return { size: sorted.length, root: nodes[0]! };
}

/** Sets many entries. A map in which most of them change is built again, which is faster. */
export function withEntries<T>(table: PersistentMap<T>, entries: readonly (readonly [string, T])[]): PersistentMap<T> {
  if (2 * entries.length > table.size) return mapFrom([...entriesOf(table), ...entries]);
  return entries.reduce((map, [key, value]) => withEntry(map, key, value), table);
}

/** Entries in key order. With a limit, the remaining nodes are not visited. */
export function entriesOf<T>(
  { root }: PersistentMap<T>,
  limit = Number.POSITIVE_INFINITY,
): readonly (readonly [string, T])[] {
  const found: (readonly [string, T])[] = [];
  const walk = (node: Node<T>): void => {
    if (isLeaf(node)) for (let i = 0; i < node.keys.length; i++) found.push([node.keys[i]!, node.values[i]!]);
    else for (const child of node.children) if (found.length < limit) walk(child);
  };
  walk(root);
  return found.length > limit ? found.slice(0, limit) : found;
}

export const keysOf = (table: PersistentMap<unknown>): readonly string[] => entriesOf(table).map(([key]) => key);
export const valuesOf = <T>(table: PersistentMap<T>): readonly T[] => entriesOf(table).map(([, value]) => value);

export function mapValues<T, U>(
  { size, root }: PersistentMap<T>,
  change: (value: T, key: string) => U,
): PersistentMap<U> {
  const changed = (node: Node<T>): Node<U> =>
    isLeaf(node)
      ? { keys: node.keys, values: node.values.map((value, i) => change(value, node.keys[i]!)) }
      : { from: node.from, children: node.children.map(changed) };
  return { size, root: changed(root) };
}

const leafOf = <T>([keys, values]: readonly [readonly string[], readonly T[]]): Leaf<T> => ({ keys, values });
const branchOf = <T>(children: readonly Node<T>[]): Branch<T> => ({ from: children.map(firstKey), children });
const firstKey = (node: Node<unknown>): string => (isLeaf(node) ? node.keys[0]! : node.from[0]!);
const childFor = ({ from }: Branch<unknown>, key: string): number => Math.max(0, lastUpTo(from, key));

function halves<K, V>(keys: readonly K[], values: readonly V[]): readonly (readonly [readonly K[], readonly V[]])[] {
  const middle = keys.length >> 1;
  return [
    [keys.slice(0, middle), values.slice(0, middle)],
    [keys.slice(middle), values.slice(middle)],
  ];
}

/** Splits into nodes that are three quarters full, leaving room for inserts. */
const pieces = <T>(all: readonly T[]): readonly (readonly T[])[] =>
  Array.from({ length: Math.ceil(all.length / FILL_SIZE) }, (_, i) => all.slice(i * FILL_SIZE, (i + 1) * FILL_SIZE));
const FILL_SIZE = (3 * MAX_NODE_SIZE) / 4;

function lastUpTo(sorted: readonly string[], key: string): number {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle]! <= key) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}
