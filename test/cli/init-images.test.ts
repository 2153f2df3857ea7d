import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, afterEach, describe, expect, it, vi } from 'vitest';
import { init } from '../../src/cli/commands/init.ts';
import { readRunFile } from '../../src/coordinator/config/run-file.ts';
import { folderWith, grayPng, pattern } from '../fixtures/images/files.ts';

const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-init-images-'));
afterEach(() => vi.restoreAllMocks());
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

const classesIn = (folder: string) =>
  Object.fromEntries(
    Array.from({ length: 12 }, (_, i) => [`${folder}/${i % 2 ? 'cat' : 'dog'}/${i}.PNG`, grayPng(pattern(i, 7))]),
  );

describe('init with class folders', () => {
  it.each([
    ['directly in the folder', classesIn('.'), './'],
    ['beside a logo', { ...classesIn('data/pets'), 'docs/logo.png': grayPng(pattern(1)) }, './data/pets'],
    ['in splits', { ...classesIn('pets/train'), 'pets/test/cat/a.png': grayPng(pattern(1)) }, './pets'],
  ])('finds them %s', async (_, files, images) => {
    const folder = folderWith(scratch, files);
    const out = path.join(folder, 'run.yaml');
    const write = vi.spyOn(process.stdout, 'write').mockImplementation(() => true);
    await init(folder, { out }, { json: false, runs: path.join(folder, 'runs'), environment: {} });
    expect(readRunFile(out).job).toMatchObject({ data: { images }, model: { architecture: 'cnn' } });
    expect(write.mock.calls.join('')).toContain('Resized 12 images to 8 × 8 pixels.');
  });

  it('fine-tunes the named model, whose path then starts at the run file', async () => {
    const folder = folderWith(scratch, { ...classesIn('pets'), 'models/tiny/config.json': '{}' });
    const out = path.join(folder, 'run.yaml');
    const context = { json: false, runs: path.join(folder, 'runs'), environment: {} };
    vi.spyOn(process.stdout, 'write').mockImplementation(() => true);
    await expect(init(folder, { out, model: './tyni' }, context)).rejects.toThrow('is neither a folder nor');
    await init(path.join(folder, 'pets'), { out, model: path.join(folder, 'models/tiny') }, context);
    expect(readRunFile(out).job).toMatchObject({ data: { images: './pets' }, model: { base: './models/tiny' } });
  });
});

describe('a run file that names only a folder', () => {
  const jobOf = (text: string, more = {}) =>
    readRunFile(path.join(folderWith(scratch, { ...classesIn('pets'), ...more, 'run.yaml': text }), 'run.yaml')).job;
  const ON_IMAGES = { data: { images: 'pets' }, model: { architecture: 'cnn' } };

  it.each(['data: { images: pets }', 'data: pets'])('trains a CNN for %s', (text) => {
    expect(jobOf(text)).toMatchObject(ON_IMAGES);
  });

  it('keeps training on the text of a folder that has images too, unless it names a model for images', () => {
    const text = { 'pets/story.md': 'Once upon a time' };
    expect(jobOf('data: pets', text)).toMatchObject({ data: { paths: ['pets'] }, model: { architecture: 'llama' } });
    expect(jobOf('{ data: pets, model: { architecture: cnn } }', text)).toMatchObject(ON_IMAGES);
  });

  it.each([
    ['README.md', { images: 'pets' }],
    ['story.md', { paths: ['pets'] }],
  ])('with a base and many images, reads a folder that has %s as %j', (name, data) => {
    const more = { ...classesIn('pets/more'), [`pets/${name}`]: 'Once upon a time' };
    expect(jobOf('{ data: pets, model: owner/name }', more)).toMatchObject({ data });
  });
});
