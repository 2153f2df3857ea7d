/** Keeps a run on the images that it began with. Other images would shift its shards and its held-out set. */
import { createHash } from 'node:crypto';
import { lstatSync } from 'node:fs';
import path from 'node:path';
import { counted } from '../../util/formats/problems.ts';

/** A fingerprint of the files in a run's image folders. */
export interface ImageListing {
  readonly count: number;
  /** SHA-256 of the class folders and file names. */
  readonly sha256: string;
}

interface Listed {
  readonly file: string;
  readonly folder: string;
}

export function listingOf(images: readonly Listed[]): ImageListing {
  const hash = createHash('sha256');
  for (const { file, folder } of images) hash.update(`${folder}/${path.basename(file)}\n`.normalize('NFC'));
  return { count: images.length, sha256: hash.digest('hex') };
}

/** Drops images added since the run began. If the originals cannot be identified, returns all images and a warning. */
export function originalImages<T extends Listed>(
  images: readonly T[],
  listing: ImageListing | undefined,
): { readonly images: readonly T[]; readonly notices: readonly string[] } {
  if (listing === undefined || listingOf(images).sha256 === listing.sha256) return { images, notices: [] };
  // Copying or moving a file into the folder sets its ctime. Copying the whole folder may keep only the mtimes.
  for (const time of ['ctimeMs', 'mtimeMs'] as const) {
    const byAge = images.map((image) => ({ image, at: lstatSync(image.file)[time] })).sort((a, b) => a.at - b.at);
    const added = new Set(byAge.slice(listing.count).map(({ image }) => image));
    const originals = images.filter((image) => !added.has(image));
    if (listingOf(originals).sha256 !== listing.sha256) continue;
    const notice = `Left out ${counted(added.size, 'image')} added after the run began. To use them, start a new run.`;
    return { images: originals, notices: [notice] };
  }
  const notice = `The run began with ${counted(listing.count, 'image')}, and its folder now has ${images.length.toLocaleString('en-US')} that are not the same files. The held-out set changes and may include images that were trained on. Restore the folder, or start a new run.`;
  return { images, notices: [notice] };
}
