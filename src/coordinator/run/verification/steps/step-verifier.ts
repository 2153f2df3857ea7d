/**
 * Verifies rented islands by sampled steps (`protocol/step-checks.ts`). It joins these parts:
 *
 * - `step-trail.ts` links every commitment to the global model and to the uploads. A mismatch leaves an update out.
 * - `challenger.ts` draws the commitments to challenge, and `check-files.ts` stores challenges and answers.
 * - `check-queue.ts` runs `check-answer.ts` on each answer. Only a failed check bans an island.
 * - `step-ledger.ts` turns the verdicts into payable tokens, and into periods with a restore point each.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { EncodedFragment } from '../../../../exchange/protocol/frame.ts';
import type { IslandMessage } from '../../../../exchange/protocol/messages.ts';
import {
  ANSWER_PART_BYTES,
  type AnswerPart,
  type Commitment,
  MAX_OPEN_CHALLENGES,
} from '../../../../exchange/protocol/step-checks.ts';
import { orUndefined } from '../../../../util/attempt.ts';
import { count } from '../../../../util/format.ts';
import type { AssignedRound, StepChecks, StepChecksHost, VerifiedIsland } from '../../../server/work-checks.ts';
import { AnswerParts } from './answer-parts.ts';
import { Challenger, type ChallengerOptions } from './challenger.ts';
import type { Verdict } from './check-answer.ts';
import type { Challenge } from './check-files.ts';
import { CheckQueue, type CheckQueueOptions, type QueuedCheck } from './check-queue.ts';
import type { StepAccount } from './finding.ts';
import { addChallenge, isEvading } from './step-account.ts';
import { StepLedger, type StepLedgerOptions } from './step-ledger.ts';

export interface StepVerifierOptions extends StepLedgerOptions, ChallengerOptions {
  readonly check: (challenge: Challenge, answer: Uint8Array) => Promise<Verdict>;
  readonly rest: () => Promise<void>;
  readonly onUnable?: CheckQueueOptions['onUnable'];
  readonly chanceOf: (invitation: string) => number | undefined;
}

/** An island that has joined in this session. */
interface Member extends VerifiedIsland {
  readonly challenger: Challenger;
  isConnected: boolean;
  /** The answers that are arriving on this connection. */
  readonly uploads: AnswerParts;
}

/** The answers that may wait for the host. Beyond this, it skips checks at random, which islands cannot predict. */
const MAX_QUEUED = { bytes: 10e9, checks: 256 };
/** At the end of the run, answers are awaited until none has made progress for this long. */
const ANSWER_TIMEOUT_S = 150;
const POLL_MS = 100;

export class StepVerifier implements StepChecks {
  readonly #options: StepVerifierOptions;
  readonly #ledger: StepLedger;
  readonly #members = new Map<string, Member>();
  readonly #queue: CheckQueue;
  readonly #startedAtS: number;
  #host: StepChecksHost | undefined;
  #progressAtS = 0;
  #isFinishing = false;
  /** From the end of the checks until a new round begins. An island that overlaps still commits to steps then. */
  #isOver = false;

  constructor(options: StepVerifierOptions) {
    this.#options = options;
    this.#startedAtS = options.nowS();
    this.#ledger = new StepLedger(options, (island, reason) => this.#host!.ban(island, reason.slice(0, 500)));
    this.#queue = new CheckQueue({
      check: (queued) => this.#check(queued),
      onVerdict: ({ key, id }, verdict) => this.#ledger.addVerdict(key, id, verdict),
      rest: options.rest,
      say: options.say,
      onUnable: options.onUnable,
    });
  }

  attach(host: StepChecksHost): void {
    this.#host = host;
    this.#ledger.resumeChallenges();
    for (const [key, { open }] of this.#ledger.accounts)
      for (const { id, isAnswered } of open) if (isAnswered) this.#queue.add({ key, id });
  }

  isExempt(key: string): boolean {
    return this.#ledger.findingOf(key)?.method === 'none';
  }

  onJoined(joined: VerifiedIsland): void {
    const { key, island } = joined;
    const { model, files } = this.#options;
    const account = this.#ledger.open(key, island);
    const isKnown = account.islands.includes(island);
    const earlier = this.#members.get(island);
    const { [island]: roundSteps, ...others } = account.roundSteps ?? {};
    const challenger =
      earlier?.key === key ? earlier.challenger : new Challenger(model.newTrail(isKnown, roundSteps), this.#options);
    this.#members.set(island, { ...joined, challenger, isConnected: true, uploads: new AnswerParts(files, key) });
    if (isKnown && roundSteps === undefined) return;
    if (!isKnown) account.islands.push(island);
    account.roundSteps = others;
    this.#ledger.save();
  }

  onLeft(island: string): void {
    const member = this.#members.get(island);
    if (member !== undefined) member.isConnected = false;
  }

  async onPlace(island: string, place: AssignedRound): Promise<void> {
    this.#isOver = false;
    const sampled = await this.#options.model.sampleVersion(place, (indices) => this.#host!.sample(indices));
    this.#members.get(island)?.challenger.trail.onPlace(place.version, sampled, place.ranges ?? place.dataLead ?? 0);
  }

  onCommitments(island: string, message: IslandMessage & { readonly kind: 'commitments' }): void {
    const { member, account } = this.#joined(island) ?? {};
    if (member === undefined || account === undefined) return;
    const fresh = member.challenger.receive(message);
    const stepsBefore = account.steps;
    let hasChanged = fresh.size > 0 && this.#ledger.beginPeriod(member.key, account);
    for (const [id, commitment] of fresh) hasChanged = this.#commit(member, account, commitment, id) || hasChanged;
    // Steps that cannot be challenged do not count, or an island could lower its rate by sending many.
    member.challenger.measurePace(account, Math.max(0, account.steps - stepsBefore));
    // A challenge is on disk before the island learns of it.
    if (hasChanged) this.#ledger.save();
    this.#sendChallenges(island);
  }

  /** @returns whether the commitment is challenged */
  #commit(member: Member, account: StepAccount, commitment: Commitment, id: string): boolean {
    const { model, files, chanceOf } = this.#options;
    const { key, island, shard, invitation, challenger } = member;
    const forfeitTokens = challenger.draw(commitment, account, chanceOf(invitation)!);
    if (forfeitTokens === undefined || this.#isFinishing || this.#isOver) return false;
    if (account.open.some((each) => each.id === id)) return false;
    const start = model.storedOf(challenger.trail.versionOf(commitment.version));
    files.write({ id, key, island, shard, commitment, ...(start && { start }) });
    addChallenge(account, { id, island, forfeitTokens, isStep: commitment.kind === 'step' });
    const unanswered = this.#unansweredOf(island);
    if (unanswered.length > MAX_OPEN_CHALLENGES)
      this.#ledger.lose(key, unanswered[0]!, 'it is too far behind with its answers');
    return true;
  }

  onUnanswerable(island: string, id: string): void {
    if (!this.#unansweredOf(island).includes(id)) return;
    this.#ledger.miss(this.#members.get(island)!.key, id, 'it has lost the answer, as in a crash');
    this.#ledger.save();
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
      this.#ledger.accountOf(key)!.open.find((each) => each.id === id)!.isAnswered = true;
      this.#queue.add({ key, id });
      this.#limitQueue();
    } else {
      this.#options.say(`the host could not store an answer of ${member.island}, so that check is skipped`);
      this.#ledger.settle(key, id, 'skipped');
    }
    this.#ledger.save();
    this.#sendChallenges(island);
  }

  inspect(island: string, claims: Parameters<StepChecks['inspect']>[1], update: EncodedFragment): string | undefined {
    const { member, account } = this.#joined(island) ?? {};
    if (member === undefined || account === undefined) return 'its work has failed verification';
    if (isEvading(account)) return 'most checks of its work were unanswered or inconclusive';
    this.#ledger.beginPeriod(member.key, account);
    const fault = member.challenger.trail.inspect({ ...claims, ...this.#options.model.sampleUpdate(update) });
    return fault && `its work is verified, and ${fault}`;
  }

  onMerged(contributions: readonly { island: string; key: string; steps: number; tokens: number }[]): void {
    for (const { island, key, steps, tokens } of contributions) {
      const account = this.#ledger.accountOf(key);
      if (account === undefined) continue;
      this.#members.get(island)?.challenger.trail.onMerged(steps, tokens);
      this.#ledger.addMerged(key, account, tokens);
    }
    const hasReleased = this.#ledger.release();
    if (hasReleased || contributions.some(({ key }) => this.#ledger.findingOf(key) !== undefined)) this.#ledger.save();
  }

  /** Called when the run ends. Waits for the answers of connected islands and for all checks, and releases the rest. */
  async finish(signal?: AbortSignal): Promise<void> {
    const { nowS, say } = this.#options;
    const { accounts } = this.#ledger;
    if (accounts.length === 0) return;
    [this.#isFinishing, this.#progressAtS] = [true, nowS()];
    const pending = accounts.reduce((sum, [, { open }]) => sum + open.length, 0);
    if (pending > 0) say(`verifying the last work of rented machines: ${count(pending, 'check')} to go`);
    while (signal?.aborted !== true && (this.#queue.length > 0 || this.#expectsAnswer())) await sleep(POLL_MS);
    this.#isFinishing = false;
    if (signal?.aborted === true) return;
    this.#isOver = true;
    // A crash of the host between a merge and the next save would leave that merge uncounted.
    const merged = await this.#host!.mergedTokens();
    for (const [key, account] of this.#ledger.accounts) {
      for (const { id, isAnswered } of account.open)
        if (!isAnswered) this.#ledger.miss(key, id, 'the run ended before it answered');
      account.mergedTokens = Math.max(account.mergedTokens, merged.get(key) ?? 0);
    }
    this.#ledger.release(true);
    this.#ledger.save();
  }

  /** Call once no more commitments can arrive. */
  async close(): Promise<void> {
    for (const { island, key, challenger } of this.#members.values()) {
      const { trail } = challenger;
      const account = this.#ledger.accountOf(key);
      if (account !== undefined && Number.isSafeInteger(trail.roundSteps))
        account.roundSteps = { ...account.roundSteps, [island]: trail.roundSteps };
    }
    // Without this record, the next session continues as after a crash.
    if (this.#members.size > 0) orUndefined(() => this.#ledger.save());
    await this.#queue.close();
  }

  #expectsAnswer(): boolean {
    const nowS = this.#options.nowS();
    if (nowS - this.#progressAtS >= ANSWER_TIMEOUT_S) return false;
    // After a restart of the host, islands need time to reconnect.
    const mayReturn = nowS - this.#startedAtS < ANSWER_TIMEOUT_S;
    return this.#ledger.accounts.some(([, { open }]) =>
      open.some(({ island, isAnswered }) => !isAnswered && (this.#members.get(island)?.isConnected ?? mayReturn)),
    );
  }

  #limitQueue(): void {
    const { model, random } = this.#options;
    if (this.#queue.length <= Math.min(MAX_QUEUED.checks, MAX_QUEUED.bytes / model.terms.answerBytes)) return;
    const dropped = this.#queue.dropOne(random());
    if (dropped !== undefined && this.#ledger.accountOf(dropped.key) !== undefined)
      this.#ledger.settle(dropped.key, dropped.id, 'skipped');
  }

  async #check(queued: QueuedCheck): Promise<Verdict | undefined> {
    const { files, check } = this.#options;
    if (this.#ledger.accountOf(queued.key) === undefined) return undefined;
    const challenge = files.read(queued);
    if (challenge === undefined) throw new Error(`the file of challenge ${queued.id} is missing`);
    return check(challenge, await files.readAnswer(queued));
  }

  #joined(island: string): { readonly member: Member; readonly account: StepAccount } | undefined {
    const member = this.#members.get(island);
    const account = member && this.#ledger.accountOf(member.key);
    return account && { member: member!, account };
  }

  #unansweredOf(island: string): string[] {
    const open = this.#joined(island)?.account.open ?? [];
    return open.flatMap((each) => (each.island === island && !each.isAnswered ? [each.id] : []));
  }

  #sendChallenges(island: string): void {
    const settled = this.#members.get(island)!.challenger.received;
    this.#host!.send(island, { kind: 'challenges', open: this.#unansweredOf(island), ...(settled && { settled }) });
  }
}
