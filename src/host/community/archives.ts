/**
 * The folder in which the operator puts Heliotrope's archives, for the invitation page. It is read at each request, so
 * a new file needs no restart. A person chooses these downloads: no island or provider ever fetches one.
 */

import { lstat, readdir, readFile } from 'node:fs/promises';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';
import { finished, pipeline } from 'node:stream/promises';
import { createGunzip } from 'node:zlib';
import { platformText } from '../../api/schemas/archive-text.ts';
import type { ArchiveView } from '../../api/schemas/archives.ts';
import { orUndefined } from '../../util/attempt.ts';
import { fileSha256 } from '../../util/file-hash.ts';
import { makeFolder } from '../../util/files.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type FilePart, readFilePart } from '../downloads/tar-archive.ts';

const NAME = /^heliotrope-home-(\d[\w.+-]*)-(windows|macos|linux)-(x64|arm64)\.(?:zip|tar\.gz)$/;
const NAME_FORM = 'heliotrope-home-VERSION-SYSTEM-ARCHITECTURE.zip or .tar.gz';
/** Hidden files, and the release's checksums. */
const IGNORED = /^\.|^SHA256SUMS$|\.sha256$/;

export interface Archive {
  readonly view: ArchiveView;
  /** The bytes [begin, end). @throws if the file has changed since it was listed */
  read(begin: number, end: number): AsyncIterable<Uint8Array>;
}

interface Listing {
  /** The newest version for each platform. */
  readonly offered: readonly Archive[];
  /** For the operator: why a file is not offered. */
  readonly problems: readonly string[];
}

interface Reading {
  readonly sha256: string;
  readonly isComplete: boolean;
}

export class Archives {
  readonly folder: string;
  /** By file name. Requests share one reading of each version of a file. */
  readonly #readings = new Map<string, { readonly version: string; readonly reading: Promise<Reading | undefined> }>();

  constructor(folder: string) {
    this.folder = folder;
  }

  async list(): Promise<Listing> {
    const names = (await readdir(this.folder).catch(() => [])).filter((name) => !IGNORED.test(name));
    const offered = new Map<string, Archive>();
    const problems: string[] = [];
    const versionOf = (name: string): string => NAME.exec(name)?.[1] ?? '';
    for (const name of names.sort((a, b) => versionOf(b).localeCompare(versionOf(a), 'en', { numeric: true }))) {
      const platform = NAME.exec(name)?.slice(2).join() ?? '';
      if (offered.has(platform)) continue;
      const found = await this.#open(name);
      if (typeof found === 'string') problems.push(`${sanitized(name, 100)} is not offered, because ${found}.`);
      else offered.set(platform, found);
    }
    for (const name of this.#readings.keys()) if (!names.includes(name)) this.#readings.delete(name);
    return { offered: [...offered.values()], problems };
  }

  /** Tells the operator what an invitation's page offers, and creates the folder for the archives. */
  async notices(): Promise<readonly string[]> {
    orUndefined(() => makeFolder(this.folder));
    const { offered, problems } = await this.list();
    const platforms = offered.map(({ view }) => `${platformText(view)} ${view.version}`).join(', ');
    const state =
      offered.length === 0
        ? `The link's page has no download of Heliotrope yet. Copy the release's archives and their checksums into ${this.folder}; no restart is needed.`
        : `The link's page offers Heliotrope for ${platforms}, from ${this.folder}.`;
    return [state, ...problems];
  }

  /** @returns the archive, or why it is not offered */
  async #open(name: string): Promise<Archive | string> {
    const [, version, system, architecture] = NAME.exec(name) ?? [];
    if (version === undefined) return `its name is not ${NAME_FORM}`;
    const file = path.join(this.folder, name);
    // A symbolic link could publish any file of the server.
    const stats = await lstat(file).catch(() => undefined);
    if (stats?.isFile() !== true) return 'it is a link or a folder';
    if (stats.size === 0) return 'it is empty';
    const part = { file, length: stats.size, mtimeMs: stats.mtimeMs };
    const reading = await this.#readingOf(name, part, stats.ctimeMs);
    if (reading === undefined) return 'the server cannot read it, or it is still being copied';
    const { sha256, isComplete } = reading;
    const checksums = await releasedChecksumsOf(file);
    if (checksums.some((each) => each !== sha256)) return 'it does not match its checksum. Copy both again';
    if (checksums.length === 0 && !isComplete) return 'it is not a complete archive. Copy it again, with its checksum';
    return {
      view: { name, version, system, architecture, bytes: stats.size, sha256 } as ArchiveView,
      read: (begin, end) => readFilePart(part, begin, end),
    };
  }

  /** @param changedMs reveals a replacement that has the same length and modification time */
  async #readingOf(name: string, part: FilePart, changedMs: number): Promise<Reading | undefined> {
    const version = `${part.length} ${part.mtimeMs} ${changedMs}`;
    if (this.#readings.get(name)?.version !== version)
      this.#readings.set(name, { version, reading: readArchive(part).catch(() => undefined) });
    const reading = await this.#readings.get(name)!.reading;
    if (reading === undefined) this.#readings.delete(name);
    return reading;
  }
}

/** The operator may have copied these with the file. They reveal one that is damaged or still being copied. */
async function releasedChecksumsOf(file: string): Promise<readonly string[]> {
  const lists = [`${file}.sha256`, path.join(path.dirname(file), 'SHA256SUMS')];
  const texts = await Promise.all(lists.map((list) => readFile(list, 'utf8').catch(() => '')));
  return [...texts.join('\n').matchAll(/^([0-9a-f]{64}) [ *](\S+)/gm)]
    .filter(([, , name]) => name === path.basename(file))
    .map(([, sha256]) => sha256!);
}

/** @returns undefined if the file has changed meanwhile */
async function readArchive(part: FilePart): Promise<Reading | undefined> {
  const sha256 = (await fileSha256(part.file)).toString('hex');
  const isComplete = await (part.file.endsWith('.zip') ? isCompleteZip(part) : isCompleteGzip(part));
  return (await lstat(part.file)).mtimeMs === part.mtimeMs ? { sha256, isComplete } : undefined;
}

/** A zip file ends with a record of 22 bytes, and a comment whose length that record gives (APPNOTE.TXT 4.3.16). */
async function isCompleteZip(part: FilePart): Promise<boolean> {
  const tail = await buffer(readFilePart(part, Math.max(0, part.length - 22 - 0xffff), part.length));
  const at = tail.lastIndexOf('PK\x05\x06');
  return at >= 0 && at + 22 <= tail.length && at + 22 + tail.readUInt16LE(at + 20) === tail.length;
}

/** Only decompression finds the end of a gzip stream. zlib does that outside the main thread. */
function isCompleteGzip(part: FilePart): Promise<boolean> {
  const gunzip = createGunzip({ chunkSize: 2 ** 20 }).resume();
  return Promise.all([pipeline(readFilePart(part, 0, part.length), gunzip), finished(gunzip)]).then(
    () => true,
    () => false,
  );
}
