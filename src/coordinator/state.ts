import type { OuterSettings } from '../outer/settings.ts';
import type { UpCodec } from '../outer/up-codecs.ts';
import type { Progress } from '../protocol/messages.ts';
import type { MaskingKey, Sum } from '../protocol/secure-sum.ts';
import type { Reason, Standing } from '../protocol/standing.ts';
import type { ThinLink } from '../protocol/thin-link.ts';
import type { IslandEnergy } from './energy-state.ts';
import type { Evaluation, LimitedLoss } from './evaluation-state.ts';
import type { LengthVote } from './norm-outliers.ts';
import type { PersistentMap } from './persistent-map.ts';
import type { NextShard } from './shards.ts';
import type { SiteQuality } from './site-quality.ts';

/** The run as data. Everything here is plain JSON, so that a snapshot of it is a checkpoint. */

export interface RunSettings {
  readonly outer: OuterSettings;
  /** Inner steps at which the run ends. */
  readonly steps: number;
  /** Tokens, or examples, that a step of an island has at most; none in logs of earlier versions. */
  readonly tokensPerStep?: number | undefined;
  readonly expectedIslands: number;
  /** So many are waited for before training begins; left out: all that are expected. */
  readonly awaitedIslands?: number | undefined;
  readonly stop: {
    readonly tokens?: number | undefined;
    readonly loss?: number | undefined;
    readonly patience?: number | undefined;
    readonly minutes?: number | undefined;
  };
  /** Merges of the whole model between two evaluations, and into how many parts one is cut. */
  readonly evaluation: {
    readonly everyMerges: number;
    readonly parts: number;
    /** Each island measures on data of its own: as many parts as islands, which nobody else can measure again. */
    readonly own?: boolean;
  };
  readonly checkpointEveryMerges: number;
  readonly leaseMs: number;
  /** How long a run waits without any island before it fails. */
  readonly gatherMs: number;
  /** Of the run; decides who is picked where not all islands train each round. */
  readonly seed?: number;
  /** What updates may come in, the usual codec first; none where links make no difference, and in logs of earlier versions. */
  readonly upCodecs?: readonly UpCodec[];
}

export type Phase =
  | 'gathering'
  | 'measuring'
  | 'training'
  | 'paused'
  | 'concluding'
  | 'finished'
  | 'interrupted'
  | 'failed';

/** A relay's name is its key's, as an island's is. */
export interface KnownRelay {
  readonly name: string;
  readonly key: string;
  /** The id of what it came with first. */
  readonly invitation: string;
  /** What its uplink carries, where that is little; and what its sums are packed in, where that is not the run's own codec (`thin-links.ts`). */
  readonly upBitsPerS?: number | undefined;
  readonly codec?: ThinLink['codec'];
}

export interface RunState {
  readonly phase: Phase;
  /** Since when there has been no island that trains; null while there is one. */
  readonly aloneSinceMs: number | null;
  readonly islands: Roster;
  /** Islands that trained when the coordinator was killed: it gives them a while to come back before it goes on. */
  readonly returning: readonly string[];
  readonly fragments: readonly FragmentState[];
  /** Who said that it is due before that can be: it counts later. */
  readonly early: PersistentMap<EarlyDue>;
  /** When the first of them may count; they are not looked at before. */
  readonly earlyFromMs: number;
  /** Merges of single fragments so far. */
  readonly merges: number;
  /** Of these, how many there were when it last took the mean of all as the newest. */
  readonly settled?: number;
  /** Of `merges`, how many only took that mean, and had no island's work in them. */
  readonly means?: number;
  readonly mergedTokens: number;
  /** Secure sums that were opened, or may have been: what they say of single islands adds up. Nothing in states of earlier versions. */
  readonly sums?: number;
  /** How many times as large as at first the clip of updates is, where it adapts. */
  readonly clipScale?: number;
  /** So many islands have said all that they may that no sum can be opened any more. */
  readonly isSpent?: true;
  /** Training time of earlier sessions of a resumed run. */
  readonly trainedMs: number;
  readonly trainingSinceMs: number | null;
  /** Training time up to the last merge. */
  readonly mergedAtMs: number;
  readonly evaluations: number;
  readonly evaluation: Evaluation | null;
  /** Milliseconds that an island takes for a part of an evaluation, smoothed; null before the first. */
  readonly evaluateMs: number | null;
  /** Tokens of each part, as the last evaluation found them; empty before the first. */
  readonly partTokens: readonly number[];
  readonly firstLoss: number | null;
  readonly lastLoss: number | null;
  /** The same with every outlier limited, for stop rules; absent in states of earlier versions. */
  readonly lastRobustLoss?: number;
  /** Set when outliers were limited in `lastLoss` itself. */
  readonly lastLimited?: LimitedLoss | null;
  /** Of a classifier: share of the examples that were right, before and at the last evaluation. */
  readonly firstAccuracy: number | null;
  readonly lastAccuracy: number | null;
  /** Value of {@link RunState.merges} that the last loss belongs to. */
  readonly lastLossMerges: number;
  /** The lowest loss, and how many validations have not found a lower one since; nothing in states of earlier versions. */
  readonly lowest?: { readonly loss: number; readonly validations: number };
  readonly checkpoints: number;
  readonly checkpoint: PendingCheckpoint | null;
  /** Value of {@link RunState.merges} at the newest checkpoint that was begun. */
  readonly checkpointMerges: number;
  /** The newest checkpoint that is complete, and which islands did not save theirs; nothing in states of earlier versions. */
  readonly committed: { readonly id: string; readonly merges: number; readonly missing?: readonly string[] } | null;
  /** Keys that may not come back, and why. */
  readonly banned: PersistentMap<string>;
  /** Invitations that let nobody in any more. */
  readonly revoked?: Readonly<Record<string, true>>;
  /** Relays that were let in, the newest last; nothing before there is one. */
  readonly relays?: readonly KnownRelay[];
  readonly stopRequested: boolean;
  /** The checkpoint that this run was resumed from, which its islands restore. */
  readonly restore: string | null;
}

/**
 * The islands of a run, as plain data that is never changed. Every event makes a new one, and there may be ten thousand islands: so they lie in a {@link PersistentMap}, and what would
 * need a look at all of them is counted along.
 */
export interface Roster {
  readonly all: PersistentMap<Island>;
  /** Those that train, and those that are away. */
  readonly training: PersistentMap<true>;
  readonly away: PersistentMap<true>;
  /** How many of them are overdue. */
  readonly overdue: number;
  /** Of each fragment. */
  readonly tallies: readonly Tally[];
  /** How many have each shard, and how many came with each invitation. */
  readonly byShard: PersistentMap<number>;
  readonly nextShard: NextShard;
  readonly byInvitation: PersistentMap<number>;
}

/** Of those that train or have just gone away: who is due, and how many are expected to be and are not yet. */
export interface Tally {
  readonly due: PersistentMap<true>;
  readonly lacking: number;
}

/**
 * joining → training ⇄ away → gone. One that is away keeps to its owner's rules: it does not train, nobody waits for it, and it comes back by itself, connected
 * meanwhile or not. A gone island may come back under its name.
 */
export interface Island {
  readonly name: string;
  readonly status: 'joining' | 'training' | 'away' | 'gone';
  /** Of one that is away. */
  readonly rest?: Rest;
  readonly shard: number;
  /** Its public key: the name is this key's for good. Empty where the run was moved without keys: the next one that is let in has it. */
  readonly key: string;
  /** The invitation that it came with. */
  readonly invitation: string | null;
  /** What it did that no honest island does. */
  readonly offences: number;
  /** Whether it can validate. */
  readonly evaluates: boolean;
  /** Parts of evaluations that it let pass, or answered as others do not: it is asked last. */
  readonly lapses: number;
  /** Of each fragment the newest round of its work that was merged, 0 at first: no round is merged twice. */
  readonly merged: readonly number[];
  /** Milliseconds from a pull to its contribution, smoothed; null before the first. */
  readonly answerMs: number | null;
  /** Pulls in a row that it let pass: merges do not wait for it beyond the others. */
  readonly missed: number;
  /** The host has taken the invitation back that it came with, and it with it: it does not come in again. */
  readonly sentAway?: boolean;
  /** It was waited for in vain until it is due again: merges do not wait for it meanwhile. */
  readonly overdue?: boolean;
  /** Whether it was training when each fragment was last merged: only then do the others wait for it. */
  readonly expected: readonly boolean[];
  /** Of each fragment the newest version that it was sent to train on, and the newest that it was sent at all. */
  readonly sent: readonly number[];
  readonly shown: readonly number[];
  /** Of each fragment: since when, and how fast it trains. */
  readonly paces: readonly Pace[];
  /** Of each fragment: when it will hold for it, if it has reported it due since; otherwise null. */
  readonly due: readonly (number | null)[];
  readonly progress: Progress | null;
  /** Sums of its earlier connections. */
  readonly past: Progress | null;
  readonly joins: number;
  /** When it first came, in seconds since 1970; nothing of islands that came to earlier versions. */
  readonly sinceS?: number;
  /** What it has used, by its owner's books; nothing of one that keeps none. */
  readonly energy?: IslandEnergy;
  /** How good the merged model is on its own examples, as it says; nothing where those are everybody's. */
  readonly measured?: SiteQuality;
  /** What it last said of itself. */
  readonly told?: Standing;
  /** When it said so, in seconds since 1970. */
  readonly toldS?: number;
  /** Why it is gone. */
  readonly left?: Reason;
  /** Secure sums that it was in, where not all are in each. */
  readonly sums?: number;
  /** What others agree on masks with, where updates are added up under them. */
  readonly masking?: MaskingKey;
  /** What its uplink carries, where that is little; and how it hands in over it, where that is not as the others do. */
  readonly upBitsPerS?: number | undefined;
  readonly thin?: ThinLink | undefined;
  /** Of one that exchanges directly: whether its link looked thin at the last merge, for the first time, or it has named a cap. */
  readonly seemsThin?: boolean;
  /** Where that takes longer than a merge waits: the share of a round's steps after which it is asked, so that its update is there in time. */
  readonly earlyShare?: number | undefined;
  /** How it receives what is merged, where that takes much longer than with the others; since when; and whether it was told to hold. */
  readonly downlink?:
    | {
        readonly is: 'receiving' | 'slow';
        readonly sinceMerges: number;
        readonly sinceMs: number;
        readonly holds?: true;
      }
    | undefined;
  /** Merges in a row to which it handed in no step. */
  readonly empty?: number;
  /** How often it has missed merges as it still received, since work of it was last merged (`falling-behind.ts`). */
  readonly fellBehind?: number;
  /** Who reaches it, where islands exchange directly: those in the coordinator's own network, or all; nothing where it hands in to the coordinator. */
  readonly reach?: 'near' | 'open';
}

export interface Rest {
  readonly sinceMs: number;
  /** Until when it is believed to come back: some time beyond what it said, as clouds are no clockwork. */
  readonly untilMs: number;
  /** Whether it is connected. Only then it can still hand in what it had trained. */
  readonly connected: boolean;
  /** By the coordinator, as it fell behind, and not by its owner's rules. */
  readonly isOrdered?: true;
}

export interface FragmentState {
  /** Of the islands' inner momentum, and no part of the model: it is rounds behind the run. */
  readonly isMomentum?: true;
  readonly version: number;
  /**
   * The run's step at its last merge, and at its next. Where islands come one by one, a merge moves the run by its share of
   * a round: `progress` is the step with that fraction.
   */
  readonly runStep: number;
  readonly progress: number;
  readonly nextStep: number;
  /** What it is known by how long a contribution may be. */
  readonly lengths: readonly LengthVote[];
  /** Steps a millisecond that islands usually take; null while too few have shown it. */
  readonly pace: number | null;
  /** Tokens a second of the fastest of those that train; null before any has said. */
  readonly fastest: number | null;
  /** By island, what takes longer than a merge; nothing where no link was ever so thin. */
  readonly late?: PersistentMap<LateUpdate>;
  /** Who trains it until the next merge, where not all do, and how long that takes at most. */
  readonly round?: { readonly picked: PersistentMap<true>; readonly untilMs: number };
  readonly stage:
    | {
        readonly kind: 'open';
        /** Somebody is due, and too few others: until when they are waited for. */
        readonly untilMs?: number;
      }
    | {
        readonly kind: 'grace';
        readonly sinceMs: number;
        readonly untilMs: number;
        /** When the first of those that were due in it would hold. */
        readonly holdsMs: number;
      }
    | {
        readonly kind: 'pulling';
        readonly sinceMs: number;
        readonly untilMs: number;
        readonly asked: PersistentMap<true>;
        readonly arrived: PersistentMap<Arrived>;
        /** How many of those that were asked train, and have not answered. */
        readonly open: number;
        /** How much of contributions had come when it was waited for longer. */
        readonly cameShares?: number;
        /** Where they are asked for a secure sum. */
        readonly sum?: Sum;
        /** Who of them is to keep what it contributes, as they exchange directly. */
        readonly direct?: readonly string[];
      }
    | {
        /** What was offered is added up by those who offer it. */
        readonly kind: 'reducing';
        readonly asked: PersistentMap<true>;
        readonly arrived: PersistentMap<Arrived>;
        /** Whether that is done. */
        readonly isReduced: boolean;
      }
    | {
        /** Some of what arrived lies at relays, which are asked for their sums. The shell says when all are here, or are given up: it knows whether they still come. */
        readonly kind: 'summing';
        readonly session: string;
        readonly isDone: boolean;
        readonly asked: PersistentMap<true>;
        readonly arrived: PersistentMap<Arrived>;
      }
    | {
        /** What arrived is under masks, and the sum's committee is asked to take off those that are left. */
        readonly kind: 'unmasking';
        readonly untilMs: number;
        readonly sum: Sum;
        readonly asked: PersistentMap<true>;
        readonly arrived: PersistentMap<Arrived>;
      };
}

/** A contribution that waits for its merge: its counts as far as they are believed, and its length; none in logs of earlier versions. */
export interface Arrived {
  readonly round: number;
  readonly steps: number;
  readonly tokens: number;
  readonly length?: number | undefined;
  /** Merges since its base, where there were any. */
  readonly behind?: number;
  /** It stays with its island, which exchanges directly. */
  readonly isOffered?: true;
  /** The relay that has it, where it did not come here itself. */
  readonly relay?: string | undefined;
}

/** A contribution that takes longer than a merge waits (`late-updates.ts`). */
export interface LateUpdate {
  /** When it was asked for, and at which version. */
  readonly sinceMs: number;
  readonly version: number;
  /** It has the parameters themselves: in the next merge they would take back what was merged since, so it only ends the wait. */
  readonly isWhole?: boolean;
  readonly arrived?: Arrived & { readonly base: number };
}

/** What was merged of an island: its round of work, what counts of it, and how much that weighs; where that is nothing, its round is over all the same. */
export interface Merged extends Omit<Arrived, 'behind' | 'isOffered'> {
  readonly island: string;
  readonly weight: number;
}

/** Of an island and a fragment; null where the coordinator does not know, as after a restart. */
export interface Pace {
  /** Since when it may have done the work that it hands in next. */
  readonly workSinceMs: number | null;
  /** When it was last sent the fragment. */
  readonly receivedMs: number | null;
  /** Steps a millisecond, from then until it was due or handed in. */
  readonly stepsPerMs: number | null;
}

export interface EarlyDue {
  readonly island: string;
  readonly fragment: number;
  readonly version: number;
  readonly fromMs: number;
  /** When it holds, as it says. */
  readonly holdsMs: number;
}

/** Where a returning island is with a fragment. */
export interface Held {
  /** What it trains from, and the newest that it has. */
  readonly version: number;
  readonly newest: number;
  readonly round: number;
}

export interface PendingCheckpoint {
  readonly id: string;
  readonly merges: number;
  readonly waiting: PersistentMap<true>;
  /** How many of those train. */
  readonly open: number;
  readonly asked: number;
  /** How long half of them took to save; null while fewer have. */
  readonly halfMs: number | null;
  readonly thenStop: boolean;
  readonly sinceMs: number;
}
