import { readdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { openSafetensors } from '../../../ml/tensor/safetensors-file.ts';
import { writePiecesAtomic } from '../../../util/files.ts';
import type { IslandCheckpointStore } from '../../trainer/checkpoint.ts';

/** Checkpoint store in a folder, which need not exist yet. */
export const checkpointFolder = (folder: string): IslandCheckpointStore => ({
  async names() {
    try {
      return readdirSync(folder);
    } catch {
      return [];
    }
  },
  write: async (name, file) => writePiecesAtomic(path.join(folder, name), file.pieces()),
  open: async (name) => openSafetensors(path.join(folder, name)),
  remove: async (name) => rmSync(path.join(folder, name), { force: true }),
});
