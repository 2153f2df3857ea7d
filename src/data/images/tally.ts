import path from 'node:path';
import { counted } from '../../util/formats/problems.ts';

const MAX_NAMED = 3;

/** Counts the files that were skipped or converted, so that each cause is reported once. */
export class Tally {
  readonly #groups = new Map<string, { count: number; names: string[] }>();

  /** Counts one file. @param sentence the notice, in which `{file}` or `{image}` is replaced by the count and noun */
  add(sentence: string, file?: string): void {
    const group = this.#groups.get(sentence) ?? { count: 0, names: [] };
    this.#groups.set(sentence, group);
    group.count++;
    if (file !== undefined && group.names.length < MAX_NAMED) group.names.push(shortPath(file));
  }

  notices(): string[] {
    return [...this.#groups].map(([sentence, { count, names }]) => {
      const text = sentence.replace(/\{(.+?)\}/, (_, noun: string) => counted(count, noun));
      return names.length === 0 ? `${text}.` : `${text}: ${names.join(', ')}${count > names.length ? ', …' : '.'}`;
    });
  }
}

/** A file with its parent folder, quoted. */
const shortPath = (file: string): string => JSON.stringify(file.split(path.sep).slice(-2).join('/'));
