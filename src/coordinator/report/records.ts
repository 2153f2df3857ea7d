import type { Work } from '../../api/schemas/work.ts';
import type { CodeTried } from '../../exchange/net/lan/opaque-server.ts';
import type { Unit } from '../../exchange/protocol/run-file/job.ts';
import type { NoticeCode } from '../../util/notices.ts';
import type { RunRecord } from '../core/events.ts';
import type { Summary } from './summary.ts';

/** A record as it is written to metrics.jsonl and sent to listeners, with a timestamp and traffic totals. */
export type LiveRecord = RunRecord & {
  /** Seconds since the coordinator started. */
  readonly atS: number;
  /** Bytes that the island of this record has sent and received over all its connections. */
  readonly sentBytes?: number;
  readonly receivedBytes?: number;
  /** After a merge or rollback: the steps of all islands that are in the model. It is not written to the file. */
  readonly mergedSteps?: number;
};

/** One line of `serve --jsonl`, which is the interface between `serve` and `train`. */
export type ServeLine =
  | {
      readonly kind: 'serving';
      /** The invitation link for islands. */
      readonly invitation: string;
      /** The code for joining on the local network, or null if the run is not advertised there. */
      readonly code: string | null;
      /** A single-use dashboard link, or null if there is none. */
      readonly dashboard: string | null;
      readonly port: number;
      readonly folder: string;
      /** Whether each island must bring its own data. */
      readonly isPrivate: boolean;
      /** Set if no island may bring its own data. */
      readonly refusesLocalData?: boolean;
      /** Whether each island must bring its own PyTorch model. */
      readonly isExternal: boolean;
      readonly islands: number;
      readonly steps: number;
      /** Set if the islands share the run's steps, each of which is then this many steps of any islands. */
      readonly sharedAmong?: number;
      /** The step at which the run resumes, or 0 for a new run. */
      readonly fromStep: number;
      /** The steps of all islands together: those merged so far, and those planned. */
      readonly work?: Pick<Work, 'steps' | 'plannedSteps'> | undefined;
      readonly unit: Unit;
      readonly parameters: number;
      readonly keptAs: string | null;
      /** Consequences of the settings that the operator may not expect. */
      readonly notices: readonly string[];
    }
  /** The run is waiting for its first island to upload the model. `serving` follows the upload. */
  | {
      readonly kind: 'awaits-model';
      readonly invitation: string;
      readonly dashboard: string | null;
      readonly port: number;
      readonly folder: string;
      readonly keptAs: string | null;
    }
  | { readonly kind: 'record'; readonly record: LiveRecord }
  /** An unknown island asks to join. */
  | { readonly kind: 'join-request'; readonly island: string; readonly key: string; readonly address: string }
  /** A notice for the operator, for example that a store is unavailable. A detail concerns only the protocol. */
  | { readonly kind: 'notice'; readonly sentence: string; readonly isDetail?: boolean; readonly code?: NoticeCode }
  /** An unexpected error on one connection. This is a bug and should be reported. */
  | { readonly kind: 'fault'; readonly place: string; readonly what: string }
  /** An attempt to join with a LAN code. */
  | ({ readonly kind: 'code' } & CodeTried)
  | { readonly kind: 'result'; readonly summary: Summary }
  | { readonly kind: 'error'; readonly code: string; readonly what: string; readonly remedy: string };

export const faultText = (error: unknown): string =>
  error instanceof Error ? (error.stack ?? error.message).split('\n').slice(0, 3).join(' ') : String(error);
