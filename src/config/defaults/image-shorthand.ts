import path from 'node:path';
import { isFolder, listImages } from '../../data/images/listing.ts';
import { Tally } from '../../data/images/tally.ts';
import { filesOf } from '../../data/text/corpus-files.ts';

/**
 * Reads `data: FOLDER` as `data: { images: FOLDER }` if the folder has images, and either it has no text or the model
 * is an image model. This accesses the disk, so it must never be used for submitted run files.
 * @param file the YAML document before validation
 * @param base the base of relative paths
 */
export function withImageShorthand(file: unknown, base: string): unknown {
  const { data, model } = (file ?? {}) as { data?: unknown; model?: { architecture?: unknown } | null };
  if (typeof data !== 'string' || !isFolder(path.resolve(base, data))) return file;
  const readsImages = model?.architecture === 'cnn' || model?.architecture === 'mlp';
  if (!readsImages && filesOf(data, base, 'may be none').length > 0) return file;
  const hasImages = listImages(path.resolve(base, data), new Tally()).length > 0;
  return hasImages ? { ...(file as object), data: { images: data } } : file;
}
