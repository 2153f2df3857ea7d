import { infeasible, problemOf } from '../../../src/energy/schedule/problem.ts';
import type { PlanIsland, PlanJob, PlanResult } from '../../../src/energy/schedule/types.ts';
import type { LpSolver } from './lp-solver.ts';

/**
 * Exact scheduler: FedZero's client selection (Wiesner et al. 2024, section 4) as a mixed-integer linear program. x is
 * a slot's share of the job's tokens, and the binary b is 1 if an island participates: minimize Σ price·x subject to Σ
 * x = 1 and minShare·b ≤ Σₜ x ≤ b.
 */
export function planMilp(islands: readonly PlanIsland[], job: PlanJob, solve: LpSolver, gap = 1e-6): PlanResult {
  const found = problemOf(islands, job);
  if (found.kind !== 'problem') return found;
  const { steps, capWh, pricePerToken, gaps, job: full } = found.problem;
  const share = (slot: number): number => (capWh[slot]! * islands[Math.floor(slot / steps)]!.tokensPerWh) / job.tokens;
  const dearest = Math.max(found.problem.dearest, -found.problem.cheapest);
  const scale = dearest > 0 ? 1 / dearest : 1;
  const objective: string[] = [];
  const all: string[] = [];
  const rows: string[] = [];
  const bounds: string[] = [];
  const binaries: string[] = [];
  for (const i of islands.keys()) {
    const terms: string[] = [];
    let maxShare = 0;
    for (let slot = i * steps; slot < (i + 1) * steps; slot++) {
      if (!(capWh[slot]! > 0)) continue;
      objective.push(`${pricePerToken[slot]! < 0 ? '-' : '+'} ${Math.abs(pricePerToken[slot]! * scale)} x${slot}`);
      terms.push(`+ x${slot}`);
      bounds.push(`0 <= x${slot} <= ${share(slot)}`);
      maxShare += share(slot);
    }
    if (terms.length === 0) continue;
    all.push(...terms);
    binaries.push(`b${i}`);
    rows.push(
      `most${i}: ${terms.join(' ')} - ${maxShare} b${i} <= 0`,
      `least${i}: ${terms.join(' ')} - ${full.minTokensEach / job.tokens} b${i} >= 0`,
    );
  }
  const count = binaries.map((b) => `+ ${b}`).join(' ');
  const lp = [
    'Minimize',
    `price: ${objective.join('\n ')}`,
    'Subject To',
    // An equality, because negative prices would otherwise make the solver exceed the target.
    `tokens: ${all.join('\n ')} = 1`,
    `fewest: ${count} >= ${full.minIslands}`,
    `largest: ${count} <= ${full.maxIslands}`,
    ...rows,
    'Bounds',
    ...bounds,
    'Binary',
    binaries.join('\n '),
    'End',
  ].join('\n');
  const { Status, Columns } = solve(lp, { mip_rel_gap: gap, time_limit: 60 });
  if (Status === 'Infeasible')
    return infeasible(
      'minimum-islands',
      'No selection of islands meets the token target with the per-island minimum. Lower minTokensEach or minIslands.',
      gaps,
    );
  if (Status !== 'Optimal')
    return infeasible('solver', `The solver stopped with "${Status}" and no plan. Use planGreedy.`, gaps);
  const energyWh = islands.map(() => new Float64Array(steps));
  let total = 0;
  let tokens = 0;
  for (let slot = 0; slot < capWh.length; slot++) {
    const primal = Columns[`x${slot}`]?.Primal ?? 0;
    if (!(primal > 0)) continue;
    const i = Math.floor(slot / steps);
    const wh = Math.min(capWh[slot]!, (primal * job.tokens) / islands[i]!.tokensPerWh);
    energyWh[i]![slot - i * steps] = wh;
    tokens += wh * islands[i]!.tokensPerWh;
    total += wh * islands[i]!.tokensPerWh * pricePerToken[slot]!;
  }
  const takesPart = islands.map((_, i) => (Columns[`b${i}`]?.Primal ?? 0) > 0.5);
  return { kind: 'plan', energyWh, takesPart, tokens, total, gaps };
}

/** Lazily loads the HiGHS solver (WebAssembly). An instance solves one problem at a time. */
export async function loadHighs(): Promise<LpSolver> {
  const imported = await import('highs');
  // The package is CommonJS but typed as an ES module; its default export is the loader.
  const load = imported.default as unknown as () => Promise<{ readonly solve: LpSolver }>;
  const instance = await load();
  return (lp, options) => instance.solve(lp, options ?? {});
}
