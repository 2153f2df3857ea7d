/**
 * Saved states of a run, to which it returns after a proven cheat. They survive a restart of the host. A call that a
 * crash interrupts has no effect, so repeat it after a restart: all three are idempotent.
 */
export interface RestorePoints {
  /**
   * Saves the run's state before its next merge. Does nothing if `id` is already saved. From the first call on, the run
   * finishes only after its checks have.
   */
  save(id: string): void;
  drop(id: string): void;
  /**
   * Returns the run to a saved state, and trains the steps since then again. Also works after the last merge. Drops
   * `id`, and does nothing if it is not saved. Later restore points move back to the same state. Every island is
   * disconnected, and rejoins. Ban the cheater first, or the run waits one heartbeat timeout for it.
   *
   * @param reason a short clause for the status and the summary, such as "the work of attic was false"
   */
  rollBack(id: string, reason: string): void;
}
