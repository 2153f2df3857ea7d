import { NO_TOTALS, sumOfTotals } from '../../../energy/accounting/index.ts';
import type { EnergyTotals } from '../../../exchange/protocol/energy.ts';

export interface IslandEnergy {
  /** One entry per energy log, newest last. An island starts a new log when it loses its files. */
  readonly accounts: readonly EnergyAccount[];
  readonly refused?: EnergyRejection;
}

export interface EnergyAccount {
  readonly account: string;
  readonly totals: EnergyTotals;
}

export interface EnergyClaim extends EnergyAccount {
  /** Where the island runs: a CLI process, a browser tab or a cluster. */
  readonly host: 'process' | 'tab' | 'cluster';
  /** Unix time of arrival, by the coordinator's clock. */
  readonly atS: number;
}

export interface EnergyRejection {
  readonly rule: 'accounts' | 'backwards' | 'power' | 'time' | 'tokens' | 'parts' | 'emissions' | 'clock';
  readonly reason: string;
}

export const islandTotals = ({ accounts }: IslandEnergy): EnergyTotals =>
  accounts.length === 0 ? NO_TOTALS : accounts.map(({ totals }) => totals).reduce(sumOfTotals);
