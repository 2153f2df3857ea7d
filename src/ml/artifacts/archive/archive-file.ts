import { closeSync, createReadStream, openSync, statSync, writeSync } from 'node:fs';
import path from 'node:path';
import { createGunzip } from 'node:zlib';
import { type EntryData, Parser } from 'tar';
import { isModelFile } from '../../../coordinator/run-folder/model-files.ts';
import { EARLIER_MODEL } from '../../../exchange/protocol/result.ts';
import { explainSystemError, HelioError } from '../../../util/errors.ts';
import { makeFolder } from '../../../util/files.ts';

/**
 * Unpacks an exported run. The archive is untrusted: only regular files with known names and bounded sizes are
 * extracted, and none that configure the run's stores or host.
 */

export const HISTORY = 'history.json';
export const BLOBS = 'blobs';

const RUN_FILES: readonly RegExp[] = [
  /^run\.(yaml|id)$/,
  /^history\.json$/,
  /^blobs\/[0-9a-f]{64}$/,
  /^(summary|costs|answer|order)\.json$/,
  /^answer\.csv$/,
  /^initial\.(safetensors|json)$/,
  /^metrics(\.[12])?\.jsonl$/,
  /^events(\.[12])?\.log$/,
  /^(receipts|scalars)\.jsonl$/,
  /^(README\.md|report\.html)$/,
];
/** The host's secrets, which are enough to impersonate it. */
const SECRET = /^(run\.key|tls\.(key|cert)\.pem)$/;

const ADAPTER = /^adapter\/adapter_(config\.json|model(-\d+-of-\d+)?\.safetensors(\.index\.json)?)$/;

/** Python files are left out: untrusted code. */
const isOfModel = (name: string): boolean =>
  (isModelFile(name) && !name.endsWith('.py')) || name === 'preparation.json' || ADAPTER.test(name);

/** The folders of a run that hold archived files, apart from its blobs. */
export const ARCHIVED_FOLDERS: readonly string[] = ['adapter', EARLIER_MODEL, `${EARLIER_MODEL}/adapter`];

/** Whether a file (relative to the run, with forward slashes) is archived. */
export const isArchivedFile = (name: string, withKeys: boolean): boolean =>
  isOfModel(name.startsWith(`${EARLIER_MODEL}/`) ? name.slice(EARLIER_MODEL.length + 1) : name) ||
  RUN_FILES.some((each) => each.test(name)) ||
  (withKeys && SECRET.test(name));

const MAX_FILES = 100_000;
/** Size limits for files that are read into memory. */
const MAX_BYTES: Readonly<Record<string, number>> = {
  'run.yaml': 2 ** 20,
  'run.id': 64,
  'order.json': 2 ** 16,
  'run.key': 2 ** 16,
  'tls.key.pem': 2 ** 16,
  'tls.cert.pem': 2 ** 16,
  'summary.json': 2 ** 26,
  'costs.json': 2 ** 26,
  'history.json': 400 * 2 ** 20,
};
/** Decompression bomb limit, as a multiple of the archive's size beyond 1 GiB. Tensors barely compress. */
const MAX_RATIO = 20;
const FREE_BYTES = 2 ** 30;

export interface Unpacked {
  readonly hasKeys: boolean;
  /** The number of files that were skipped because no run folder contains them. */
  readonly others: number;
}

/** Unpacks into an empty folder. Throws HELIO-1005 if the file is missing, HELIO-3001 if it is not a run's archive. */
export async function unpackRun(file: string, into: string, withKeys: boolean): Promise<Unpacked> {
  const size = sizeOf(file);
  const unpacking = new Unpacking(file, into, withKeys);
  const parser = new Parser({ strict: true });
  let isComplete = false;
  const source = createReadStream(file);
  const unzipped = source.pipe(createGunzip({ chunkSize: 2 ** 18 }));
  source.on('error', (error) => unzipped.destroy(error));
  let bytes = 0;
  try {
    for await (const chunk of unzipped as AsyncIterable<Buffer>) {
      bytes += chunk.length;
      if (bytes > FREE_BYTES + MAX_RATIO * size)
        throw unpacking.foreign('it expands to far more data than a run would');
      // Bytes after the tar end marker are not parsed, but still count toward the size limit.
      if (!isComplete) parser.push(chunk);
      for (let event = parser.next(); event !== undefined && !isComplete; event = parser.next()) {
        if (event.type === 'entry') unpacking.take(event.entry);
        else if (event.type === 'body') unpacking.write(event.data);
        else if (event.type === 'entryEnd') unpacking.close();
        else isComplete = true;
      }
    }
    if (!isComplete) throw unpacking.foreign('it is truncated');
  } catch (error) {
    if (error instanceof HelioError) throw error;
    if (typeof (error as NodeJS.ErrnoException).syscall === 'string') throw explainSystemError(error, `unpack ${file}`);
    throw unpacking.foreign(error instanceof Error ? error.message : String(error));
  } finally {
    source.destroy();
    unzipped.destroy();
    unpacking.close();
  }
  return unpacking.result();
}

class Unpacking {
  readonly #file: string;
  readonly #into: string;
  readonly #withKeys: boolean;
  readonly #names = new Set<string>();
  #entries = 0;
  #others = 0;
  #hasKeys = false;
  /** Descriptor of the file being written. */
  #open: number | undefined;

  constructor(file: string, into: string, withKeys: boolean) {
    this.#file = file;
    this.#into = into;
    this.#withKeys = withKeys;
  }

  take(entry: EntryData): void {
    const name = entry.path.replace(/^(\.\/)+/, '').replace(/\/+$/, '');
    if (entry.type === 'Directory') return;
    if (entry.type !== 'File' && entry.type !== 'OldFile') throw this.foreign(`${quoted(name)} is not a regular file`);
    if (path.isAbsolute(name) || /[\\\0]/.test(name) || name.split('/').includes('..'))
      throw this.foreign(`it contains a path outside the archive, ${quoted(name)}`);
    if (++this.#entries > MAX_FILES) throw this.foreign(`it contains more than ${MAX_FILES} files`);
    if (SECRET.test(name)) this.#hasKeys = true;
    if (!isArchivedFile(name, this.#withKeys)) {
      if (!SECRET.test(name)) this.#others++;
      return;
    }
    if (this.#names.has(name)) throw this.foreign(`it contains ${name} twice`);
    this.#names.add(name);
    if (entry.size > (MAX_BYTES[name] ?? Number.POSITIVE_INFINITY))
      throw this.foreign(`${name} is too large (${entry.size} bytes)`);
    const target = path.join(this.#into, name);
    makeFolder(path.dirname(target));
    this.#open = openSync(target, 'wx', SECRET.test(name) ? 0o600 : 0o666);
  }

  /** Drops the content of an entry that is skipped. */
  write(chunk: Uint8Array): void {
    if (this.#open === undefined) return;
    for (let at = 0; at < chunk.length;) at += writeSync(this.#open, chunk, at);
  }

  /** @throws HelioError HELIO-3001 if a required file is missing */
  result(): Unpacked {
    for (const needed of ['run.yaml', 'run.id', HISTORY])
      if (!this.#names.has(needed)) throw this.foreign(`it contains no ${needed}`);
    return { hasKeys: this.#hasKeys, others: this.#others };
  }

  close(): void {
    if (this.#open !== undefined) closeSync(this.#open);
    this.#open = undefined;
  }

  foreign(why: string): HelioError {
    return new HelioError(
      'HELIO-3001',
      `${this.#file} is not an exported run: ${why}.`,
      'Pass the complete file that `heliotrope runs export` wrote.',
    );
  }
}

function sizeOf(file: string): number {
  const stat = statSync(file, { throwIfNoEntry: false });
  if (stat?.isFile() === true) return stat.size;
  const problem = stat === undefined ? 'does not exist' : 'is not a file';
  throw new HelioError('HELIO-1005', `${file} ${problem}.`, 'Pass the file that `heliotrope runs export` wrote.');
}

/** Quotes and truncates an untrusted name for a message. */
const quoted = (name: string): string => JSON.stringify(name.slice(0, 100));
