/** The `solve` function of `highs`, for a problem in CPLEX LP format. Injected to keep this module pure. */
export type LpSolver = (
  lp: string,
  options?: { readonly mip_rel_gap?: number; readonly time_limit?: number },
) => {
  readonly Status: string;
  readonly ObjectiveValue?: number;
  readonly Columns: Readonly<Record<string, { readonly Primal?: number } | undefined>>;
};
