import { HelioError } from '../../util/errors.ts';
import { allFinite } from './codecs/sums.ts';

export { allFinite };

export interface Named<T> {
  /** Sorted alphabetically. */
  readonly names: readonly string[];
  /** @throws HelioError HELIO-1001 if the name is unknown */
  get(name: string): T;
  /** Adds a plug-in's entry. @throws HelioError HELIO-1006 if the name is taken */
  add(name: string, entry: T): void;
  /**
   * Calls an entry, which may be user code, and checks its output before that is logged or sent.
   *
   * @param written returns the arrays that the entry wrote
   * @throws HelioError HELIO-2004 if the entry throws, is async, returns a new array, or writes a non-finite value
   */
  call(name: string, use: (found: T) => unknown, written: () => readonly Float32Array[]): void;
}

/** Looks up a module's exports by name. `key` is the run-file key, for error messages. */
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
        throw new HelioError('HELIO-2004', `${key} ${name} threw ${withLocation(cause)}.`, FIX_HINT, { cause });
      }
      if (result instanceof Promise) {
        // The merge cannot use the result. Suppress an unhandled rejection.
        result.catch(() => {});
        throw new HelioError('HELIO-2004', `${key} ${name} is async, but must be synchronous.`, FIX_HINT);
      }
      if (isNumbers(result) && !written().some((output) => output.buffer === result.buffer))
        throw new HelioError('HELIO-2004', `${key} ${name} returned an array, but must write in place.`, FIX_HINT);
      if (written().every(allFinite)) return;
      const remedy = `${FIX_HINT} If it is built in, the run has diverged: lower outer.learningRate.`;
      throw new HelioError('HELIO-2004', `${key} ${name} produced NaN or infinity.`, remedy);
    },
  };
}

const FIX_HINT = 'If it is your own code, fix it and resume the run (docs/guides/embedding.md#extend-heliotrope).';

const isNumbers = (value: unknown): value is ArrayLike<number> & { readonly buffer?: unknown } =>
  ArrayBuffer.isView(value) || (Array.isArray(value) && typeof value[0] === 'number');

/** Formats an error with its first two stack frames that name a file. */
function withLocation(error: unknown): string {
  const stack = error instanceof Error ? (error.stack ?? '') : '';
  const frames = stack.split('\n').filter((line) => /^\s+at .*:\d+:\d+\)?$/.test(line));
  return [String(error), ...frames.slice(0, 2).map((frame) => frame.trim())].join(', ');
}
