import type { RunRecord } from '../../coordinator/core/events.ts';
import type { EnergyInterval } from '../../energy/accounting/index.ts';
import type { HomeRecord } from '../home-records.ts';

/** Hears what happens in a world, to show it later. */
export interface Witness {
  /** @param bytes that the island of this record has exchanged so far */
  recorded(
    record: RunRecord,
    atMs: number,
    bytes: { readonly sentBytes: number; readonly receivedBytes: number } | undefined,
  ): void;
  /** What a home did in a quarter of an hour. */
  lived(home: string, record: HomeRecord): void;
  /** What training took of it, and what that caused. */
  used(home: string, record: EnergyInterval): void;
}
