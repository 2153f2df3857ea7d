/** Uploads and downloads that continue where an earlier attempt, or an earlier process, has stopped. */
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, open, readFile, rename, rm, stat } from 'node:fs/promises';
import path from 'node:path';
import { instructionsOf, writeModelfile } from '../../coordinator/run-folder/modelfile-path.ts';
import { HelioError } from '../../util/errors.ts';
import { fileSha256Hex } from '../../util/file-hash.ts';
import type { DownloadFormat } from '../schemas/inference.ts';
import { sendInParts, type UploadProgress } from '../schemas/upload-parts.ts';
import { type Connection, RequestError } from './connection.ts';
import type { DownloadOptions, TransferOptions } from './types.ts';

export interface LocalFile {
  readonly file: string;
  /** The file's path in the tenant's folder on the server. */
  readonly name: string;
  readonly bytes: number;
  readonly sha256: string;
}

/** A run file whose paths name uploads, and the files to upload for it. */
export interface RunBundle {
  readonly name: string;
  readonly text: string;
  readonly files: readonly LocalFile[];
  readonly notices: readonly string[];
}

/** The host may convert a model, or read the part that the client already has, before it answers. */
const DOWNLOAD_IDLE_MS = 3_600_000;

export async function uploadFiles(
  connection: Connection,
  files: readonly LocalFile[],
  { onProgress, signal }: TransferOptions,
): Promise<void> {
  const totalBytes = files.reduce((sum, { bytes }) => sum + bytes, 0);
  let doneBytes = 0;
  for (const { file, name, bytes, sha256 } of files) {
    const handle = await open(file);
    const read = async (offset: number, length: number): Promise<Uint8Array> => {
      const { buffer, bytesRead } = await handle.read(Buffer.alloc(length), 0, length, offset);
      if (bytesRead === length) return buffer;
      throw new HelioError('HELIO-1003', `${file} has changed during the upload.`, 'Submit it again.');
    };
    const send = async (offset: number, body: Uint8Array) => {
      const query = new URLSearchParams({ path: name, bytes: `${bytes}`, sha256, offset: `${offset}` });
      const request = { method: 'PUT', at: `/v1/files/parts?${query}`, body, signal } as const;
      try {
        return { progress: await connection.jsonOnce<UploadProgress>(request) };
      } catch (error) {
        if (error instanceof RequestError) return { status: error.status, error };
        throw error;
      }
    };
    await sendInParts({
      ...{ bytes, read, send, signal },
      onProgress: (receivedBytes) => onProgress?.(doneBytes + receivedBytes, totalBytes),
      onRetry: (error) => connection.notify(`${(error as RequestError).what} The upload will resume.`),
    }).finally(() => handle.close());
    doneBytes += bytes;
  }
}

const SUFFIXES: Readonly<Record<DownloadFormat, string>> = {
  hf: '',
  peft: '-adapter',
  gguf: '-f16.gguf',
  'gguf-q8_0': '-q8_0.gguf',
  onnx: '.onnx',
};

/**
 * Downloads the final model of a run, and unpacks it if it is a folder. It never replaces a file.
 * @param label the start of the default file name
 * @returns the path of the file or folder
 */
export async function downloadModel(
  connection: Connection,
  run: string,
  label: string,
  { format = 'hf', out: named, onProgress, signal }: DownloadOptions,
): Promise<string> {
  if (!Object.hasOwn(SUFFIXES, format))
    throw new HelioError('HELIO-1006', `${format} is not a format.`, `Use ${Object.keys(SUFFIXES).join(', ')}.`);
  const out = path.resolve(named ?? label.replace(/^\.|[^\p{L}\p{M}\p{N}._-]/gu, '-') + SUFFIXES[format]);
  if (existsSync(out)) throw new HelioError('HELIO-1006', `${out} already exists.`, 'Choose another path with --out.');
  await mkdir(path.dirname(out), { recursive: true });
  const at = `/v1/runs/${encodeURIComponent(run)}/checkpoints/final`;
  await fetchTo(connection, `${at}/${format}`, out, { onProgress, signal });
  try {
    if (format === 'gguf' || format === 'gguf-q8_0') await fetchModelfile(connection, at, out, { signal });
    const tokenizer = `${out.replace(/\.onnx$/i, '')}-tokenizer`;
    // A model that came as a folder has its tokenizer inside.
    if (format === 'onnx' && (await stat(out)).isFile() && !existsSync(tokenizer))
      await fetchTo(connection, `${at}/tokenizer`, tokenizer, { signal });
  } catch (error) {
    // A table model has no tokenizer, and an older server offers neither.
    if (!(error instanceof HelioError) || !UNAVAILABLE.includes(error.code)) throw error;
  }
  return out;
}

const UNAVAILABLE: readonly string[] = ['HELIO-1005', 'HELIO-1006'];

/** The server's Modelfile names the file as the server does, so it is written again for `gguf`. */
async function fetchModelfile(
  connection: Connection,
  at: string,
  gguf: string,
  options: TransferOptions,
): Promise<void> {
  const received = `${gguf}.received`;
  await fetchTo(connection, `${at}/modelfile`, received, options);
  writeModelfile(gguf, instructionsOf(await readFile(received, 'utf8')));
  await rm(received);
}

/** Downloads a file, or unpacks an archive. An interrupted download resumes. */
async function fetchTo(
  connection: Connection,
  at: string,
  out: string,
  { onProgress, signal }: TransferOptions,
): Promise<void> {
  const partial = `${out}.part`;
  const request = { method: 'GET', at, idleTimeoutMs: DOWNLOAD_IDLE_MS, signal } as const;
  const isArchive = await connection.retrying(request, async (onReceived) => {
    const { size = 0 } = existsSync(partial) ? await stat(partial) : {};
    const query = size === 0 ? '' : `?offset=${size}&sha256=${await fileSha256Hex(partial)}`;
    const response = await connection.open({ ...request, at: at + query });
    // Once data flow, silence means a dead connection.
    response.socket.setTimeout(120_000);
    let doneBytes = Number(response.headers['x-resumed-at']) === size ? size : 0;
    const handle = await open(partial, doneBytes === 0 ? 'w' : 'a');
    try {
      for await (const chunk of connection.chunksOf(response)) {
        await handle.writeFile(chunk);
        doneBytes += chunk.length;
        if (doneBytes > size) onReceived();
        onProgress?.(doneBytes, null);
      }
    } finally {
      await handle.close();
    }
    return response.headers['content-type'] === 'application/x-tar';
  });
  await (isArchive ? unpack(partial, out) : rename(partial, out));
}

/** Unpacks the plain files of an archive with one top-level folder, completely or not at all, and deletes it. */
async function unpack(archive: string, out: string): Promise<void> {
  const { extract } = await import('tar');
  const cwd = await mkdtemp(`${out}.unpacking-`);
  try {
    const filter = (_: string, entry: object): boolean => 'type' in entry && entry.type === 'File';
    await extract({ file: archive, cwd, strip: 1, strict: true, preserveOwner: false, filter });
    await rename(cwd, out);
    await rm(archive);
  } catch (cause) {
    await rm(cwd, { recursive: true, force: true });
    const what = `${archive} could not be unpacked (${(cause as Error).message}).`;
    throw new HelioError('HELIO-3001', what, 'Check the free disk space, and download the model again.', { cause });
  }
}
