type Lazy<Module> = {
  readonly [Name in keyof Module]: Module[Name] extends (...args: infer Args) => infer Result
    ? (...args: Args) => Promise<Awaited<Result>>
    : never;
};

/** Defers `load`, a dynamic import, until one of the module's functions is called. This shortens start-up. */
export const lazyModule = <Module extends object>(load: () => Promise<Module>): Lazy<Module> =>
  new Proxy({} as Lazy<Module>, {
    get:
      (_, name) =>
      async (...args: readonly unknown[]) =>
        ((await load()) as Record<string | symbol, (...args: readonly unknown[]) => unknown>)[name]!(...args),
  });
