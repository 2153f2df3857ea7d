/** Earlier names of benchmarks and their sections. Figure ids still use them, so that results stay comparable. */
export const ALIASES: ReadonlyMap<string, string> = new Map([
  ['planet', 'network'],
  ['sizes', 'memory'],
  ['right', 'simulator-accuracy'],
  ['one-thin', 'one-slow-link'],
  ['peers', 'frameworks'],
  ['levers', 'ablations'],
  ['thin-link', 'slow-link'],
]);

/** Sections that another benchmark has replaced, as `BENCH SECTION`, and the arguments that replace them. */
export const REPLACED: ReadonlyMap<string, string> = new Map([
  ['scaling wall-time', 'race -- --only speedup-lora'],
  ['scaling tiny-wall-time', 'race -- --only speedup'],
  ['torch torchft', 'race -- --only torchft'],
]);

export const standardName = (name: string): string => ALIASES.get(name) ?? name;

/** The name under which a section's figures are published. */
export const figureName = (name: string): string => [...ALIASES].find(([, standard]) => standard === name)?.[0] ?? name;
