export { HomeAhead, type Outlook } from './caused.ts';
export { participationBalance } from './fairness.ts';
export { planGreedy } from './greedy.ts';
export {
  gridPlanOf,
  type IslandBudget,
  type IslandEnergyOutlook,
  planRun,
  type RunGoal,
  type RunPlan,
} from './run-plan.ts';
export type { Conflict, Gap, LpSolver, PlanIsland, PlanJob, Planned, PlanResult } from './types.ts';
