import path from 'node:path';
import { isFolder, listImages } from '../../../data/images/listing.ts';
import { Tally } from '../../../data/images/tally.ts';
import { filesOf } from '../../../data/text/corpus-files.ts';

/** Text files that describe a set of images. Any other text is a corpus, whose images are its illustrations. */
const NOTE = /^(readme|licen[cs]e|copying|notice|citation|classes|labels)\b/i;
const MIN_IMAGES_PER_NOTE = 20;

/**
 * Reads `data: FOLDER` as `data: { images: FOLDER }` if the folder has images, and either it has no text or the model
 * is an image model. This accesses the disk, so it must never be used for submitted run files.
 * @param file the YAML document before validation
 * @param base the base of relative paths
 */
export function withImageShorthand(file: unknown, base: string): unknown {
  const { data, model } = (file ?? {}) as { data?: unknown; model?: { architecture?: unknown; base?: unknown } | null };
  if (typeof data !== 'string' || !isFolder(path.resolve(base, data))) return file;
  const readsImages = model?.architecture === 'cnn' || model?.architecture === 'mlp';
  const texts = readsImages ? [] : filesOf(data, base, 'may be none');
  const hasBase = typeof model === 'string' || model?.base !== undefined;
  if (!texts.every((text) => hasBase && NOTE.test(path.basename(text)))) return file;
  const images = listImages(path.resolve(base, data), new Tally()).length;
  return images > MIN_IMAGES_PER_NOTE * texts.length ? { ...(file as object), data: { images: data } } : file;
}
