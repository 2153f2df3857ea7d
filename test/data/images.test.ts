import { createHash } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { decodeImage } from '../../src/data/images/decode.ts';
import { readHeader } from '../../src/data/images/header.ts';
import { readIdx } from '../../src/data/images/idx.ts';
import { type ImageFolderOptions, readImageFolders } from '../../src/data/images/image-folder.ts';
import { findClassRoot } from '../../src/data/images/listing.ts';
import { loadImage } from '../../src/data/images/load.ts';
import { Tally } from '../../src/data/images/tally.ts';
import { folderWith, grayPng, idx, pattern } from '../fixtures/images/files.ts';

const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-images-'));
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

type Case = Record<'file' | 'full' | 'reduced' | 'grayEnlarged' | 'pixels', string> &
  Record<'width' | 'height', number>;
/** Written by fixtures/images/make.py with Pillow 13. */
const PILLOW: Record<string, Case> = JSON.parse(
  readFileSync(path.join(import.meta.dirname, '../fixtures/images/pillow.json'), 'utf8'),
);
const sample = (name: string): Buffer => Buffer.from(PILLOW[name]!.file, 'base64');

async function load(bytes: Uint8Array, width: number, height: number, channels = 3): Promise<Buffer | string> {
  const file = path.join(folderWith(scratch, { image: bytes }), 'image');
  const planes = await loadImage(file, { width, height, channels }, new Tally());
  if (typeof planes === 'string') return planes;
  return Buffer.concat(Array.from({ length: channels }, (_, channel) => planes[channel % planes.length]!));
}

const hash = (pixels: Buffer | string): string => createHash('sha256').update(pixels).digest('hex').slice(0, 16);

describe('an image file', () => {
  it.each(Object.keys(PILLOW).filter((name) => name !== 'cmyk.jpg'))(
    '%s decodes to the same pixels as in Pillow',
    async (name) => {
      const { width, height, full, reduced, grayEnlarged } = PILLOW[name]!;
      expect(hash(await load(sample(name), width, height))).toBe(full);
      expect(hash(await load(sample(name), 8, 4))).toBe(reduced);
      expect(hash(await load(sample(name), 24, 20, 1))).toBe(grayEnlarged);
    },
  );

  it('in CMYK is within 2/255 of Pillow, whose inverse DCT rounds differently', async () => {
    const { width, height, pixels } = PILLOW['cmyk.jpg']!;
    const ours = (await load(sample('cmyk.jpg'), width, height)) as Buffer;
    const errors = Array.from(Buffer.from(pixels, 'base64'), (value, i) => Math.abs(value - ours[i]!));
    expect(Math.max(...errors)).toBeLessThanOrEqual(2);
  });

  it.each(['rgb.png', 'subsampled.jpg', 'progressive.jpg', 'cmyk.jpg'])(
    '%s is reported as damaged when truncated',
    async (name) => {
      const { width, height } = PILLOW[name]!;
      const whole = await load(sample(name), width, height);
      for (const length of [0, 20, 200, sample(name).length - 30])
        expect(await load(sample(name).subarray(0, length), width, height), `${length} bytes`).toBe('damaged');
      expect(await load(Buffer.concat([sample(name), Buffer.from('trailer')]), width, height)).toEqual(whole);
    },
  );

  it('is still decoded after many malformed ones', async () => {
    const short = grayPng(pattern(1), 4, 9);
    // Each error leaks stack space, which would overflow a single WebAssembly instance.
    for (let i = 0; i < 1_000; i++) await decodeImage(short, readHeader(short)).catch(() => {});
    expect(await load(grayPng([[7]]), 1, 1, 1)).toEqual(Buffer.of(7));
  });

  it('is reported as damaged for a flipped bit or missing rows, and as too large from its header alone', async () => {
    const flipped = sample('rgb.png').map((byte, i) => (i === 100 ? byte ^ 1 : byte));
    expect(await load(flipped, 4, 4)).toBe('damaged');
    expect(await load(grayPng(pattern(1), 4, 9), 4, 4)).toBe('damaged');
    expect(await load(grayPng(pattern(1), 50_000, 50_000), 4, 4)).toBe('too large');
  });
});

const png = (seed: number, height?: number, width?: number): Buffer => grayPng(pattern(seed, height, width));
const read = (files: Parameters<typeof folderWith>[1], options?: ImageFolderOptions) =>
  readImageFolders([folderWith(scratch, files)], options);
const CLEAN = { 'cat/a.png': png(1), 'cat/b.png': png(2), 'wild dog/a.png': png(3), 'wild dog/b.png': png(4) };
const within = (folder: string, files: Record<string, Buffer> = CLEAN) =>
  Object.fromEntries(Object.entries(files).map(([name, bytes]) => [`${folder}/${name}`, bytes]));

describe('a folder of images', () => {
  it('equals the IDX files that it was exported from', async () => {
    const labels = [2, 0, 0, 10, 2, 10, 0, 2, 2, 10, 0, 0];
    const folder = folderWith(scratch, {
      ...Object.fromEntries(labels.map((label, i) => [`pictures/${label}/${i}.png`, png(i, 3, 5)])),
      images: idx(
        [12, 3, 5],
        labels.flatMap((_, i) => pattern(i, 3, 5).flat()),
      ),
      labels: idx([12], labels),
    });
    const { set } = await readImageFolders([path.join(folder, 'pictures')]);
    expect(set).toEqual(readIdx(path.join(folder, 'images'), path.join(folder, 'labels')));
  });

  it('ignores clutter and corrupt files, and reports each cause once', async () => {
    const { set, notices } = await read({
      'cat/a.PNG': png(1),
      'cat/b.jpg': png(2),
      'cat/._a.PNG': 'resource fork',
      'cat/Thumbs.db': 'x',
      'cat/broken.png': png(5).subarray(0, 50),
      'cat/empty.png': '',
      'cat/bomb.png': grayPng(pattern(1), 50_000, 50_000),
      'cat/notes.txt': 'x',
      'wild dog/2024/a': png(3),
      'wild dog/b.png': png(4),
      '__MACOSX/cat/a.png': 'x',
      'cover.png': png(6),
    });
    expect(set).toEqual((await read(CLEAN)).set);
    expect(notices.map((notice) => notice.replace(/data-\w+/, 'data'))).toEqual([
      'Ignored 3 hidden or system files.',
      'Skipped 1 file of another type than PNG or JPEG: "cat/notes.txt".',
      'Skipped 1 image outside the class folders: "data/cover.png".',
      'Skipped 1 image over the limit of 67 megapixels or 256 MiB: "cat/bomb.png".',
      'Skipped 2 damaged images: "cat/broken.png", "cat/empty.png".',
    ]);
  });

  it('reports conversions', async () => {
    const names = ['cmyk.jpg', 'alpha.png', 'rgb-16-bit.png', 'exif-6.jpg'];
    const { format, notices } = await read(
      Object.fromEntries(names.map((name, i) => [`c${i % 2}/${name}`, sample(name)])),
    );
    expect(format).toEqual({ channels: 3, height: 13, width: 19, classes: ['c0', 'c1'] });
    expect(notices.toSorted()).toEqual([
      'Converted 1 grayscale image to RGB.',
      'Converted 1 image from CMYK to RGB.',
      'Put 1 image with transparency on a white background.',
      'Reduced 1 image from 16 to 8 bits.',
      'Resized 1 image to 19 × 13 pixels.',
      'Rotated 1 image by the Exif orientation.',
    ]);
  });

  it('uses the requested size, or one that suits the images and the model', async () => {
    const shapeOf = async (a: Buffer, b: Buffer, options?: ImageFolderOptions) =>
      (await read({ 'a/x.png': a, 'b/x.png': b }, options)).set.shape;
    expect(await shapeOf(png(1, 96), png(2, 96))).toEqual([1, 96, 96]);
    expect(await shapeOf(png(1, 150, 200), png(2, 30, 40))).toEqual([1, 48, 64]);
    expect(await shapeOf(png(1, 13, 19), png(2, 13, 19), { sideMultiple: 4 })).toEqual([1, 12, 20]);
    expect(await shapeOf(png(1), png(2), { size: { height: 2, width: 6 } })).toEqual([1, 2, 6]);
    await expect(shapeOf(png(1), png(2), { size: { height: 2 ** 22, width: 2 ** 22 } })).rejects.toThrow(
      /GB of memory/,
    );
  });

  it('mixes its classes, so that every shard has all of them', async () => {
    const files = Array.from({ length: 40 }, (_, i) => [`${i < 20 ? 'a' : 'b'}/${i}.png`, png(i)]);
    const { targets } = (await read(Object.fromEntries(files))).set;
    for (const first of [0, 10, 20, 30]) expect(new Set<unknown>(targets.subarray(first, first + 10)).size).toBe(2);
  });

  it('is found inside wrapper folders, and read without its test split', async () => {
    const { set } = await read(CLEAN);
    expect((await read(within('unzipped/pets'))).set).toEqual(set);
    const folder = folderWith(scratch, { ...within('Train'), 'test/cat/c.png': png(9), 'val/cat/d.png': png(8) });
    expect(await readImageFolders([folder])).toMatchObject({
      set,
      notices: [expect.stringContaining('"Train" only, not "test", "val"')],
    });
    expect(findClassRoot(folder, 'test').root).toBe(path.join(folder, 'test'));
    await expect(read({ 'train/a.png': png(1), 'test/b.png': png(2) })).rejects.toThrow(
      /no train split with a subfolder/,
    );
    const vehicles = await read({ 'train/2024/a.png': png(1), 'bus/2024/a.png': png(2) });
    expect(vehicles.format.classes).toEqual(['bus', 'train']);
  });

  it('follows symbolic links, but not cycles', async () => {
    const folder = folderWith(scratch, { 'cat/a.png': png(1), 'cat/b.png': png(2) });
    symlinkSync(path.join(folderWith(scratch, CLEAN), 'wild dog'), path.join(folder, 'wild dog'));
    symlinkSync('..', path.join(folder, 'cat/up'));
    expect((await readImageFolders([folder])).set).toEqual((await read(CLEAN)).set);
  });

  it("at a site gets the run's labels, size and channels", async () => {
    const { format } = await read(CLEAN);
    const { set, notices } = await read({ 'Wild_Dog/2024/a.png': sample('rgb.png') }, { format });
    expect(set).toMatchObject({ shape: [1, 4, 4], targets: BigInt64Array.of(1n), outputs: 2 });
    expect(notices).toEqual([
      "Converted 1 color image to grayscale, as the run's images are.",
      'Resized 1 image to 4 × 4 pixels.',
      'Matched 1 folder to a class in another spelling: "Wild_Dog" as "wild dog".',
      'No images of 1 of the 2 classes: "cat".',
    ]);
    await expect(read({ 'cats/a.png': png(1) }, { format })).rejects.toThrow(/"cats", and .* are "cat", "wild dog"/);
  });

  it('keeps classes separate that differ only by a sign, and merges Unicode normalization forms', async () => {
    const files = ['HER2+', 'HER2-', 'caf\u00e9', 'Cafe\u0301'].map((name, i) => [`${name}/a.png`, png(i)]);
    expect((await read(Object.fromEntries(files))).format.classes).toEqual(['Café', 'HER2+', 'HER2-']);
  });

  it('is rejected with fewer than two classes', async () => {
    await expect(read({ 'a.png': png(1) })).rejects.toThrow(
      /no usable image in a subfolder.*outside the class folders/,
    );
    await expect(read({ 'cat/a.png': png(1), 'dog/a.webp': 'RIFF' })).rejects.toThrow(/only one class, "cat"/);
  });
});

it('a run keeps the set of images that it started with', async () => {
  const folder = folderWith(scratch, CLEAN);
  const { set, format, listing } = await readImageFolders([folder]);
  const added = path.join(folder, 'cat/0.png');
  writeFileSync(added, png(5));
  utimesSync(added, new Date(), new Date(Date.now() + 60_000));
  const resumed = await readImageFolders([folder], { format, listing });
  expect([resumed.set, resumed.notices]).toEqual([set, [expect.stringContaining('Left out 1 image added after')]]);
  rmSync(path.join(folder, 'cat/a.png'));
  expect((await readImageFolders([folder], { format, listing })).notices[0]).toContain('The held-out set changes');
});
