import { HelioError } from '../util/errors.ts';
import { squaresOf } from './codecs/index.ts';

/** What a key of the run file chooses from. */
export interface Named<T> {
  /** In the order of the alphabet. */
  readonly names: readonly string[];
  /** @throws HelioError HELIO-1001 when there is none of that name */
  get(name: string): T;
  /** Adds an entry of a plug-in. @throws HelioError HELIO-1006 if the name is taken */
  add(name: string, entry: T): void;
  /**
   * Calls one, which may be a researcher's own: what it gets wrong is told as its fault, before it is logged or sent.
   *
   * @param written the arrays that it has written
   * @throws HelioError HELIO-2004 when it throws, is async, or leaves a number there that is not finite
   */
  call(name: string, use: (found: T) => unknown, written: () => readonly Float32Array[]): void;
}

/** @param key of the run file @param exported a module that exports each under its name */
export function named<T>(key: string, exported: Readonly<Record<string, T>>): Named<T> {
  const all = new Map(Object.entries(exported));
  const names = [...all.keys()].sort();
  const get = (name: string): T => {
    const found = all.get(name);
    if (found !== undefined) return found;
    throw new HelioError('HELIO-1001', `There is no ${key} ${name}.`, `Choose one of ${names.join(', ')}.`);
  };
  return {
    names,
    get,
    add(name, entry) {
      if ((all.get(name) ?? entry) !== entry)
        throw new HelioError('HELIO-1006', `A plug-in redefines ${key} ${name}.`, 'Give its entry another name.');
      all.set(name, entry);
      names.splice(0, names.length, ...[...all.keys()].sort());
    },
    call(name, use, written) {
      const found = get(name);
      let result: unknown;
      try {
        result = use(found);
      } catch (cause) {
        throw new HelioError('HELIO-2004', `${key} ${name} threw ${withPlace(cause)}.`, MEND, { cause });
      }
      if (result instanceof Promise) {
        // What it goes on to do is too late for the merge.
        result.catch(() => {});
        throw new HelioError('HELIO-2004', `${key} ${name} is async, and a merge does not wait for it.`, MEND);
      }
      if (written().every(allFinite)) return;
      const remedy = `${MEND} If it came with Heliotrope, the run has diverged: lower outer.rate.`;
      throw new HelioError('HELIO-2004', `${key} ${name} made numbers that are not finite.`, remedy);
    },
  };
}

const MEND = 'If it is your own, mend it and resume the run (docs/design/extending.md).';

/** The sum of squares is fast, but may overflow where no number does. */
const allFinite = (numbers: Float32Array): boolean =>
  Number.isFinite(squaresOf(numbers)) || numbers.every(Number.isFinite);

/** The error, and the first frames of its stack that name a file: a helper's, and mostly its caller's. */
function withPlace(error: unknown): string {
  const stack = error instanceof Error ? (error.stack ?? '') : '';
  const frames = stack.split('\n').filter((line) => /^\s+at .*:\d+:\d+\)?$/.test(line));
  return [String(error), ...frames.slice(0, 2).map((frame) => frame.trim())].join(', ');
}
