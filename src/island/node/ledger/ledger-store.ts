import { randomUUID } from 'node:crypto';
import { accessSync, constants, existsSync, realpathSync } from 'node:fs';
import path from 'node:path';
import { type DataSet, isSameData } from '../../../exchange/privacy/ledger/data-sets.ts';
import type { Cap, CapEntry, LedgerEntry, Release } from '../../../exchange/privacy/ledger/entries.ts';
import { explainSystemError } from '../../../util/errors.ts';
import { makeFolder } from '../../../util/files.ts';
import { stateFolder } from '../../../util/state-folder.ts';
import { LedgerFile } from '../ledger/ledger-file.ts';

type WithoutStamp<E> = E extends unknown ? Omit<E, 'id' | 'atS'> : never;
export type NewEntry = WithoutStamp<Release | CapEntry>;

/**
 * The ledger's folders. The one in the user's state folder holds whatever `--state` is. The one in `--state` holds in a
 * container whose only persistent volume is that folder.
 */
export function ledgerFolders(environment: NodeJS.ProcessEnv, state: string | undefined): readonly string[] {
  const home = path.resolve(stateFolder(environment), 'privacy');
  if (state === undefined) return [home];
  const own = path.resolve(state, 'privacy');
  // A ledger that exists is never skipped, so a folder that became read-only is an error.
  return existsSync(home) || canCreate(home) ? [home, own] : [own];
}

function canCreate(folder: string): boolean {
  try {
    makeFolder(folder);
    accessSync(folder, constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

/** The union of the entries in a ledger's folders. New entries are written to all of them. */
export class LedgerStore {
  readonly #files: readonly { readonly file: LedgerFile; readonly dataIds: Set<string> }[];
  readonly #ids = new Set<string>();
  readonly dataSets: DataSet[] = [];
  readonly releases: Release[] = [];
  /** The latest cap per data set; the key null stands for all of them. */
  readonly #caps = new Map<string | null, CapEntry>();

  constructor(folders: readonly string[]) {
    // All processes lock in the same order, and each folder once.
    const distinct = new Set(folders.map(realFolder).toSorted());
    this.#files = [...distinct].map((folder) => ({ file: new LedgerFile(folder), dataIds: new Set() }));
  }

  get files(): readonly string[] {
    return this.#files.map(({ file }) => file.file);
  }

  /** Runs `task` on the current entries, while no other process can add any. @throws HelioError HELIO-3001 to 3004 */
  locked<T>(task: () => T): T {
    const unlocks: (() => void)[] = [];
    try {
      for (const { file, dataIds } of this.#files) {
        unlocks.push(file.lock());
        for (const entry of file.readNew()) {
          if (entry.kind === 'data') dataIds.add(entry.id);
          this.#take(entry);
        }
      }
      return task();
    } finally {
      for (const unlock of unlocks) unlock();
    }
  }

  /** Call within {@link locked}. @param data the data set that the entry refers to */
  append(fields: NewEntry, data: DataSet | undefined, id: string = randomUUID()): void {
    // The latest cap holds, so it must follow the previous one even if the clock was set back.
    const previous = fields.kind === 'cap' ? this.#caps.get(fields.data) : undefined;
    const atS = Math.max(Date.now() / 1000, (previous?.atS ?? 0) + 0.001);
    const entry: LedgerEntry = { ...fields, id, atS };
    for (const { file, dataIds } of this.#files) {
      const declared = data === undefined || dataIds.has(data.id) ? [] : [dataEntry(data, atS)];
      file.append([...declared, entry]);
      for (const each of declared) dataIds.add(each.id);
      for (const each of [...declared, entry]) this.#take(each);
    }
  }

  has(id: string): boolean {
    return this.#ids.has(id);
  }

  /** The ids of the data sets that count as the same data. */
  idsLike(data: DataSet): ReadonlySet<string> {
    return new Set([data.id, ...this.dataSets.filter((other) => isSameData(data, other)).map(({ id }) => id)]);
  }

  /** The caps that hold for any of these data sets. */
  capsOn(ids: ReadonlySet<string>): readonly (Cap & Pick<CapEntry, 'data'>)[] {
    return [...this.#caps.values()].flatMap(({ data, epsilon, delta }) =>
      epsilon !== null && (data === null || ids.has(data)) ? [{ data, epsilon, delta }] : [],
    );
  }

  #take(entry: LedgerEntry): void {
    if (this.#ids.has(entry.id)) return;
    this.#ids.add(entry.id);
    if (entry.kind === 'data') this.dataSets.push(entry);
    else if (entry.kind !== 'cap') this.releases.push(entry);
    else if (entry.atS >= (this.#caps.get(entry.data)?.atS ?? 0)) this.#caps.set(entry.data, entry);
  }
}

const dataEntry = ({ id, paths, rows, columns }: DataSet, atS: number): LedgerEntry => ({
  kind: 'data',
  id,
  atS,
  paths: [...paths],
  rows,
  columns,
});

function realFolder(folder: string): string {
  try {
    makeFolder(folder);
    return realpathSync(folder);
  } catch (error) {
    throw explainSystemError(error, `create ${folder} for the privacy ledger`);
  }
}
