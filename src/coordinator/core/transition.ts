import type { ControlMessage, Effect, RunRecord } from './events.ts';
import { canUpload, islandOf, withIsland } from './membership/roster.ts';
import { has } from './persistent-map.ts';
import type { FragmentState, Island, MergedUpdate, Pulling, RunSettings, RunState } from './state.ts';

/** Stands in for an infinite time, which JSON cannot represent. */
export const NEVER_MS = Number.MAX_SAFE_INTEGER;

/** The islands that a pull will ask for their updates, and the stage fields that features add. */
export interface PullPlan extends Pick<Pulling, 'sum' | 'direct'> {
  readonly islands: readonly Island[];
}

/** A stage in which updates have been requested. */
export type Collecting = Extract<FragmentState['stage'], { readonly arrived: unknown }>;

/**
 * The points at which an optional feature can change a merge, in the order in which a merge reaches them. `index` is
 * the fragment. `state-machine.ts` lists the features; `core/` imports none of them.
 */
export interface MergeHooks {
  /** Called before the decisions that follow each event. */
  beforeAdvance?(tx: Transition): void;
  /** Called after those decisions. */
  afterAdvance?(tx: Transition): void;
  /** An island has become able to train. @returns true if the feature keeps it from starting */
  holdsBack?(tx: Transition, island: string): boolean;
  /** An island has finished its inner steps. @returns true if the feature requests the island's update itself */
  takeDue?(tx: Transition, index: number, island: string): boolean;
  /** Adjusts a request for the islands' updates (a pull) before it is sent. @returns undefined to postpone it */
  planPull?(tx: Transition, index: number, plan: PullPlan): PullPlan | undefined;
  /** Called when an island has reconnected, before any pending request for its update is sent again. */
  rejoined?(tx: Transition, index: number, island: string): void;
  /** Called when a request for updates has timed out, without those of the `missing` islands. */
  pullTimedOut?(tx: Transition, index: number, stage: Pulling, missing: readonly string[]): void;
  /** The updates are complete. @returns true if the feature takes over, usually with a stage of its own */
  aggregate?(tx: Transition, index: number, stage: Collecting): boolean;
  /** Advances a merge that is in one of this feature's own stages. Other features' stages are ignored. */
  advance?(tx: Transition, index: number, stage: Collecting): void;
  /** A merge is decided, and the next round is about to be planned for the islands that are then training. */
  beforePlan?(tx: Transition, contributions: readonly MergedUpdate[], runStep: number): void;
  /** Called before a merge is applied. `asked` are the islands whose updates were requested. */
  beforeMerge?(tx: Transition, index: number, asked: readonly string[], merged: readonly MergedUpdate[]): void;
  /** False excludes an island from the broadcast of the result. */
  receivesResult?(tx: Transition, island: Island): boolean;
  /** Called after a merge is applied. Messages now follow its broadcast. */
  afterMerge?(tx: Transition): void;
  /** The stop rule is met. @returns true while the feature has work to finish before the run concludes */
  delaysEnd?(tx: Transition): boolean;
}

/** Accumulates the new state and the effects while the state machine handles one event. */
export class Transition {
  readonly settings: RunSettings;
  readonly features: readonly MergeHooks[];
  readonly nowMs: number;
  readonly effects: Effect[] = [];
  /** A feature sets this to false to postpone a merge that is ready. */
  readonly mayMerge: boolean;
  state: RunState;

  constructor(features: readonly MergeHooks[], settings: RunSettings, state: RunState, nowMs: number, mayMerge = true) {
    this.features = features;
    this.settings = settings;
    this.mayMerge = mayMerge;
    this.state = state;
    this.nowMs = nowMs;
  }

  /** Training time so far, over all sessions of the run. */
  get trainedMs(): number {
    const { trainedMs, trainingSinceMs } = this.state;
    return trainedMs + (trainingSinceMs === null ? 0 : this.nowMs - trainingSinceMs);
  }

  update(change: Partial<RunState>): void {
    this.state = { ...this.state, ...change };
  }

  /** The state of the named island, which must exist. */
  islandOf(name: string): Island {
    return islandOf(this.state.islands, name)!;
  }

  island(name: string, change: Partial<Island>): void {
    const before = this.islandOf(name);
    this.put({ ...before, ...change }, before);
  }

  put(island: Island, before = islandOf(this.state.islands, island.name)): void {
    const { name } = island;
    const could = canUpload(before);
    this.state = { ...this.state, islands: withIsland(this.state.islands, island, before) };
    if (could !== canUpload(island)) this.#answersExpected(name, could ? -1 : 1);
  }

  /** Adjusts the counts of outstanding replies when an island becomes able or unable to answer. */
  #answersExpected(name: string, by: 1 | -1): void {
    for (const [index, { stage }] of this.state.fragments.entries())
      if (stage.kind === 'pulling' && has(stage.asked, name) && !has(stage.arrived, name))
        this.fragment(index, { stage: { ...stage, open: stage.open + by } });
    const { checkpoint } = this.state;
    if (checkpoint !== null && has(checkpoint.waiting, name))
      this.update({ checkpoint: { ...checkpoint, open: checkpoint.open + by } });
  }

  fragment(index: number, change: Partial<FragmentState>): void {
    const fragment = { ...this.state.fragments[index]!, ...change };
    this.update({ fragments: this.state.fragments.with(index, fragment) });
  }

  effect(effect: Effect): void {
    this.effects.push(effect);
  }

  send(island: string, message: ControlMessage): void {
    this.effect({ kind: 'send', island, message });
  }

  record(record: RunRecord): void {
    this.effect({ kind: 'record', record });
  }
}
