import type { OuterSettings } from '../../exchange/outer/settings.ts';
import type { GridPlan } from '../../exchange/protocol/forecast.ts';
import type { Content } from '../../exchange/protocol/frame.ts';
import type { CoordinatorMessage, IslandMessage } from '../../exchange/protocol/messages.ts';
import type { RlBatch, RlPrompts } from '../../exchange/protocol/rl.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import type { Sum } from '../../exchange/protocol/secure-sum.ts';
import type { SlowLinkSettings } from '../../exchange/protocol/slow-link.ts';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import type { FragmentClock } from './fragment-clock.ts';

/** This island's round number and round length in steps for a fragment version, sent before the fragment itself. */
export type FragmentCursor = CoordinatorMessage & { readonly kind: 'place' };
export type RoundTerms = Omit<FragmentCursor, 'kind' | 'fragment' | 'version'>;
export type Merged = Content & { readonly kind: 'merged' } & RoundTerms;
export type Global = Content & { readonly kind: 'global' } & RoundTerms;
export type Welcome = Omit<CoordinatorMessage & { readonly kind: 'welcome' }, 'job'> & { readonly job: Job };

export type InboundMessage = Exclude<CoordinatorMessage, { readonly kind: 'welcome' }> | Welcome;

export interface IslandState {
  /** `joining`: in the handshake or downloading the run's state. `joined`: may send reports and updates. */
  readonly link: 'lost' | 'joining' | 'joined';
  /** Set for a user's own training loop, which can train an external model. */
  readonly ownLoop?: { readonly addsNoise: boolean };
  /** The run and its settings; null before the first welcome message. */
  readonly work: {
    readonly run: string;
    readonly outer: OuterSettings;
    readonly thriftyCodecs?: Welcome['manifest']['thriftyCodecs'];
    /** Set with DP-SGD, where every step spends privacy budget. */
    readonly isBudgeted?: true;
  } | null;
  /** Downloads still pending while joining. */
  readonly awaited: {
    readonly welcome: Welcome;
    readonly preparation: boolean;
    readonly base: boolean;
    readonly fragments: readonly number[];
  } | null;
  /** Whether the data, compute graph and parameters are loaded. */
  readonly prepared: boolean;
  /** The number of training examples. Set only if the run weights islands by it. */
  readonly examples?: number;
  /** The rounds of site-level DP that the site's data were in under other keys, if there are any. */
  readonly otherKeyRounds?: number;
  readonly training: boolean;
  /** Why the owner's rules have paused training; null if they have not. */
  readonly rest: ExplainedStatus | null;
  /**
   * Whether a pause has ended and the coordinator has not answered with `start` yet. That answer follows every merge
   * decided during the pause, and such a merge would overwrite any step taken before it arrives.
   */
  readonly isResuming?: boolean;
  /** Set from `relieve` until `released` or `start`: whether all of the island's steps are merged yet. */
  readonly relief?: 'merging' | 'merged' | undefined;
  readonly clocks: readonly FragmentClock[];
  /** The latest decoded version of each fragment. With one-step delay, training may still use the previous one. */
  readonly newest: readonly (Merged | Global)[];
  /** The latest received version of each fragment, including one still being decoded. */
  readonly came: readonly number[];
  /** Per fragment, the messages that announce the round number and length of upcoming versions, newest first. */
  readonly places: readonly (readonly FragmentCursor[] | undefined)[];
  /** How many merged fragments have been received, and how many of them decoded. */
  readonly arrived: number;
  readonly opened: number;
  /** Messages queued behind fragments that are still being decoded, so that all take effect in order. */
  readonly later: readonly { readonly after: number; readonly word: OrderedMessage }[];
  /** Position in the learning-rate schedule and data: the run's step plus local steps. Dropped steps repeat. */
  readonly place: number;
  /** Regional merges per round; 1 without regional averaging. */
  readonly regionMerges: number;
  /** Compression settings for a slow link, from the coordinator's last request for an update. */
  readonly thin?: SlowLinkSettings | undefined;
  /** Smoothed duration of an inner step. */
  readonly stepMs: number;
}

/** A message that must be handled after the fragments that preceded it. */
export type OrderedMessage = CoordinatorMessage & {
  readonly kind: 'lease' | 'pull' | 'evaluate' | 'checkpoint' | 'stop' | 'start' | 'wait' | 'relieve' | 'released';
};

export type IslandEvent =
  | { readonly kind: 'connected' }
  | { readonly kind: 'lost' }
  /** The owner's rules pause training, or resume it (null). Repeated when the reason or end time changes. */
  | { readonly kind: 'ruled'; readonly rest: ExplainedStatus | null }
  | { readonly kind: 'told'; readonly message: InboundMessage }
  /** A transfer has arrived. The caller holds its payload. */
  | { readonly kind: 'received'; readonly content: Content }
  | {
      readonly kind: 'prepared';
      readonly examples?: number | undefined;
      readonly otherKeyRounds?: number | undefined;
      /** The restored local checkpoint. `clocks` (step counters) is null if only optimizer state was restored. */
      readonly restored: string | null;
      readonly clocks: readonly FragmentClock[] | null;
      readonly place: number;
    }
  | { readonly kind: 'opened'; readonly content: Merged }
  /** The regional average for the round that started at `version` has been decoded. */
  | { readonly kind: 'met'; readonly fragment: number; readonly version: number }
  /** With `steps`, `tokens` is their total, and only the last of them can end a round. */
  | { readonly kind: 'stepped'; readonly steps?: number; readonly tokens: number; readonly stepMs: number };

/** Effects are performed sequentially, except those marked as running in the background. */
export type IslandEffect =
  /** Sends the identity and signed challenge, and a masking key if the run uses secure aggregation. */
  | { readonly kind: 'hello'; readonly nonce: string; readonly run: string; readonly secure?: true }
  /** Secure aggregation: confirms the contributor list, or supplies secret shares to remove masks. */
  | { readonly kind: 'unmask'; readonly message: CoordinatorMessage & { readonly kind: 'witness' | 'unmask' } }
  /** Reports which fragment versions the island already has. */
  | { readonly kind: 'resume'; readonly run: string | null; readonly holds: readonly HeldFragment[] }
  /** Stores and uploads the inputs of challenged steps, and frees the others. */
  | (CoordinatorMessage & { readonly kind: 'challenges' })
  /** Uploads the optimizer state, or awaits that of another island, for a hand-over. */
  | (CoordinatorMessage & { readonly kind: 'send-optimizer' | 'load-optimizer' })
  | { readonly kind: 'receipt'; readonly message: CoordinatorMessage & { readonly kind: 'receipt' } }
  /** Applies the run's schedule for using grid power. */
  | { readonly kind: 'planned'; readonly plan: GridPlan | null }
  /** Queues prompts to complete, or a batch to learn from. */
  | { readonly kind: 'rl-work'; readonly work: RlPrompts | RlBatch }
  | { readonly kind: 'say'; readonly sentence: string }
  | { readonly kind: 'send'; readonly message: IslandMessage }
  /** Loads the data, compute graph, parameters and local checkpoint. Answered by `prepared`. */
  | { readonly kind: 'prepare'; readonly welcome: Welcome }
  /** Decodes a merged fragment in the background. Answered by `opened`. */
  | { readonly kind: 'open'; readonly content: Merged }
  /** Loads a fragment's latest global parameters, retains the local progress in `keep`, and resumes at step `place`. */
  | { readonly kind: 'take'; readonly fragment: number; readonly keep: Keep; readonly place: number }
  /** Gives the codec a full fragment received for evaluation. The base of the next update is unchanged. */
  | { readonly kind: 'show'; readonly content: Global }
  /** Gives the codec a fragment's full parameters, from which later differences are computed. */
  | { readonly kind: 'reset'; readonly content: Global }
  /** Makes `version` the global parameters that the next update's delta is computed from. */
  | { readonly kind: 'rebase'; readonly fragment: number; readonly version: number }
  /** Snapshots a fragment for a later upload. */
  | { readonly kind: 'read'; readonly fragment: number }
  /** Encodes and uploads an update in the background, from a new snapshot or one `stepsSinceRead` steps old. */
  | {
      readonly kind: 'contribute';
      readonly content: Omit<Contribution, 'form' | 'codec' | 'signature'>;
      readonly stepsSinceRead: number | null;
      /** The fallback codec to use on a slow link. */
      readonly thrifty?: SlowLinkSettings['codec'];
      /** The secure aggregation round that the update is for, and the coordinator's version of the fragment. */
      readonly masked?: { readonly version: number; readonly sum: Sum };
    }
  /** Encodes and sends the local parameters to the relay in the background. Answered by `met`. */
  | { readonly kind: 'meet'; readonly content: Omit<Content & { readonly kind: 'regional' }, 'codec'> }
  /** Replaces the parameters sent to the relay with the regional average. */
  | { readonly kind: 'average'; readonly fragment: number; readonly place: number }
  | { readonly kind: 'evaluate'; readonly message: CoordinatorMessage & { readonly kind: 'evaluate' } }
  | { readonly kind: 'save'; readonly checkpoint: string; readonly clocks: readonly FragmentClock[] }
  | { readonly kind: 'end'; readonly reason: 'finished' | 'interrupted' | 'failed' };

/**
 * The local progress kept when global parameters are applied: a fraction α, θ ← α θ + (1 − α) θ_global; or the change
 * since the upload or since receipt, θ ← θ_global + scale · (θ − θ_from). The scale defaults to 1.
 */
export type Keep =
  | { readonly kind: 'share'; readonly share: number }
  | { readonly kind: 'moved'; readonly from: 'handing-in' | 'receipt'; readonly scale?: number };
type Contribution = Content & { readonly kind: 'contribution' };
/** A fragment's base version, latest version and round number. */
export type HeldFragment = Pick<FragmentClock, 'version' | 'round'> & { readonly newest: number };

/** The island's next action: train a step, or wait until `untilMs` at the latest. */
export type Activity = { readonly kind: 'step' } | { readonly kind: 'hold'; readonly untilMs: number };

export const newIsland: IslandState = {
  link: 'lost',
  work: null,
  awaited: null,
  prepared: false,
  training: false,
  rest: null,
  clocks: [],
  newest: [],
  came: [],
  places: [],
  arrived: 0,
  opened: 0,
  later: [],
  place: 0,
  regionMerges: 1,
  stepMs: 0,
};
