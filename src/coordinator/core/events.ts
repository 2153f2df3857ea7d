import type { Agreement } from '../../exchange/outer/agreement.ts';
import type { OuterRates } from '../../exchange/outer/strategies.ts';
import type { BaseStorage } from '../../exchange/protocol/base-storage.ts';
import type { EnergyTotals } from '../../exchange/protocol/energy.ts';
import type { CoordinatorMessage, Progress } from '../../exchange/protocol/messages.ts';
import type { Contributor, MaskingKey, Sum } from '../../exchange/protocol/secure-sum.ts';
import type { SiteMetrics } from '../../exchange/protocol/site-metrics.ts';
import type { SlowLinkSettings } from '../../exchange/protocol/slow-link.ts';
import type { ExplainedStatus, Reason } from '../../exchange/protocol/status.ts';
import type { TrainingProgress } from './faults/rollback.ts';
import type {
  ConductRecord,
  FaultEvent,
  HostValidation,
  RollbackRecord,
  ValidatedModel,
  VerificationEvent,
} from './faults/state.ts';
import type { EnergyClaim, EnergyRejection } from './feature-state/energy-state.ts';
import type { HandOverEffect, HandOverEvent } from './feature-state/hand-over-state.ts';
import type { RlEvent, RlRecord } from './feature-state/rl-state.ts';
import type { ScheduleRecord } from './schedule/schedule-state.ts';
import type { Island, KnownRelay, LocalFragmentState, MergedUpdate, Phase, RunState } from './state.ts';
import type { Evaluation, LimitedLoss } from './validation/evaluation-state.ts';
import type { MeasuredSite } from './validation/site-quality.ts';

/**
 * The state machine's inputs (events) and outputs (effects, and records for the run's history). Events are stored and
 * replayed, so their kinds and fields must not change.
 */

/** An island's download speed relative to the others. `receiving`: slow, and still downloading an earlier merge. */
export type Downlink = 'receiving' | 'slow' | 'usual';

export type Event =
  /** `holds` lists the island's local version of each fragment; empty if the island has no state from this run. */
  | {
      readonly kind: 'joined';
      readonly island: string;
      readonly key: string;
      /** The invitation that the island presented; null for a known island, or one that the host approved. */
      readonly invitation: { readonly id: string; readonly uses: number } | null;
      /** Whether the island can run validation; true by default. */
      readonly evaluates?: boolean;
      readonly holds: readonly LocalFragmentState[];
      /** Unix time; absent in logs from earlier versions. */
      readonly atS?: number;
      readonly masking?: MaskingKey | undefined;
      readonly role?: Island['role'];
      readonly follows?: Island['follows'] | undefined;
    }
  /** The island broke the protocol, e.g. with a malformed frame, a wrong signature or non-finite values. */
  | {
      readonly kind: 'offended';
      readonly island: string;
      readonly reason: string;
      /** Whether to ban the island at once, because recomputing its round gave a different update. */
      readonly bans?: boolean;
    }
  | {
      readonly kind: 'ready';
      readonly island: string;
      readonly restored: string | null;
      readonly examples?: number | undefined;
      readonly otherKeyRounds?: number | undefined;
    }
  | { readonly kind: 'progress'; readonly island: string; readonly progress: Progress }
  /** The measured uplink bandwidth of an island that supports fallback codecs; null if the link is no longer slow. */
  | { readonly kind: 'link'; readonly island: string; readonly upBitsPerS: number | null; readonly isCap?: boolean }
  | { readonly kind: 'relay-link'; readonly relay: string; readonly upBitsPerS: number | null }
  | { readonly kind: 'downlink'; readonly island: string; readonly is: Downlink }
  | {
      readonly kind: 'due';
      readonly island: string;
      readonly fragment: number;
      readonly version: number;
      /** How long the island can keep training before it blocks on the merge. */
      readonly slackMs: number;
    }
  /** An update has arrived. `steps` and `tokens` are the island's claims; `length` is the measured norm. */
  | {
      readonly kind: 'contributed';
      readonly island: string;
      readonly fragment: number;
      readonly version: number;
      readonly round: number;
      readonly steps: number;
      readonly tokens: number;
      readonly length?: number | undefined;
      /** Butterfly all-reduce: the update stays on the island, which reports its norm instead of uploading it. */
      readonly isOffered?: true;
      /** The relay that holds the update, if any. */
      readonly relay?: string | undefined;
    }
  /** The butterfly reduction has finished without the updates of the `lost` islands; null if it failed. */
  | {
      readonly kind: 'reduced';
      readonly fragment: number;
      readonly version: number;
      readonly lost: readonly string[] | null;
    }
  /** Which peers can connect to this island; null if it must upload to the coordinator. */
  | { readonly kind: 'reachable'; readonly island: string; readonly reach: NonNullable<Island['reach']> | null }
  /** The relays' partial sums of their islands' updates have arrived. The `lost` islands are not in them. */
  | { readonly kind: 'summed'; readonly fragment: number; readonly session: string; readonly lost: readonly string[] }
  /** Sent when the wait for updates times out: the progress, from 0 to 1, of each upload in flight. */
  | {
      readonly kind: 'arriving';
      readonly fragment: number;
      readonly shares: readonly {
        readonly island: string;
        readonly share: number;
        /** The time since the island last reported that it is still encoding, if it has. */
        readonly encodingAgoMs?: number;
      }[];
      /** The size of the fragment, if an island has reported encoding. */
      readonly elements?: number;
    }
  /** An update is rejected without penalty to its island. `length` is the update's norm, if that was the reason. */
  | {
      readonly kind: 'left-out';
      readonly island: string;
      readonly fragment: number;
      readonly round: number;
      readonly steps: number;
      readonly length?: number | undefined;
      readonly reason: string;
    }
  | {
      readonly kind: 'evaluated';
      readonly island: string;
      readonly evaluation: number;
      readonly part: number;
      readonly lossSum: number;
      readonly tokens: number;
      readonly correct?: number | undefined;
      readonly metrics?: SiteMetrics | undefined;
      readonly base?: BaseStorage | undefined;
      readonly masked?: string | undefined;
    }
  | { readonly kind: 'saved'; readonly island: string; readonly checkpoint: string }
  /** The island has rotated the key from which its secure aggregation masks derive. */
  | { readonly kind: 'masking'; readonly island: string; readonly masking: MaskingKey }
  /** The committee of a secure sum has answered; `masks` tells whether the masks could be recovered. */
  | { readonly kind: 'unmasked'; readonly fragment: number; readonly session: string; readonly masks: boolean }
  /** Adaptive clipping: the fraction of a secure sum's updates whose norm was within the clipping bound. */
  | { readonly kind: 'clip-measured'; readonly within: number }
  | { readonly kind: 'left'; readonly island: string; readonly reason: string; readonly because?: Reason }
  /** An island reports its status, e.g. that its owner's policy has paused it. */
  | {
      readonly kind: 'standing';
      readonly island: string;
      readonly standing: ExplainedStatus;
      /** Unix time of arrival. */
      readonly atS?: number | undefined;
      /** The delay until the island expects to return, if it announced one. */
      readonly backInMs?: number | undefined;
      /** For a paused island: the model fragments for which it has trained steps that are not merged yet. */
      readonly due?: readonly { readonly fragment: number; readonly version: number }[] | undefined;
    }
  | ({ readonly kind: 'energy'; readonly island: string } & EnergyClaim)
  /** A relay was admitted. It may reconnect after its invitation expires. */
  | { readonly kind: 'relay-came'; readonly relay: KnownRelay }
  /** The host revokes an invitation. With `islands`, the islands that used it are removed too. */
  | { readonly kind: 'revoked'; readonly invitation: string; readonly islands: boolean }
  /** The coordinator has restarted: no island is connected, and nothing is in progress. */
  | { readonly kind: 'recovered'; readonly trainedMs: number }
  /** The run was moved to another host without the islands' keys. */
  | { readonly kind: 'keys-forgotten' }
  | { readonly kind: 'stop-requested' }
  /** Requests a last validation: the host is about to save the model and exit, while its islands keep training. */
  | { readonly kind: 'validation-requested' }
  | RlEvent
  | HandOverEvent
  | VerificationEvent
  | FaultEvent
  | { readonly kind: 'tick' };

export interface Region {
  readonly relay: string;
  /** The codec for the relay's sum, if not the run's own. */
  readonly codec?: SlowLinkSettings['codec'];
  readonly members: readonly { readonly island: string; readonly weight: number }[];
}

/** A message that the state machine can build. The welcome needs the model, so the server builds it. */
export type ControlMessage = Exclude<CoordinatorMessage, { readonly kind: 'welcome' }>;

export type Effect =
  | HandOverEffect
  | { readonly kind: 'send'; readonly island: string; readonly message: ControlMessage }
  /** Sends an island the welcome and these fragments; if `fresh`, also the preprocessing settings and base weights. */
  | {
      readonly kind: 'send-state';
      readonly island: string;
      readonly fresh: boolean;
      readonly fragments: readonly number[];
      /** The run's state when this effect was emitted, before any merge that the same event triggers. */
      readonly state: RunState;
    }
  /** Merges the updates with these weights, in this order, and broadcasts the result to `receivers`. */
  | {
      readonly kind: 'merge';
      readonly fragment: number;
      readonly version: number;
      readonly weights: readonly { readonly island: string; readonly weight: number }[];
      /** All island updates that arrived for this merge, which the merge's log record lists. */
      readonly contributions: readonly MergedUpdate[];
      readonly receivers: readonly string[];
      /** Islands whose late updates are kept for the next merge. */
      readonly waiting?: readonly string[];
      /** Replaces the run's outer learning rate and momentum in this merge. */
      readonly rates?: OuterRates;
    }
  /** Starts a butterfly reduction, answered by `reduced`. Lists uploaded updates too, to normalize the weights. */
  | {
      readonly kind: 'reduce';
      readonly fragment: number;
      readonly version: number;
      readonly contributions: readonly {
        readonly island: string;
        readonly weight: number;
        readonly length: number;
        readonly isOffered: boolean;
      }[];
    }
  /** Asks relays for the averages of the updates that they hold; answered by `summed`. */
  | {
      readonly kind: 'sum';
      readonly fragment: number;
      readonly session: string;
      readonly regions: readonly Region[];
    }
  /** Asks the committee of a secure sum for the masks that do not cancel; answered by `unmasked`. */
  | {
      readonly kind: 'unmask';
      readonly fragment: number;
      readonly version: number;
      readonly sum: Sum;
      readonly contributors: readonly Contributor[];
    }
  /** Sends an island the current fragments for evaluation, not for training. */
  | {
      readonly kind: 'show';
      readonly island: string;
      readonly fragments: readonly number[];
      readonly state: RunState;
    }
  | { readonly kind: 'disconnect'; readonly island: string }
  | { readonly kind: 'save'; readonly checkpoint: string }
  /** Saves the current weights as a candidate for the best model, while they are validated. */
  | { readonly kind: 'save-candidate'; readonly merges: number; readonly progress?: TrainingProgress }
  /** Keeps the candidate if it is `model`, the baseline, and the former baseline if it is `fallback`. */
  | { readonly kind: 'rank-candidate'; readonly model: ValidatedModel; readonly fallback: ValidatedModel | null }
  /** Validates the current weights on a federation's reference set; answered by `host-validated`. */
  | ({ readonly kind: 'validate-on-host' } & HostValidation)
  /** Tail averaging: replaces the model's parameters with the running average of the recent merged models. */
  | { readonly kind: 'settle' }
  /** Finishes the checks of rented islands' work; answered by `verified`. */
  | { readonly kind: 'verify' }
  /** Returns the run to its best saved weights after a loss spike, or is answered by `recovery-impossible`. */
  | { readonly kind: 'recover' }
  /** Completes a checkpoint. `missing` lists the islands that did not save their state. */
  | { readonly kind: 'commit'; readonly checkpoint: string; readonly missing: readonly string[] }
  | { readonly kind: 'record'; readonly record: RunRecord }
  | { readonly kind: 'end'; readonly status: 'finished' | 'interrupted' | 'failed'; readonly reason: string };

/** An entry of the run's history, for metrics.jsonl, events.log and the dashboard. */
export type RunRecord =
  | RlRecord
  | ScheduleRecord
  | RollbackRecord
  | ConductRecord
  | { readonly kind: 'phase'; readonly phase: Phase; readonly reason: string }
  | { readonly kind: 'island'; readonly island: string; readonly status: Island['status']; readonly reason: string }
  | { readonly kind: 'progress'; readonly island: string; readonly progress: Progress }
  | {
      readonly kind: 'merge';
      readonly fragment: number;
      readonly version: number;
      readonly runStep: number;
      readonly contributions: readonly MergedUpdate[];
      readonly missing: readonly string[];
      /** The privacy budget spent so far per island, under differential privacy. */
      readonly epsilon?: number;
    }
  /** How similar in direction the islands' updates in one merge were. */
  | ({ readonly kind: 'agreement'; readonly fragment: number; readonly version: number } & Agreement)
  | {
      readonly kind: 'evaluation';
      readonly label: Evaluation['label'];
      readonly runStep: number;
      readonly loss: number;
      readonly tokens: number;
      /** For classifiers only. */
      readonly accuracy?: number;
      readonly limited?: LimitedLoss;
      /** With LoRA: the distinct ways in which the evaluators held the base. Absent if one of them did not say. */
      readonly bases?: readonly BaseStorage[];
      /** Each federation site's result on its own data. Visible to the host only. */
      readonly sites?: readonly MeasuredSite[];
      /** The loss of each source of a data mixture, by name. `loss` is their mean under fixed weights. */
      readonly sourceLosses?: Readonly<Record<string, number>>;
    }
  /** No island could validate in time. The run continues. */
  | {
      readonly kind: 'evaluation-given-up';
      readonly label: Evaluation['label'];
      readonly runStep: number;
      readonly reason: string;
    }
  /** On log replay, this software version would decide this and later merges differently. The stored ones are kept. */
  | { readonly kind: 'took-records'; readonly merges: number; readonly fragment: number; readonly version: number }
  /** An island's cumulative energy use: self-reported, and checked for plausibility. */
  | { readonly kind: 'energy'; readonly island: string; readonly totals: EnergyTotals }
  /** An implausible energy report, which is not counted. */
  | {
      readonly kind: 'energy-refused';
      readonly island: string;
      readonly rule: EnergyRejection['rule'];
      readonly reason: string;
    }
  /** The grid energy plan was recomputed. If no plan is feasible, `rule` names the violated constraint. */
  | {
      readonly kind: 'plan';
      readonly rule: string | null;
      readonly message: string;
      readonly objective: 'carbon' | 'cost';
      /** Unix time. */
      readonly deadlineS: number;
      readonly tokensLeft: number;
      readonly sunTokens: number;
      readonly gridTokens: number;
      /** The plan's total grid emissions (gCO2e) or cost, depending on `objective`. */
      readonly gridTotal: number;
      readonly islands: number;
    }
  /** An island timed out on an evaluation, or reported a result that others contradict. */
  /** The number of training examples that an island reported; null if it reported none. */
  | { readonly kind: 'examples'; readonly island: string; readonly examples: number | null; readonly isMasked: boolean }
  | { readonly kind: 'doubted'; readonly island: string; readonly reason: string }
  | { readonly kind: 'left-out'; readonly island: string; readonly fragment: number; readonly reason: string }
  /** An island's upload plan changed because its link is slow; null: back to the default. */
  | { readonly kind: 'link'; readonly island: string; readonly thin: SlowLinkSettings | null }
  | { readonly kind: 'relay-link'; readonly relay: string; readonly thin: SlowLinkSettings | null }
  /** Merges stop, or resume, waiting for an island with a slow downlink. */
  | { readonly kind: 'downlink'; readonly island: string; readonly isSlow: boolean }
  /** An island now exchanges updates with peers directly; null: through the coordinator. */
  | { readonly kind: 'reach'; readonly island: string; readonly reach: Island['reach'] | null }
  | {
      readonly kind: 'checkpoint';
      readonly checkpoint: string;
      readonly runStep: number;
      /** Islands that did not save their state. */
      readonly missing: readonly string[];
    }
  /** Text that the model generated at this checkpoint. */
  | {
      readonly kind: 'sample';
      readonly checkpoint: string;
      readonly runStep: number;
      readonly prompt: string;
      readonly text: string;
    }
  | {
      readonly kind: 'offence';
      readonly island: string;
      readonly reason: string;
      readonly offences: number;
      readonly banned: boolean;
    };
