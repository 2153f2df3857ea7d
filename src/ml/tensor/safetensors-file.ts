import { closeSync, fstatSync, openSync, readSync } from 'node:fs';
import { writePiecesAtomic } from '../../util/files.ts';
import { parsedFile } from '../../util/parsed-files.ts';
import { type ByteSource, damaged, headerOf, openBytes, type Safetensors } from './safetensors.ts';
import { layOutSafetensors } from './safetensors-layout.ts';
import type { TensorSource } from './tensor-source.ts';

/** Maximum bytes per read; the system call is limited to 2 GiB. */
const READ_BYTES = 2 ** 30;

/**
 * Opens a safetensors file of any size. The header is validated now; tensors are read on demand.
 *
 * @throws HelioError HELIO-3001 if the file is unreadable, truncated or malformed
 */
export function openSafetensors(file: string): Safetensors {
  let descriptor: number;
  try {
    descriptor = openSync(file, 'r');
  } catch (error) {
    throw damaged(file, `it cannot be read (${(error as NodeJS.ErrnoException).code ?? 'unknown error'})`);
  }
  let isClosed = false;
  const readInto = (bytes: Uint8Array, begin: number): void => {
    // The descriptor's number may belong to another file by now.
    if (isClosed) throw new Error(`${file} was read after it was closed`);
    for (let at = 0; at < bytes.length;) {
      const got = readSync(descriptor, bytes.subarray(at, at + READ_BYTES), { position: begin + at });
      if (got === 0) throw damaged(file, `it ends at byte ${begin + at}`);
      at += got;
    }
  };
  const source: ByteSource = {
    length: fstatSync(descriptor).size,
    read(begin, end) {
      const bytes = new Uint8Array(end - begin);
      readInto(bytes, begin);
      return bytes;
    },
    readInto,
    close() {
      if (!isClosed) closeSync(descriptor);
      isClosed = true;
    },
  };
  try {
    // POSIX systems open a folder, and fail only at the first read, without naming it.
    if (fstatSync(descriptor).isDirectory()) throw damaged(file, 'it is a folder');
    const parseHeader = () => headerOf(source, file);
    return openBytes(source, file, parsedFile(file, parseHeader));
  } catch (error) {
    source.close();
    throw error;
  }
}

/**
 * Streams tensors to a file and replaces it atomically.
 *
 * @throws HelioError HELIO-3002 (no space), HELIO-3003 (no permission), HELIO-3004, or any error from reading a source
 */
export function writeSafetensors(
  file: string,
  tensors: ReadonlyMap<string, TensorSource>,
  metadata?: Readonly<Record<string, string>>,
): void {
  writePiecesAtomic(file, layOutSafetensors(tensors, metadata).pieces());
}
