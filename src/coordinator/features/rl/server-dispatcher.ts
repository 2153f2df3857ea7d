import { randomInt } from 'node:crypto';
import { isSignedBy } from '../../../exchange/protocol/identity.ts';
import type { IslandMessage } from '../../../exchange/protocol/messages.ts';
import {
  MAX_GROUPS_PER_REQUEST,
  type RlBatch,
  type RlRollouts,
  type RlVerdicts,
  rolloutClaim,
} from '../../../exchange/protocol/rl.ts';
import { HelioError } from '../../../util/errors.ts';
import { allIslands, islandOf } from '../../core/membership/roster.ts';
import { runStepOf } from '../../core/state.ts';
import type { FeatureContext } from '../../server/context.ts';
import type { Peer } from '../../server/peer.ts';
import type { RlTask, TaskPrompt } from '../../server/rl-task.ts';
import { describeGroups, forLearner, type Group, type StepRecord, shapeProblem } from './groups.ts';
import { needsValidation, policyVersionOf } from './merge.ts';
import { RolloutBuffer } from './rollout-buffer.ts';
import { MAX_REJECTED, TrackRecord, WINDOW } from './track-record.ts';
import { Validation } from './validation.ts';
import { StepWarnings } from './warnings.ts';

type Request = IslandMessage & { readonly kind: 'rl-request' };

/** Prompts that a rollout island is completing, by group id. `validation` is set for held-out prompts. */
interface Assignment {
  readonly prompts: Map<number, TaskPrompt>;
  readonly validation: Validation | undefined;
  readonly sinceMs: number;
}

/** A batch that a learner at `version` is working on. */
interface SentBatch {
  readonly groups: readonly Group[];
  readonly validation: Validation | undefined;
  readonly version: number;
  readonly sinceMs: number;
}

/** The run fails after this many consecutive groups whose reward fails. */
const MAX_REWARD_FAILURES = 5;
/** Work that takes this multiple of the usual time is also given to another island. */
const STRAGGLER_FACTOR = 4;

/** Answers islands' requests for work: prompts for rollout islands, and batches for learners. */
export class RolloutDispatcher {
  readonly #context: FeatureContext;
  readonly #task: RlTask;
  readonly #groupsPerStep: number;
  readonly #buffer: RolloutBuffer;
  readonly #trackRecord = new TrackRecord();
  readonly #warnings = new StepWarnings();
  /** By island. An island has a request, an assignment or a batch, or none of them. */
  readonly #requests = new Map<string, Request & { readonly peer: Peer }>();
  readonly #assignments = new Map<string, Assignment>();
  readonly #batches = new Map<string, SentBatch>();
  #validation: Validation | undefined;
  #cursor: number;
  /** Starts at random, so that a rollout for an earlier coordinator process matches no assignment. */
  #nextId = randomInt(2 ** 47);
  /** Training groups that are being scored, and those used in steps since the last merge. */
  #scoring = 0;
  #trained = 0;
  #rewardFailures = 0;
  #usualWorkMs = 0;
  /** The committed version whose receipts are not issued yet. */
  #payableVersion: number | undefined;
  /** Since when learners have had no rollout island; infinite once that is reported. */
  #starvedSinceMs: number | undefined;
  #isClosed = false;

  constructor(context: FeatureContext, task: RlTask) {
    this.#context = context;
    this.#task = task;
    this.#groupsPerStep = context.options.job.batch / task.settings.groupSize;
    this.#buffer = new RolloutBuffer(task.settings.maxStaleness);
    this.#cursor = context.options.state.rl?.cursor ?? 0;
  }

  request(peer: Peer, island: string, request: Request): void {
    if (this.#assignments.has(island) || this.#batches.has(island)) return;
    this.#requests.set(island, { ...request, peer });
    this.#dispatch();
  }

  /** Forgets the request and the unfinished work of an island that pauses, leaves or reconnects. */
  release(island: string): void {
    for (const byIsland of [this.#requests, this.#assignments, this.#batches]) byIsland.delete(island);
    this.#validation?.release(island);
  }

  /** Scores an uploaded group. @throws HelioError HELIO-4004 if it is malformed, HELIO-4008 if badly signed */
  async receive({ key }: Peer, island: string, rollouts: RlRollouts): Promise<void> {
    const { id, version, quantized, completions, signature } = rollouts;
    const assignment = this.#assignments.get(island);
    const prompt = assignment?.prompts.get(id);
    // A repeated upload, or one for an assignment that was released.
    if (assignment === undefined || prompt === undefined) return;
    const { prompts, validation, sinceMs } = assignment;
    const problem =
      version > this.#version
        ? `claims the policy version ${version}, which does not exist yet`
        : shapeProblem(completions, validation === undefined ? this.#task.settings.groupSize : 1, this.#task);
    if (problem !== undefined) throw new HelioError('HELIO-4004', `A rollout ${problem}.`, SAME_VERSION);
    prompts.delete(id);
    if (prompts.size === 0) this.#finished(this.#assignments, island, sinceMs);
    const pending = Number(validation === undefined);
    this.#scoring += pending;
    try {
      const { hash, claimed, text } = await rolloutClaim(this.#context.options.run, rollouts);
      if (!(await isSignedBy(key, text, signature)))
        throw new HelioError('HELIO-4008', 'A rollout is not signed by its island.', SAME_VERSION);
      const rewards = await this.#score(prompt, rollouts);
      if (rewards === undefined) return validation?.failed(prompt, island);
      const scored = completions.map((completion, i) => ({ ...completion, reward: rewards[i]! }));
      const signed = { key, hash, claimed, handedIn: signature };
      const group = { id, version, quantized, island, prompt, signed, completions: scored };
      if (validation !== undefined) validation.generated(group);
      else this.#buffer.add(group, (this.#task.settings.maxStaleness + 2) * this.#groupsPerVersion);
    } finally {
      this.#scoring -= pending;
      this.#dispatch();
    }
  }

  /** @returns undefined if the reward failed */
  async #score(prompt: TaskPrompt, { completions }: RlRollouts): Promise<readonly number[] | undefined> {
    try {
      const rewards = await prompt.score(completions.map(({ tokens }) => tokens));
      this.#rewardFailures = 0;
      return rewards;
    } catch (error) {
      if (this.#isClosed || this.#rewardFailures === MAX_REWARD_FAILURES) return undefined;
      if (!(error instanceof HelioError)) throw error;
      const reason = `the reward failed for ${MAX_REWARD_FAILURES} groups in a row. ${error.what} ${error.remedy}`;
      if (++this.#rewardFailures === MAX_REWARD_FAILURES) this.#context.take({ kind: 'rl-failed', reason });
      else this.#context.record({ kind: 'rl-warning', what: `a group of rollouts is skipped. ${error.what}` });
      return undefined;
    }
  }

  /** Applies a learner's verdicts. @throws HelioError HELIO-4004 if one is missing */
  judge(learner: string, { verdicts, statistics }: RlVerdicts): void {
    const { record, take, state } = this.#context;
    const batch = this.#batches.get(learner);
    if (batch === undefined) return;
    const { groups, validation, version, sinceMs } = batch;
    const byId = new Map(verdicts.map((verdict) => [verdict.id, verdict]));
    if (groups.some(({ id }) => !byId.has(id)))
      throw new HelioError('HELIO-4004', 'A learner did not judge every group of its batch.', SAME_VERSION);
    this.#finished(this.#batches, learner, sinceMs);
    const passed = (group: Group): boolean => byId.get(group.id)!.accepted;
    const judged = groups
      .filter((group) => validation?.checked(group, passed(group)) ?? true)
      .filter(({ id }) => byId.get(id)!.unchecked !== true);
    for (const [island, own] of Map.groupBy(judged, (group) => group.island)) {
      const isBanned = own.filter((group) => this.#trackRecord.add(group, passed(group))).length > 0;
      const rejected = own.filter((group) => !passed(group));
      if (rejected.length === 0) continue;
      const { reason = 'the learner gave no reason' } = byId.get(rejected[0]!.id)!;
      record({ kind: 'rl-rejected', island, groups: rejected.length, reason });
      if (!isBanned) continue;
      this.#buffer.dropIsland(island);
      this.#validation?.forgetFailures(island);
      const why = `Learners rejected ${MAX_REJECTED} of its last ${WINDOW} groups of rollouts: ${reason}.`;
      take({ kind: 'offended', island, reason: why, bans: true });
    }
    if (validation === undefined) {
      const accepted = judged.filter(passed);
      const stale = this.#buffer.takeStaleCount() + groups.length - judged.length;
      const counts = { accepted: accepted.length, rejected: judged.length - accepted.length, stale };
      take({ kind: 'rl-judged', cursor: this.#cursor, ...counts });
      if (statistics !== undefined && accepted.length > 0) {
        if (version === this.#version) this.#trained += groups.length;
        const described = describeGroups(accepted, version, statistics, this.#task);
        this.#recordStep({ kind: 'rl-step', version, runStep: runStepOf(state()), ...counts, ...described });
      }
    }
    this.#dispatch();
  }

  #recordStep(step: StepRecord): void {
    this.#context.record(step);
    for (const what of this.#warnings.after(step)) this.#context.record({ kind: 'rl-warning', what });
  }

  /** A merge is committed. Its receipts wait for its validation, so that they cover the held-out completions too. */
  merged(): void {
    this.#trained = 0;
    this.#payableVersion = this.#version;
    if (!this.#needsValidation) this.issueReceipts();
  }

  issueReceipts(): void {
    const { options, receipts, peer, effects } = this.#context;
    if (this.#payableVersion === undefined) return;
    const due = this.#trackRecord.takeReceipts(options.run, this.#payableVersion, Math.floor(options.nowS()));
    this.#payableVersion = undefined;
    // In turn with the effects, so that islands get their last receipts before `stop`.
    effects.inTurn(() => receipts.issue(due, peer));
  }

  tick(): void {
    const { state, options, record } = this.#context;
    this.#dispatch();
    const nowMs = options.nowMs();
    const isStarved =
      state().phase === 'training' &&
      this.#assignments.size === 0 &&
      !allIslands(state().islands).some(({ role, status }) => role === 'rollout' && /joining|training/.test(status));
    this.#starvedSinceMs = isStarved ? (this.#starvedSinceMs ?? nowMs) : undefined;
    if (nowMs - (this.#starvedSinceMs ?? nowMs) < options.settings.leaseMs) return;
    this.#starvedSinceMs = Number.POSITIVE_INFINITY;
    record({ kind: 'rl-warning', what: 'no rollout island is working. The learners wait until one joins or resumes' });
  }

  close(): void {
    this.#isClosed = true;
  }

  get #version(): number {
    return policyVersionOf(this.#context.state());
  }

  get #needsValidation(): boolean {
    return needsValidation(this.#context.state(), this.#context.options.settings.evaluation.everyMerges);
  }

  get #groupsPerVersion(): number {
    const { state, options } = this.#context;
    return this.#groupsPerStep * options.settings.outer.innerSteps * Math.max(1, state().islands.training.size);
  }

  get #timeoutMs(): number {
    return Math.max(this.#context.options.settings.leaseMs, STRAGGLER_FACTOR * this.#usualWorkMs);
  }

  #finished(work: Map<string, unknown>, island: string, sinceMs: number): void {
    work.delete(island);
    this.#usualWorkMs += (this.#context.options.nowMs() - sinceMs - this.#usualWorkMs) / 4;
  }

  /** Answers every request that can be answered now: learners first, which makes room in the buffer. */
  #dispatch(): void {
    const { state, peers } = this.#context;
    if (this.#isClosed || state().phase !== 'training') return;
    this.#advanceValidation();
    if (state().phase !== 'training' || state().stopRequested) return;
    this.#buffer.dropStale(this.#version);
    const open = [...this.#requests].filter(
      ([island, { peer }]) => peers.isThere(peer) && islandOf(state().islands, island)?.status === 'training',
    );
    for (const [island, request] of open)
      if (request.peer.role === 'learner' && request.version === this.#version) this.#sendBatch(island, request);
    for (const [island, request] of open)
      if (request.peer.role === 'rollout' && request.version <= this.#version) this.#sendPrompts(island, request);
  }

  #advanceValidation(): void {
    const { state, record, take } = this.#context;
    if (!this.#needsValidation) this.#validation = undefined;
    else if (this.#validation?.version !== this.#version)
      this.#validation = new Validation(this.#version, this.#task.heldOut);
    if (this.#validation?.isComplete !== true) return;
    const result = this.#validation.result(runStepOf(state()), this.#task);
    this.#validation = undefined;
    record(result);
    this.issueReceipts();
    take({ kind: 'rl-validated', version: result.version, runStep: result.runStep, reward: result.reward });
  }

  #sendBatch(island: string, { peer, groups: wanted, version }: Request & { readonly peer: Peer }): void {
    const { nowMs, job } = this.#context.options;
    const validation = this.#validation;
    const groups =
      validation?.toCheck(job.batch, { island, untilMs: nowMs() + this.#timeoutMs }, nowMs()) ??
      (wanted > 0 ? this.#buffer.take(this.#groupsPerStep) : undefined);
    if (groups === undefined || groups.length === 0) return;
    this.#requests.delete(island);
    this.#batches.set(island, { groups, validation, version, sinceMs: nowMs() });
    const batch: RlBatch = { kind: 'rl-batch', purpose: 'train', groups: groups.map(forLearner) };
    if (validation === undefined) return peer.channel.send(batch);
    // Held-out rewards would tell a learner which completions are right.
    const withoutRewards = batch.groups.map((group) => ({
      ...group,
      completions: group.completions.map((completion) => ({ ...completion, reward: 0 })),
    }));
    peer.channel.send({ ...batch, purpose: 'check', groups: withoutRewards });
  }

  #sendPrompts(island: string, { peer, groups, version }: Request & { readonly peer: Peer }): void {
    const { nowMs, job } = this.#context.options;
    const { groupSize, temperature, maxTokens } = this.#task.settings;
    const wanted = Math.min(groups, MAX_GROUPS_PER_REQUEST);
    const holder = { island, untilMs: nowMs() + this.#timeoutMs };
    const heldOut =
      this.#validation?.version === version
        ? this.#validation.toGenerate(Math.min(MAX_GROUPS_PER_REQUEST, wanted * groupSize), holder, nowMs())
        : [];
    const validation = heldOut.length > 0 ? this.#validation : undefined;
    const firstSeed = job.seed * 1_000_003 + this.#cursor;
    const chosen = validation === undefined ? this.#nextPrompts(Math.min(wanted, this.#roomFor(version))) : heldOut;
    if (chosen.length === 0) return;
    const prompts = new Map(chosen.map((prompt) => [this.#nextId++, prompt]));
    this.#requests.delete(island);
    this.#assignments.set(island, { prompts, validation, sinceMs: nowMs() });
    peer.channel.send({
      kind: 'rl-prompts',
      prompts: [...prompts].map(([id, { tokens }], i) => ({
        id,
        tokens: [...tokens],
        seed: (firstSeed + i) % 2 ** 32,
      })),
      ...(validation === undefined ? { completions: groupSize, temperature } : { completions: 1, temperature: 0 }),
      maxTokens,
      stopTokens: [...this.#task.stopTokens],
    });
  }

  /** How many more groups from `version` the learners can use before these are too stale or the run is over. */
  #roomFor(version: number): number {
    const { state, options } = this.#context;
    const { steps, outer } = options.settings;
    const versionsLeft = Math.min(
      version + this.#task.settings.maxStaleness + 1 - this.#version,
      Math.ceil((steps - runStepOf(state())) / outer.innerSteps),
    );
    if (versionsLeft <= 0) return 0;
    const overdueMs = options.nowMs() - this.#timeoutMs;
    let [queued, used] = [this.#buffer.size + this.#scoring, this.#trained];
    for (const { prompts, validation, sinceMs } of this.#assignments.values())
      if (validation === undefined && sinceMs > overdueMs) queued += prompts.size;
    for (const { groups, validation } of this.#batches.values()) if (validation === undefined) used += groups.length;
    // A waiting learner always gets a batch, even if an earlier one was lost with its learner.
    const waiting = [...this.#requests.values()].filter(({ peer, groups }) => peer.role === 'learner' && groups > 0);
    return Math.max(versionsLeft * this.#groupsPerVersion - used, waiting.length * this.#groupsPerStep) - queued;
  }

  /** None while the task loads them. The request then waits. */
  #nextPrompts(count: number): readonly TaskPrompt[] {
    const prompts: TaskPrompt[] = [];
    const loading = count > 0 ? this.#task.loadPrompts?.(this.#cursor, count) : undefined;
    void loading?.then(
      () => this.#dispatch(),
      (error: unknown) => {
        if (!this.#isClosed && this.#context.state().phase === 'training')
          this.#context.take({ kind: 'rl-failed', reason: `the prompts cannot be read: ${String(error)}` });
      },
    );
    while (loading === undefined && prompts.length < count) {
      const prompt = this.#task.trainingPrompt(this.#cursor++);
      if (prompt !== undefined) prompts.push(prompt);
    }
    return prompts;
  }
}

const SAME_VERSION = 'Install the version of Heliotrope that the host has.';
