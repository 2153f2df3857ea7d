/** Earlier names of benchmarks and their sections. Figure ids still use them, so that results stay comparable. */
export const ALIASES: ReadonlyMap<string, string> = new Map([
  ['planet', 'network'],
  ['sizes', 'memory'],
  ['right', 'simulator-accuracy'],
  ['one-thin', 'one-slow-link'],
  ['peers', 'frameworks'],
]);

export const standardName = (name: string): string => ALIASES.get(name) ?? name;
