/**
 * Verifies rented islands by sampled steps (`protocol/step-checks.ts`). It joins these parts:
 *
 * - `step-trail.ts` links every commitment to the global model and to the uploads. A mismatch leaves an update out.
 * - `challenge-rate.ts` decides how often to challenge, and `check-files.ts` stores challenges and answers.
 * - `check-queue.ts` runs `check-answer.ts` on each answer. Only a failed check bans an island.
 * - `step-account.ts` turns the verdicts into payable tokens, and into periods with a restore point each.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type {
  AssignedRound,
  StepChecks,
  StepChecksHost,
  VerifiedIsland,
} from '../../../coordinator/server/work-checks.ts';
import type { EncodedFragment } from '../../../protocol/frame.ts';
import type { IslandMessage } from '../../../protocol/messages.ts';
import {
  ANSWER_PART_BYTES,
  type AnswerPart,
  type Commitment,
  challengeIdOf,
  MAX_OPEN_CHALLENGES,
} from '../../../protocol/step-checks.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { count } from '../../../util/format.ts';
import type { RestorePoints } from '../../checkpoints/restore-points.ts';
import { AnswerParts } from './answer-parts.ts';
import { forfeitOf, stepChallengeChance, updateChallengeChance } from './challenge-rate.ts';
import type { Verdict } from './check-answer.ts';
import type { Challenge, CheckFiles } from './check-files.ts';
import { CheckQueue, type QueuedCheck } from './check-queue.ts';
import type { Finding, StepAccount, StepFindings } from './finding.ts';
import type { SampledModel } from './sampled-model.ts';
import {
  addChallenge,
  addMerged,
  ensurePeriod,
  forfeitedOf,
  isEvading,
  newAccount,
  type Outcome,
  release,
  settle,
} from './step-account.ts';
import type { StepTrail } from './step-trail.ts';

export interface StepVerifierOptions {
  readonly model: SampledModel;
  readonly files: CheckFiles;
  readonly check: (challenge: Challenge, answer: Uint8Array) => Promise<Verdict>;
  readonly rest: () => Promise<void>;
  readonly restorePoints: RestorePoints | undefined;
  readonly chanceOf: (invitation: string) => number | undefined;
  /** The findings of earlier sessions that have a `method`, and a function that saves new ones. */
  readonly findings: StepFindings['islands'];
  readonly keep: (findings: StepFindings) => void;
  /** Uniform in [0, 1), and unpredictable to islands. */
  readonly random: () => number;
  readonly nowS: () => number;
  readonly say: (sentence: string) => void;
}

/** An island that has joined in this session. */
interface Member extends VerifiedIsland {
  readonly trail: StepTrail;
  isConnected: boolean;
  /** The next commitment that is expected. */
  log: string;
  next: number;
  /** Its steps without tokens. */
  emptySteps: number;
  readonly pace: { steps: number; seconds: number; atS: number };
  /** The answers that are arriving on this connection. */
  readonly uploads: AnswerParts;
}

/** The answers that may wait for the host. Beyond this, it skips checks at random, which islands cannot predict. */
const MAX_QUEUED = { bytes: 10e9, checks: 256 };
/** A longer gap between commitments is a pause, not a step. */
const MAX_STEP_S = 600;
/** Steps that claim no tokens, as after an overflow in float16, are challenged only beyond this number and share. */
const FREE_EMPTY_STEPS = { count: 16, share: 0.02 };
/** An island's last, incomplete period is paid once the island has taken no step for this long. */
const ABSENCE_S = 86_400;
/** At the end of the run, answers are awaited until none has made progress for this long. */
const ANSWER_TIMEOUT_S = 150;
const POLL_MS = 100;

export class StepVerifier implements StepChecks {
  readonly #options: StepVerifierOptions;
  readonly #findings: Map<string, Finding>;
  readonly #members = new Map<string, Member>();
  readonly #queue: CheckQueue;
  readonly #tokens = { mergedTokens: 0, recomputedTokens: 0 };
  #host: StepChecksHost | undefined;
  #progressAtS = 0;
  #isFinishing = false;
  /** From the end of the checks until a new round begins. An island that overlaps still commits to steps then. */
  #isOver = false;

  constructor(options: StepVerifierOptions) {
    this.#options = options;
    this.#findings = new Map(Object.entries(structuredClone(options.findings)));
    const { rest, say } = options;
    const onVerdict = this.#onVerdict.bind(this);
    this.#queue = new CheckQueue({ check: (queued) => this.#check(queued), onVerdict, rest, say });
    for (const [key, finding] of this.#findings) this.#undoIfRefuted(key, finding);
    // The previous process may have been killed while it saved the restore point of a new period.
    for (const key of this.#findings.keys())
      for (const { number } of this.#accountOf(key)?.periods ?? [])
        options.restorePoints?.save(restorePointOf(key, number));
  }

  attach(host: StepChecksHost): void {
    this.#host = host;
    for (const [key, { account }] of this.#findings)
      for (const { id, isAnswered } of account?.open ?? []) if (isAnswered) this.#queue.add({ key, id });
  }

  methodOf(key: string): Finding['method'] {
    return this.#findings.get(key)?.method;
  }

  onUnverified(key: string, island: string): void {
    if (this.#findings.has(key)) return;
    this.#findings.set(key, { island, stood: 0, tokens: 0, refuted: null, method: 'none' });
    this.#options.say(`the work of ${island} is not verified: its version of Heliotrope cannot commit to steps`);
    this.#save();
  }

  onJoined(joined: VerifiedIsland): void {
    const { key, island } = joined;
    const { model, nowS } = this.#options;
    const finding = this.#findings.get(key) ?? { island, stood: 0, tokens: 0, refuted: null, method: 'steps' };
    finding.account ??= newAccount(nowS());
    this.#findings.set(key, finding);
    if (finding.refuted !== null) void this.#host!.ban(island, finding.refuted.slice(0, 500));
    const isKnown = finding.account.islands.includes(island);
    const earlier = this.#members.get(island);
    const { [island]: roundSteps, ...others } = finding.account.roundSteps ?? {};
    const fresh = { log: '', next: 0, emptySteps: 0, pace: { steps: 0, seconds: 0, atS: nowS() } };
    const member = earlier?.key === key ? earlier : { ...fresh, trail: model.newTrail(isKnown, roundSteps) };
    this.#members.set(island, {
      ...member,
      ...joined,
      isConnected: true,
      uploads: new AnswerParts(this.#options.files, key),
    });
    if (isKnown && roundSteps === undefined) return;
    if (!isKnown) finding.account.islands.push(island);
    finding.account.roundSteps = others;
    this.#save();
  }

  onLeft(island: string): void {
    const member = this.#members.get(island);
    if (member !== undefined) member.isConnected = false;
  }

  async onPlace(island: string, place: AssignedRound): Promise<void> {
    this.#isOver = false;
    const sampled = await this.#options.model.sampleVersion(place, (indices) => this.#host!.sample(indices));
    this.#members.get(island)?.trail.onPlace(place.version, sampled, place.ranges ?? place.dataLead ?? 0);
  }

  onCommitments(island: string, { log, first, entries }: IslandMessage & { readonly kind: 'commitments' }): void {
    const { member, account } = this.#joined(island) ?? {};
    if (member === undefined || account === undefined) return;
    if (member.log !== log) Object.assign(member, { log, next: first });
    const fresh = entries.slice(Math.max(0, member.next - first));
    const stepsBefore = account.steps;
    let hasChanged = fresh.length > 0 && this.#beginPeriod(member.key, account);
    member.next = Math.max(member.next, first);
    for (const commitment of fresh)
      hasChanged = this.#commit(member, account, commitment, challengeIdOf(log, member.next++)) || hasChanged;
    // Steps that cannot be challenged do not count, or an island could lower its rate by sending many.
    this.#measurePace(member, account, Math.max(0, account.steps - stepsBefore));
    // A challenge is on disk before the island learns of it.
    if (hasChanged) this.#save();
    this.#sendChallenges(island);
  }

  /** @returns whether the commitment is challenged */
  #commit(member: Member, account: StepAccount, commitment: Commitment, id: string): boolean {
    const { model, files, random, chanceOf } = this.#options;
    const { key, island, shard, invitation, trail, pace } = member;
    const isStep = commitment.kind === 'step';
    if (!isStep) trail.addUpdate(commitment);
    else if (!trail.addStep(commitment, model.objectionTo(commitment))) return false;
    const isEmpty = isStep && commitment.tokens === 0;
    if (isEmpty && member.emptySteps++ < FREE_EMPTY_STEPS.count + FREE_EMPTY_STEPS.share * account.steps) return false;
    const stepChance = stepChallengeChance({
      ...model.terms,
      steps: account.steps,
      stepS: pace.seconds / Math.max(1, pace.steps),
      providerChance: chanceOf(invitation)!,
    });
    const chance = isStep ? stepChance : updateChallengeChance(account.updates);
    account[isStep ? 'steps' : 'updates']++;
    if (this.#isFinishing || this.#isOver) return false;
    if (random() >= chance || account.open.some((each) => each.id === id)) return false;
    const start = model.storedOf(trail.versionOf(commitment.version));
    files.write({ id, key, island, shard, commitment, ...(start && { start }) });
    const claimedTokens = isStep && !isEmpty ? commitment.tokens : model.tokensPerStep;
    const forfeitTokens = forfeitOf(stepChance, Math.min(claimedTokens, model.tokensPerStep));
    addChallenge(account, { id, island, forfeitTokens, isStep });
    const unanswered = this.#unansweredOf(island);
    if (unanswered.length > MAX_OPEN_CHALLENGES)
      this.#lose(key, unanswered[0]!, 'it is too far behind with its answers');
    return true;
  }

  #measurePace({ pace }: Member, account: StepAccount, steps: number): void {
    const nowS = this.#options.nowS();
    if (steps === 0) return;
    account.seenAtS = nowS;
    pace.seconds += Math.min(MAX_STEP_S, Math.max(0, nowS - pace.atS));
    Object.assign(pace, { steps: pace.steps + steps, atS: nowS });
  }

  onUnanswerable(island: string, id: string): void {
    if (!this.#unansweredOf(island).includes(id)) return;
    this.#lose(this.#members.get(island)!.key, id, 'it has lost the answer, as in a crash');
    this.#save();
    this.#sendChallenges(island);
  }

  acceptsAnswer(island: string, { id, index, bytes }: AnswerPart): boolean {
    const fits = bytes <= this.#options.model.maxAnswerBytes && index * ANSWER_PART_BYTES < bytes;
    return fits && this.#unansweredOf(island).includes(id);
  }

  async onAnswerPart(island: string, part: AnswerPart, payload: Uint8Array): Promise<void> {
    if (!this.acceptsAnswer(island, part)) return;
    const [{ id }, member] = [part, this.#members.get(island)!];
    const { key } = member;
    this.#progressAtS = this.#options.nowS();
    const isWritten = await member.uploads.add(part, payload);
    if (isWritten === undefined) return;
    if (!this.#unansweredOf(island).includes(id)) return;
    if (isWritten) {
      this.#accountOf(key)!.open.find((each) => each.id === id)!.isAnswered = true;
      this.#queue.add({ key, id });
      this.#limitQueue();
    } else {
      this.#options.say(`the host could not store an answer of ${member.island}, so that check is skipped`);
      this.#settle(key, id, 'skipped');
    }
    this.#save();
    this.#sendChallenges(island);
  }

  inspect(island: string, claims: Parameters<StepChecks['inspect']>[1], update: EncodedFragment): string | undefined {
    const { member, account } = this.#joined(island) ?? {};
    if (member === undefined || account === undefined) return 'its work has failed verification';
    if (isEvading(account)) return 'most checks of its work were unanswered or inconclusive';
    this.#beginPeriod(member.key, account);
    const fault = member.trail.inspect({ ...claims, ...this.#options.model.sampleUpdate(update) });
    return fault && `its work is verified, and ${fault}`;
  }

  onMerged(contributions: readonly { island: string; key: string; steps: number; tokens: number }[]): void {
    for (const { island, key, steps, tokens } of contributions) {
      const account = this.#accountOf(key);
      if (account === undefined) continue;
      this.#members.get(island)?.trail.onMerged(steps, tokens);
      this.#tokens.mergedTokens += tokens;
      addMerged(account, tokens);
      this.#beginPeriod(key, account);
    }
    const hasReleased = this.#release();
    if (hasReleased || contributions.some(({ key }) => this.#findings.has(key))) this.#save();
  }

  /** Called when the run ends. Waits for the answers of connected islands and for all checks, and releases the rest. */
  async finish(signal?: AbortSignal): Promise<void> {
    const { nowS, say } = this.#options;
    const keys = [...this.#findings.keys()].filter((key) => this.#accountOf(key) !== undefined);
    if (keys.length === 0) return;
    [this.#isFinishing, this.#progressAtS] = [true, nowS()];
    const pending = keys.reduce((sum, key) => sum + this.#accountOf(key)!.open.length, 0);
    if (pending > 0) say(`verifying the last work of rented islands: ${count(pending, 'check')} to go`);
    const isAnswering = (): boolean =>
      nowS() - this.#progressAtS < ANSWER_TIMEOUT_S &&
      [...this.#members.values()].some(
        ({ island, isConnected }) => isConnected && this.#unansweredOf(island).length > 0,
      );
    while (signal?.aborted !== true && (this.#queue.length > 0 || isAnswering())) await sleep(POLL_MS);
    this.#isFinishing = false;
    if (signal?.aborted === true) return;
    this.#isOver = true;
    // A crash of the host between a merge and the next save would leave that merge uncounted.
    const merged = await this.#host!.mergedTokens();
    for (const key of keys) {
      const account = this.#accountOf(key);
      if (account === undefined) continue;
      for (const { id, isAnswered } of account.open)
        if (!isAnswered) this.#lose(key, id, 'the run ended before it answered');
      account.mergedTokens = Math.max(account.mergedTokens, merged.get(key) ?? 0);
    }
    this.#release(true);
    this.#save();
  }

  /** Call once no more commitments can arrive. */
  async close(): Promise<void> {
    for (const { island, key, trail } of this.#members.values()) {
      const account = this.#accountOf(key);
      if (account !== undefined && Number.isSafeInteger(trail.roundSteps))
        account.roundSteps = { ...account.roundSteps, [island]: trail.roundSteps };
    }
    // Without this record, the next session continues as after a crash.
    if (this.#members.size > 0) orUndefined(() => this.#save());
    await this.#queue.close();
  }

  #limitQueue(): void {
    const { model, random } = this.#options;
    if (this.#queue.length <= Math.min(MAX_QUEUED.checks, MAX_QUEUED.bytes / model.terms.answerBytes)) return;
    const dropped = this.#queue.dropOne(random());
    if (dropped !== undefined && this.#accountOf(dropped.key) !== undefined)
      this.#settle(dropped.key, dropped.id, 'skipped');
  }

  async #check(queued: QueuedCheck): Promise<Verdict | undefined> {
    const { files, check } = this.#options;
    if (this.#accountOf(queued.key) === undefined) return undefined;
    const challenge = files.read(queued);
    if (challenge === undefined) throw new Error(`the file of challenge ${queued.id} is missing`);
    return check(challenge, await files.readAnswer(queued));
  }

  async #onVerdict({ key, id }: QueuedCheck, verdict: Verdict | 'skipped'): Promise<void> {
    const finding = this.#findings.get(key)!;
    const { outcome, why, tokens = 0 } = verdict === 'skipped' ? { outcome: verdict, why: '', tokens: 0 } : verdict;
    this.#tokens.recomputedTokens += tokens;
    if (outcome === 'false') return this.#refute(key, id, why!);
    if (outcome === 'passed') Object.assign(finding, { stood: finding.stood + 1, tokens: finding.tokens + tokens });
    if (outcome === 'inconclusive') this.#options.say(`a check of ${finding.island} is inconclusive: ${why}`);
    if (outcome === 'lost') this.#lose(key, id, why!);
    else this.#settle(key, id, outcome, verdict === 'skipped' ? undefined : verdict.distance);
    this.#release();
    this.#save();
  }

  async #refute(key: string, id: string, why: string): Promise<void> {
    const { files, restorePoints, say } = this.#options;
    const [finding, account] = [this.#findings.get(key)!, this.#accountOf(key)!];
    const reason = `False work: ${why}. The host keeps its signed commitment and answer as ${await files.keepAsEvidence({ key, id })}.`;
    for (const open of account.open.splice(0)) files.remove({ key, id: open.id });
    finding.refuted = reason;
    // The oldest period stays if it has merged work, which a restart must still undo.
    const unused = account.periods.splice(account.mergedTokens > account.releasedTokens ? 1 : 0);
    this.#save();
    say(`${finding.island} is not paid for any work that is still held. ${reason}`);
    for (const island of account.islands) await this.#host!.ban(island, reason.slice(0, 500));
    for (const { number } of unused) restorePoints?.drop(restorePointOf(key, number));
    this.#undoIfRefuted(key, finding);
  }

  /** Does nothing once the run has returned to that restore point. */
  #undoIfRefuted(key: string, { island, refuted, account }: Finding): void {
    const period = refuted === null ? undefined : account?.periods[0];
    if (period !== undefined)
      this.#options.restorePoints?.rollBack(
        restorePointOf(key, period.number),
        `the work of ${island} failed verification`,
      );
  }

  #lose(key: string, id: string, why: string): void {
    const { forfeitTokens } = this.#accountOf(key)!.open.find((each) => each.id === id)!;
    this.#options.say(`${this.#findings.get(key)!.island} is not paid for ${count(forfeitTokens, 'token')}: ${why}`);
    this.#settle(key, id, 'lost');
  }

  #settle(key: string, id: string, outcome: Outcome, distance?: number): void {
    settle(this.#accountOf(key)!, id, outcome, distance);
    this.#options.files.remove({ key, id });
  }

  #beginPeriod(key: string, account: StepAccount): boolean {
    const number = ensurePeriod(account);
    if (number !== undefined) this.#options.restorePoints?.save(restorePointOf(key, number));
    return number !== undefined;
  }

  /** @returns whether any period was released */
  #release(isRunOver = false): boolean {
    const { nowS, restorePoints } = this.#options;
    const released = [...this.#findings.keys()].flatMap((key) => {
      const account = this.#accountOf(key);
      if (account === undefined) return [];
      const isAway = nowS() - account.seenAtS > ABSENCE_S;
      return release(account, isRunOver || isAway).map((number) => restorePointOf(key, number));
    });
    for (const point of released) restorePoints?.drop(point);
    return released.length > 0;
  }

  /** Undefined for an island that is not verified by steps, or has failed. */
  #accountOf(key: string): StepAccount | undefined {
    const finding = this.#findings.get(key);
    return finding?.refuted === null ? finding.account : undefined;
  }

  #joined(island: string): { readonly member: Member; readonly account: StepAccount } | undefined {
    const member = this.#members.get(island);
    const account = member && this.#accountOf(member.key);
    return account && { member: member!, account };
  }

  #unansweredOf(island: string): string[] {
    const open = this.#joined(island)?.account.open ?? [];
    return open.flatMap((each) => (each.island === island && !each.isAnswered ? [each.id] : []));
  }

  #sendChallenges(island: string): void {
    const [{ log, next }, open] = [this.#members.get(island)!, this.#unansweredOf(island)];
    this.#host!.send(island, { kind: 'challenges', open, ...(log !== '' && { settled: { log, count: next } }) });
  }

  #save(): void {
    for (const finding of this.#findings.values()) {
      const { account } = finding;
      if (account === undefined) continue;
      const { payableTokens, open } = account;
      Object.assign(finding, { payableTokens, forfeitedTokens: forfeitedOf(account), pending: open.length });
    }
    this.#options.keep({ islands: Object.fromEntries(this.#findings), ...this.#tokens });
  }
}

const restorePointOf = (key: string, period: number): string => `${key}-${period}`;
