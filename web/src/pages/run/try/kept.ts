/** The visitor's inputs and results for the run that was tried last. They outlive visits to other pages. */
let last: { readonly run: string; readonly parts: Map<string, unknown> } | undefined;

/** Starts afresh for another run. `run` must also tell apart two runs that had the same name. */
export function keepFor(run: string): void {
  if (last?.run !== run) last = { run, parts: new Map() };
}

export function kept<T>(name: string, create: () => T): T {
  const { parts } = last!;
  if (!parts.has(name)) parts.set(name, create());
  return parts.get(name) as T;
}
