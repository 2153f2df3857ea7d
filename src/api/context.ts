/** What an operation needs from its caller: the runs folder, the environment and a message callback. */
export interface OperationContext {
  /** Absolute path of the folder that stores runs. */
  readonly runs: string;
  readonly environment: NodeJS.ProcessEnv;
  /** Receives messages for the user. */
  readonly notify: (message: string) => void;
}
