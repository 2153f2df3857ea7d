import { type ByteSource, damaged, openBytes, type Safetensors } from '../../ml/tensor/safetensors.ts';
import type { IslandCheckpointStore } from '../core/checkpoint-store.ts';

/**
 * Checkpoint storage in the origin private file system (OPFS, WHATWG File System Standard). A worker reads and writes
 * the files in chunks. The browser may evict them when space runs out, and a private window persists none.
 */

/** Random access to a file (`FileSystemSyncAccessHandle`). */
interface OpenFile {
  read(into: Uint8Array, options: { readonly at: number }): number;
  write(bytes: Uint8Array, options: { readonly at: number }): number;
  getSize(): number;
  truncate(size: number): void;
  flush(): void;
  close(): void;
}

/** @returns undefined if the browser provides no OPFS */
export async function pageFolder(...names: readonly string[]): Promise<FileSystemDirectoryHandle | undefined> {
  try {
    let folder = await navigator.storage.getDirectory();
    for (const name of names) folder = await folder.getDirectoryHandle(name, { create: true });
    return folder;
  } catch {
    return undefined;
  }
}

export async function openPageFile(folder: FileSystemDirectoryHandle, name: string, create = false): Promise<OpenFile> {
  const file = await folder.getFileHandle(name, { create });
  return (file as unknown as { createSyncAccessHandle(): Promise<OpenFile> }).createSyncAccessHandle();
}

export async function namesIn(folder: FileSystemDirectoryHandle): Promise<readonly string[]> {
  const names: string[] = [];
  for await (const name of (folder as unknown as { keys(): AsyncIterable<string> }).keys()) names.push(name);
  return names;
}

/** Checkpoint store in OPFS. A file is renamed into place once complete, because the tab may close during a write. */
export const pageCheckpoints = (folder: FileSystemDirectoryHandle): IslandCheckpointStore => ({
  names: () => namesIn(folder),
  async write(name, file) {
    const part = `${name}.part`;
    const opened = await openPageFile(folder, part, true);
    try {
      opened.truncate(0);
      let at = 0;
      for (const piece of file.pieces()) at += opened.write(piece, { at });
      opened.flush();
      if (at !== file.length) throw new Error(`the browser wrote ${at} of ${file.length} bytes`);
    } catch (error) {
      opened.close();
      await folder.removeEntry(part).catch(() => {});
      throw error;
    }
    opened.close();
    const whole = (await folder.getFileHandle(part)) as unknown as { move(name: string): Promise<void> };
    await whole.move(name);
  },
  async open(name): Promise<Safetensors> {
    const opened = await openPageFile(folder, name);
    const source: ByteSource = {
      length: opened.getSize(),
      read(begin, end) {
        const bytes = new Uint8Array(end - begin);
        if (opened.read(bytes, { at: begin }) < bytes.length) throw damaged(name, `it ends before byte ${end}`);
        return bytes;
      },
      close: () => opened.close(),
    };
    try {
      return openBytes(source, name);
    } catch (error) {
      opened.close();
      throw error;
    }
  },
  remove: (name) => folder.removeEntry(name).catch(() => {}),
});
