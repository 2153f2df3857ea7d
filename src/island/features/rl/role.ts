import type { IslandStep } from '../../core/trainer-interface.ts';

/** Does the host's work on an island, in one of the two roles. */
export interface RoleWorker<Work> {
  /** Whether the steps are inner steps, which lead to an update. */
  readonly countsTowardRound: boolean;
  /** How many groups to request now. */
  capacity(): number;
  /** Performs the work and reports to the host. @returns null if it was not a step, `interrupted` if it has not begun */
  perform(work: Work): Promise<IslandStep | null | 'interrupted'>;
  /** Whether `perform` has done only a part of the work, and must be called again. */
  isUnfinished?(work: Work): boolean;
}
