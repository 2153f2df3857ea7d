import type { CoordinatorMessage } from '../../exchange/protocol/messages.ts';
import type { Capability } from '../../exchange/protocol/versions.ts';

/** A training loop in another process, which takes its own steps. The island decides when, and exchanges the model. */
export interface TrainingLoop {
  /** Whether the loop is the user's, with its own model and data. */
  readonly hasOwnModel: boolean;
  /** Whether the loop trains with DP-SGD. */
  readonly addsNoise: boolean;
  /** Whether updates are differentially private. Training losses, which are not, then stay here. */
  readonly hidesLosses: boolean;
  supports(capability: Capability): boolean;
  /** Sees each message first. @returns true if the session must ignore it @throws HelioError to refuse the run */
  intercepts(message: CoordinatorMessage): Promise<boolean>;
}
