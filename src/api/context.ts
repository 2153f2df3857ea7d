import type { Say } from '../util/notices.ts';

/** The caller's context for an operation: the runs folder, the environment and a message callback. */
export interface OperationContext {
  /** Absolute path of the folder that stores runs. */
  readonly runs: string;
  readonly environment: NodeJS.ProcessEnv;
  /** Receives messages for the user. */
  readonly notify: Say;
  /** Asks for consent to a download. Absent if nobody can answer. */
  readonly confirm?: ((question: string) => Promise<boolean>) | undefined;
}
