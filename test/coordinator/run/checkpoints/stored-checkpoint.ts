import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { onTestFinished } from 'vitest';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { type Checkpointed, saveCheckpoint } from '../../../../src/coordinator/run/checkpoints/run-checkpoint.ts';
import { type PreparedRun, prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { FileBlobs } from '../../../../src/coordinator/store/file-blobs.ts';

/** A prepared run in a new folder, which is deleted after the test. */
export async function preparedIn(keys: object = {}) {
  const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-snapshots-'));
  onTestFinished(() => rmSync(root, { recursive: true, force: true }));
  writeFileSync(path.join(root, 'text.txt'), 'The sun rose over the hill, and the panels woke. '.repeat(400));
  const tiny = { tokenizer: { vocabularySize: 280 }, model: { layers: 2, width: 16, heads: 2 } };
  const source = JSON.stringify({ data: 'text.txt', context: 16, ...tiny, ...keys });
  const prepared = await prepareRun(resolveRunFile(source, 'tiny.yaml', root), root);
  const folder = path.join(root, 'tiny');
  mkdirSync(folder);
  return { root, folder, prepared, blobs: new FileBlobs(path.join(folder, 'blobs')) };
}

/** The weights that {@link storeCheckpoint} saves: θ and the offset to the weight average. */
export const THETA = (version: number, fragment: number, i: number): number => version + fragment + (i % 251) / 256;
export const TAIL = (i: number): number => (i % 7) / 8;

/** Saves in blobs of 4 kB, so that tensors are split between blobs, as those of a large model are. */
export function storeCheckpoint({ fragments }: PreparedRun, blobs: FileBlobs, version: number) {
  const lengthOf = (fragment: number) => fragments[fragment]!.tensors.reduce((sum, each) => sum + each.elements, 0);
  const state: Checkpointed = {
    fragments,
    steps: async () => fragments.map(() => version),
    elements: async (part, fragment) => (['parameters', 'velocity', 'tail'].includes(part) ? lengthOf(fragment) : 0),
    read: async (part, fragment, begin, end) =>
      Float32Array.from({ length: end - begin }, (_, i) =>
        part === 'parameters' ? THETA(version, fragment, begin + i) : part === 'tail' ? TAIL(begin + i) : 1_000,
      ),
  };
  return saveCheckpoint(blobs, state, 4_096);
}
