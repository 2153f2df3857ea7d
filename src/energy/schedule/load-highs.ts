import type { LpSolver } from './types.ts';

/** Lazily loads the HiGHS solver (WebAssembly). An instance solves one problem at a time. */
export async function loadHighs(): Promise<LpSolver> {
  const imported = await import('highs');
  // The package is CommonJS but typed as an ES module; its default export is the loader.
  const load = imported.default as unknown as () => Promise<{ readonly solve: LpSolver }>;
  const instance = await load();
  return (lp, options) => instance.solve(lp, options ?? {});
}
