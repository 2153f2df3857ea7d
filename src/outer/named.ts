import { HelioError } from '../errors.ts';

/** What a key of the run file chooses from. */
export interface Named<T> {
  /** In the order of the alphabet. */
  readonly names: readonly string[];
  /** @throws HelioError HELIO-1001 when there is none of that name */
  get(name: string): T;
}

/** @param key of the run file @param exported a module that exports each under its name */
export function named<T>(key: string, exported: Readonly<Record<string, T>>): Named<T> {
  const all = new Map(Object.entries(exported));
  const names = [...all.keys()].sort();
  return {
    names,
    get(name) {
      const found = all.get(name);
      if (found !== undefined) return found;
      throw new HelioError('HELIO-1001', `There is no ${key} ${name}.`, `Choose one of ${names.join(', ')}.`);
    },
  };
}
