/** The surroundings of an operation. The CLI and the public API each provide their own. */
export interface OperationContext {
  /** Absolute path of the folder that stores runs. */
  readonly runs: string;
  readonly environment: NodeJS.ProcessEnv;
  /** Receives messages for the user. */
  readonly notify: (message: string) => void;
}
