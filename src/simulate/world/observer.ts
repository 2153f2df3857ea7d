import type { RunRecord } from '../../coordinator/core/events.ts';
import type { EnergyInterval } from '../../energy/accounting/index.ts';
import type { HomeRecord } from '../home-records.ts';

/** Receives a simulation's records for later display. */
export interface Witness {
  /** @param bytes total traffic so far of the record's island */
  recorded(
    record: RunRecord,
    atMs: number,
    bytes: { readonly sentBytes: number; readonly receivedBytes: number } | undefined,
  ): void;
  /** Receives 15 minutes of a home's energy flows. */
  lived(home: string, record: HomeRecord): void;
  /** Receives an interval of training energy and its emissions. */
  used(home: string, record: EnergyInterval): void;
}
