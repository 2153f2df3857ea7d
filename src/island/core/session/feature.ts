import type { Content, EncodedFragment, MaskedFragment, Transfer } from '../../../exchange/protocol/frame.ts';
import type { IslandMessage } from '../../../exchange/protocol/messages.ts';
import type { ScoreSum } from '../../../exchange/protocol/secure-sum.ts';
import type { Floats } from '../../../util/floats.ts';
import type { IslandEffect, Welcome } from '../state.ts';
import type { IslandStep } from '../trainer-interface.ts';
import type { FeatureTransitions, Handlers } from '../transition.ts';
import type { SessionContext } from './context.ts';

/** An optional feature of the island: its pure transitions, and the I/O that it adds to a session. */
export interface IslandFeature extends FeatureTransitions {
  session?(context: SessionContext): SessionHooks;
}

export interface SessionHooks {
  /** The effects that only this feature performs. */
  readonly effects?: Handlers<IslandEffect, [], void | Promise<void>>;
  helloFields?(hello: IslandEffect & { readonly kind: 'hello' }): Promise<Partial<IslandMessage & { kind: 'hello' }>>;
  onWelcome?(welcome: Welcome): void;
  /** Called once, before the data and model are loaded. */
  onPrepare?(welcome: Welcome): void;
  /** Called between steps, before and after the decoded merges are applied. */
  beforeMerges?(): Promise<void>;
  afterMerges?(): Promise<void>;
  /** Replaces the trainer's own steps. The first feature that returns a source is used. */
  stepSource?(): StepSource | undefined;
  stepDelayMs?(): number;
  /** Called before the state machine counts the step. */
  onStep?(tokens: number, computeMs: number, step: IslandStep): void;
  /** Called around each message that the state machine sends. */
  beforeSend?(message: IslandMessage): void;
  afterSend?(message: IslandMessage): void;
  /** Called after the state machine has handled a download. */
  onTransfer?(content: Content, payload: Transfer['payload']): void | Promise<void>;
  /** Called between steps, when the parameters are copied for a later upload. */
  onSnapshot?(): Promise<void>;
  /** Customizes the upload of `own`. The first feature that returns a plan is used. */
  planUpload?(effect: IslandEffect & { readonly kind: 'contribute' }, own: Floats): Promise<UploadPlan | undefined>;
  /** How to add this site's validation result to a secure sum; undefined if it cannot. */
  scoreMasker?(sum: ScoreSum): Promise<((scores: readonly number[]) => string) | undefined>;
  /** Replaces `IslandExchange.contribute`. The first feature that returns a promise is used. */
  encode?(effect: IslandEffect & { readonly kind: 'contribute' }, own: Floats): Promise<EncodedFragment> | undefined;
  /** Asked repeatedly once the run has ended. The session handles messages until it returns false. */
  delaysEnd?(): boolean;
  onLeave?(): void;
}

/** Steps whose work comes from the coordinator instead of the island's data. */
export interface StepSource {
  /** Whether the steps are inner steps, which lead to an update. */
  readonly countsTowardRound: boolean;
  /** Whether a step can start now. Called before each wait for a message. */
  isReady(): boolean;
  step(): Promise<IslandStep | null>;
}

export interface UploadPlan {
  /** Replaces the normal encoding of the update. */
  readonly encoded?: Promise<EncodedFragment | MaskedFragment>;
  beforeUpload?(hash: string): void;
}
