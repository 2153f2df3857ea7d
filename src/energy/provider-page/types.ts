/** The responses of the provider's page. The web app imports these types. */
import type { Emissions } from '../accounting/emissions.ts';
import type { Mode } from '../policy/index.ts';
import type { Activity } from '../provider/overview/activity.ts';
import type { GridShare } from '../provider/overview/grid-share.ts';
import type { PowerFlow } from '../provider/overview/live.ts';
import type { MarketAccount } from '../provider/overview/market-account.ts';
import type { DayTotals, HomeTotals } from '../provider/overview/totals.ts';
import type { RunRecord } from '../provider/run-state/run-history.ts';
import type { DayForecast } from '../provider/setup/day-forecast.ts';
import type { Hardware } from '../provider/setup/hardware.ts';

/** The run or market that was joined on the page. It never contains the invitation. */
export interface JoinedView {
  readonly kind: 'run' | 'market';
  /** HOST:PORT. */
  readonly address: string;
  readonly run: string | null;
  readonly state: 'running' | 'leaving' | 'finished' | 'failed';
  /** The island's latest log line, or the error that ended it. */
  readonly message: string;
}

/** A run that this home has trained for. `tenant` and `billedMicro` are null unless it came from a market. */
export interface RunView extends RunRecord {
  readonly name: string;
  /** The tenant's public key. */
  readonly tenant: string | null;
  readonly billedMicro: number | null;
  /** Set for a job of a community server, whose `tenant` is a key for that job alone. */
  readonly isJob?: boolean;
  /** The emissions of the whole job, as its tenant sees them. */
  readonly emissions?: Emissions;
}

export interface CurrentRun extends RunView {
  readonly step: number;
  /** The training time that the remaining steps take on this machine; null before its first step. */
  readonly remainingS: number | null;
}

/** `other`: a service that runs an island without the page. */
export type StartAtBoot = 'on' | 'off' | 'other';

export interface MachineFacts extends Hardware {
  readonly threads: number;
  readonly diskUsedBytes: number;
  /** Null if no sensor can be read. */
  readonly temperatureC: number | null;
}

export interface HomeOverview extends HomeTotals {
  readonly name: string;
  readonly timeZone: string;
  readonly atMs: number;
  readonly activity: Activity;
  /** Whether the owner has paused training. `activity` follows within seconds. */
  readonly isPaused: boolean;
  /** Null while nothing reads the meters. */
  readonly flow: PowerFlow | null;
  readonly hasBattery: boolean;
  readonly mode: Mode;
  /** For each mode, why this home cannot use it; null if it can. */
  readonly modeObstacles: Readonly<Record<Mode, string | null>>;
  /** The engine and device of the running island. */
  readonly device: string | null;
  /** The run of the running island, which a service or a terminal may have started. */
  readonly run: string | null;
  readonly current: CurrentRun | null;
  /** Earlier runs, newest first. */
  readonly history: readonly RunView[];
  /** The last four weeks, oldest first. */
  readonly days: readonly DayTotals[];
  readonly account: Omit<MarketAccount, 'link' | 'runs'> | null;
  /** The feed-in tariff; null if the owner has not entered it. */
  readonly feedIn: { readonly perKWh: number; readonly currency: string } | null;
  /** Whether a paused island has freed its engine's memory. */
  readonly isEngineFreed: boolean;
  readonly isIslandRunning: boolean;
  readonly joined: JoinedView | null;
  readonly pricePerHour: number;
  readonly forecast: DayForecast | null;
  readonly gridShare: GridShare;
  /** Problems that do not stop the page, such as an invalid edit of the site file. */
  readonly warnings: readonly string[];
}

export interface HomeResponse {
  /** Null before the setup, and while the site file is invalid. */
  readonly overview: HomeOverview | null;
  /** Why the site file cannot be read. */
  readonly siteProblem: string | null;
  /** Whether other devices on the local network can open the page. */
  readonly isOnNetwork: boolean;
  /** Whether this request came from the machine itself, which alone may quit or change `isOnNetwork`. */
  readonly isThisMachine?: boolean;
  readonly startAtBoot: StartAtBoot;
}

export interface MeterKind {
  readonly template: string;
  readonly name: string;
  readonly about: string;
  readonly notes: string | null;
  readonly settings: readonly {
    readonly key: string;
    readonly about: string;
    readonly usual: string | null;
    readonly isRequired: boolean;
    readonly isSecret: boolean;
  }[];
}

export interface MeterTest {
  readonly readings: readonly { readonly quantity: string; readonly value: number; readonly unit: string }[];
  /** Failed and implausible readings, each with its remedy. */
  readonly problems: readonly string[];
  readonly notes: readonly string[];
}
