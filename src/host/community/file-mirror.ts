import { randomUUID } from 'node:crypto';
import { createReadStream, createWriteStream } from 'node:fs';
import { mkdir, readdir, rename, rm, stat, utimes } from 'node:fs/promises';
import path from 'node:path';
import { pipeline } from 'node:stream/promises';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import { fileSha256Hex } from '../../util/file-hash.ts';
import type { SqlQuery } from '../failover/tables.ts';

interface FileStamp {
  readonly bytes: number;
  readonly modifiedS: number;
}

const isSame = (a: FileStamp | undefined, b: FileStamp): boolean => a?.bytes === b.bytes && a.modifiedS === b.modifiedS;

/** Copies a tenant's uploads to the blob store of a cluster and back, so that any host can run the tenant's jobs. */
export class FileMirror {
  readonly #ask: SqlQuery;
  readonly #blobs: BlobStore;
  readonly #tenant: string;
  readonly #folder: string;
  #last: Promise<unknown> = Promise.resolve();

  constructor(ask: SqlQuery, blobs: BlobStore, tenant: string, folder: string) {
    this.#ask = ask;
    this.#blobs = blobs;
    this.#tenant = tenant;
    this.#folder = folder;
  }

  /** Makes the stored copy equal to the folder. @param below a file or subfolder; empty for the whole folder */
  push(below = ''): Promise<void> {
    return this.#inTurn(async () => {
      const [local, stored] = [await this.#local(below), await this.#stored(below)];
      for (const [name, copy] of stored) if (!isSame(local.get(name), copy)) await this.#drop(name, copy.sha256);
      for (const [name, stamp] of local) if (!isSame(stored.get(name), stamp)) await this.#store(name, stamp);
    });
  }

  /** Makes the folder equal to the stored copy. */
  pull(): Promise<void> {
    return this.#inTurn(async () => {
      const [local, stored] = [await this.#local(''), await this.#stored('')];
      for (const name of local.keys()) if (!stored.has(name)) await rm(path.join(this.#folder, name));
      for (const [name, copy] of stored) {
        if (isSame(local.get(name), copy)) continue;
        const [file, partial] = [path.join(this.#folder, name), path.join(this.#folder, '.partial', randomUUID())];
        for (const each of [file, partial]) await mkdir(path.dirname(each), { recursive: true });
        await pipeline(this.#blobs.getPieces(copy.sha256), createWriteStream(partial, { mode: 0o600 }));
        await utimes(partial, copy.modifiedS, copy.modifiedS);
        // A folder of that name may have been left empty.
        await rm(file, { recursive: true, force: true });
        await rename(partial, file);
      }
    });
  }

  async #store(name: string, { bytes, modifiedS }: FileStamp): Promise<void> {
    const file = path.join(this.#folder, name);
    const sha256 = await fileSha256Hex(file);
    await this.#blobs.putPieces(sha256, bytes, createReadStream(file));
    const sql = 'INSERT INTO helio_uploads (tenant, name, bytes, modified_s, sha256) VALUES ($1, $2, $3, $4, $5)';
    await this.#ask(sql, [this.#tenant, name, bytes, modifiedS, sha256]);
  }

  async #drop(name: string, sha256: string): Promise<void> {
    await this.#ask('DELETE FROM helio_uploads WHERE tenant = $1 AND name = $2', [this.#tenant, name]);
    const sql = 'SELECT name FROM helio_uploads WHERE tenant = $1 AND sha256 = $2 LIMIT 1';
    if ((await this.#ask(sql, [this.#tenant, sha256])).length === 0) await this.#blobs.delete(sha256);
  }

  async #stored(below: string): Promise<ReadonlyMap<string, FileStamp & { readonly sha256: string }>> {
    const rows = await this.#ask(
      "SELECT name, bytes, modified_s, sha256 FROM helio_uploads WHERE tenant = $1 AND ($2 = '' OR name = $2 OR starts_with(name, $2 || '/'))",
      [this.#tenant, below],
    );
    return new Map(
      rows.map((row) => [
        String(row.name),
        { bytes: Number(row.bytes), modifiedS: Number(row.modified_s), sha256: String(row.sha256) },
      ]),
    );
  }

  /** Hidden names are uploads in progress. */
  async #local(name: string, found = new Map<string, FileStamp>()): Promise<ReadonlyMap<string, FileStamp>> {
    const place = path.join(this.#folder, name);
    const stats = await stat(place).catch((error: NodeJS.ErrnoException) => {
      if (error.code !== 'ENOENT') throw error;
    });
    if (stats?.isFile()) found.set(name, { bytes: stats.size, modifiedS: Math.floor(stats.mtimeMs / 1000) });
    if (stats?.isDirectory())
      for (const entry of await readdir(place))
        if (!entry.startsWith('.')) await this.#local(path.posix.join(name, entry), found);
    return found;
  }

  #inTurn(work: () => Promise<void>): Promise<void> {
    const result = this.#last.then(work);
    this.#last = result.catch(() => {});
    return result;
  }
}
