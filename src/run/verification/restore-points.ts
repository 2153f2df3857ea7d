/** Saved states of a run, to which it returns after a proven cheat. They survive a restart of the host. */
export interface RestorePoints {
  /** Saves the run's state before its next merge. Does nothing if `id` is already saved. */
  save(id: string): void;
  drop(id: string): void;
  /** Returns the run to a saved state, and trains the steps since then again. Also works after the last merge. */
  rollBack(id: string, reason: string): void;
}
