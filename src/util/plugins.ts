/**
 * Loads plug-ins: the user's own modules with averaging rules, outer optimizers or meters.
 *
 * Only the environment variable HELIOTROPE_PLUGINS names them, and child processes and worker threads inherit it. Run
 * files and site files select an entry by name and never by path, so a file that is received cannot load code.
 */
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { HelioError } from './errors.ts';

const isFunction = (value: unknown): boolean => typeof value === 'function';

/** The tables that a plug-in may export, with the expected shape of an entry. */
const TABLES = [
  { table: 'averaging', shape: 'a function', fits: isFunction },
  {
    table: 'optimizers',
    shape: 'an object with a step method',
    fits: (value: unknown) => isFunction(Object(value).step),
  },
  { table: 'meters', shape: 'a function', fits: isFunction },
] as const;

export type PluginTables = Readonly<Record<(typeof TABLES)[number]['table'], ReadonlyMap<string, unknown>>>;

/**
 * The entries of all plug-ins, by table and name.
 *
 * @param files paths, separated as in PATH
 * @throws HelioError HELIO-1006 if a module does not load, has the wrong shape or repeats a name
 */
export async function loadPlugins(files = process.env.HELIOTROPE_PLUGINS ?? ''): Promise<PluginTables> {
  const tables = { averaging: new Map(), optimizers: new Map(), meters: new Map() };
  for (const file of new Set(files.split(path.delimiter).filter((each) => each !== ''))) {
    const invalid = (what: string, remedy: string, cause?: unknown): HelioError =>
      new HelioError('HELIO-1006', `The plug-in ${file} ${what}.`, remedy, { cause });
    const module = await import(pathToFileURL(file).href).catch((cause: unknown) => {
      throw invalid(`could not be loaded: ${cause}`, 'Check its path and its code.', cause);
    });
    const exported = Object.entries<unknown>(module.default ?? {});
    const usage = 'Export an object with the keys averaging, optimizers or meters as its default export.';
    if (exported.length === 0) throw invalid('exports nothing', usage);
    for (const [key, entries] of exported) {
      const kind = TABLES.find(({ table }) => table === key);
      if (kind === undefined) throw invalid(`has the unknown key ${key}`, usage);
      if (typeof entries !== 'object' || entries === null)
        throw invalid(`has an invalid ${key}`, 'It must be an object whose keys are the names of its entries.');
      for (const [name, entry] of Object.entries(entries)) {
        if (!/^[\w-]{1,64}$/.test(name))
          throw invalid(`has the invalid name "${name}"`, 'Use 1 to 64 letters, digits, dashes and underscores.');
        if (!kind.fits(entry)) throw invalid(`has an invalid ${key}.${name}`, `It must be ${kind.shape}.`);
        if (tables[kind.table].has(name)) throw invalid(`repeats ${key}.${name} of another plug-in`, 'Rename one.');
        tables[kind.table].set(name, entry);
      }
    }
  }
  return tables;
}
