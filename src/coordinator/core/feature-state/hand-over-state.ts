/** The state and events of a run that passes from island to island (`features/hand-over/`), as plain JSON. */

export interface HandOverState {
  /** How many islands may train at once; null for all that join. */
  readonly maxIslands: number | null;
  /** Islands that the host has taken off the run. */
  readonly relieved: readonly string[];
  /** The islands whose steps count toward the round in progress. */
  readonly turns: readonly Turn[];
  /** The islands of the last merge, whose optimizer states belong to the model. */
  readonly current: readonly string[];
  /** Those of them whose process has restarted since, and has at best the state of a local checkpoint. */
  readonly restarted: readonly string[];
  /** The time since which no island has been training; null while one is. */
  readonly vacantSinceMs: number | null;
}

export interface Turn {
  readonly island: string;
  /** stopping: the island's last steps and its optimizer state are being uploaded. */
  readonly stage: 'training' | 'stopping' | 'stopped';
}

export const NO_HAND_OVERS: HandOverState = {
  maxIslands: null,
  relieved: [],
  turns: [],
  current: [],
  restarted: [],
  vacantSinceMs: null,
};

export type HandOverEvent =
  | { readonly kind: 'islands-limited'; readonly maxIslands: number | null }
  /** The host takes an island off the run, or lets it train again. */
  | { readonly kind: 'relief-ordered'; readonly name: string; readonly isRelieved: boolean }
  /** The host has all that it will get from a stopping island. */
  | { readonly kind: 'handed-over'; readonly name: string };

export type HandOverEffect =
  /** Collects an island's last steps and its optimizer state; answered by `handed-over`. */
  | { readonly kind: 'relieve'; readonly island: string }
  /** The island's optimizer state now belongs to the newest model, and may be backed up. */
  | { readonly kind: 'back-up-optimizer'; readonly island: string; readonly merges: number }
  | { readonly kind: 'load-optimizer'; readonly island: string; readonly ifNewer: boolean };
