/** A changed row; undefined if it was deleted. */
export type RowChange<Row> = readonly [id: string, row: Row | undefined];

/** An indexed in-memory table of immutable rows. Changes are staged until `keep` commits or `drop` rolls back. */
export class Table<Row extends object> {
  readonly #rows = new Map<string, Row>();
  readonly #changed = new Map<string, Row | undefined>();
  /** The secondary index: row ids by key. */
  readonly #index = new Map<string, Set<string>>();
  readonly #ownersOf: (row: Row) => readonly string[];

  /** @param ownersOf the index keys under which {@link of} finds a row */
  constructor(ownersOf: (row: Row) => readonly string[] = () => []) {
    this.#ownersOf = ownersOf;
  }

  get size(): number {
    return this.#rows.size;
  }

  get(id: string): Row | undefined {
    return this.#changed.has(id) ? this.#changed.get(id) : this.#rows.get(id);
  }

  set(id: string, row: Row): void {
    this.#changed.set(id, row);
  }

  delete(id: string): void {
    this.#changed.set(id, undefined);
  }

  /** All rows, including staged changes. */
  *entries(): Generator<readonly [string, Row]> {
    for (const [id, row] of this.#rows) if (!this.#changed.has(id)) yield [id, row];
    for (const [id, row] of this.#changed) if (row !== undefined) yield [id, row];
  }

  /** The rows with this index key, including staged changes. */
  of(owner: string): readonly Row[] {
    const kept = [...(this.#index.get(owner) ?? [])].filter((id) => !this.#changed.has(id));
    const changed = [...this.#changed.values()].filter(
      (row) => row !== undefined && this.#ownersOf(row).includes(owner),
    );
    return [...kept.map((id) => this.#rows.get(id)!), ...(changed as Row[])];
  }

  /** Commits the staged changes, and returns them. */
  keep(): readonly RowChange<Row>[] {
    const changes = [...this.#changed];
    for (const [id, row] of changes) this.#put(id, row);
    this.#changed.clear();
    return changes;
  }

  drop(): void {
    this.#changed.clear();
  }

  #put(id: string, row: Row | undefined): void {
    const before = this.#rows.get(id);
    for (const owner of before === undefined ? [] : this.#ownersOf(before)) {
      const ids = this.#index.get(owner);
      ids?.delete(id);
      if (ids?.size === 0) this.#index.delete(owner);
    }
    if (row === undefined) {
      this.#rows.delete(id);
      return;
    }
    this.#rows.set(id, row);
    for (const owner of this.#ownersOf(row)) {
      const ids = this.#index.get(owner);
      if (ids === undefined) this.#index.set(owner, new Set([id]));
      else ids.add(id);
    }
  }
}
