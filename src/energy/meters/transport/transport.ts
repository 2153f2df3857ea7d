import type { DeviceUnit, Quantity } from '../core/reading.ts';

export interface TermContext {
  readonly quantity: Quantity;
  /** The device's unit. If undefined, the device reports its unit and the transport converts the value. */
  readonly unit?: DeviceUnit | undefined;
  /** Set for a state that is published only when it changes, so that an old value is not treated as stale. */
  readonly isCondition?: boolean;
  /** Called with the age of the value, if the device pushed it earlier instead of being polled. */
  readonly aged?: (ageMs: number) => void;
}

/** Reads one term. Returns null if the device reports "not available"; throws on failure. */
export type TermReader<T> = (term: T, context: TermContext) => Promise<number | null>;

export interface Transport<T> {
  /**
   * Starts a poll. Each resource is fetched at most once per poll, so that its values are consistent.
   *
   * @throws HelioError HELIO-6101, 6104 or 6105 if the device is unreachable, refuses access or times out
   */
  poll(): Promise<TermReader<T>>;
  /** Warnings for the owner; complete after the first poll. */
  readonly notes?: readonly string[];
  close(): Promise<void>;
}
