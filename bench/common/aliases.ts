/** Earlier names of benchmarks and their sections. Figure ids still use them, so that results stay comparable. */
export const ALIASES: ReadonlyMap<string, string> = new Map([
  ['planet', 'network'],
  ['sizes', 'memory'],
  ['right', 'simulator-accuracy'],
  ['one-thin', 'one-slow-link'],
  ['peers', 'frameworks'],
  ['thin-link', 'slow-link'],
]);

export const standardName = (name: string): string => ALIASES.get(name) ?? name;

/** The name under which a section's figures are published. */
export const figureName = (name: string): string => [...ALIASES].find(([, standard]) => standard === name)?.[0] ?? name;
