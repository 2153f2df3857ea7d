/** The stored findings of a run's islands: applies verdicts to their accounts, and keeps a restore point per period. */
import { count } from '../../../../util/format.ts';
import type { RestorePoints } from '../../checkpoints/restore-points.ts';
import type { Verdict } from './check-answer.ts';
import type { CheckFiles } from './check-files.ts';
import type { Finding, StepAccount, StepFindings } from './finding.ts';
import { addMerged, ensurePeriod, forfeitedOf, newAccount, type Outcome, release, settle } from './step-account.ts';

export interface StepLedgerOptions {
  readonly files: CheckFiles;
  readonly restorePoints: RestorePoints | undefined;
  /** The findings of earlier sessions, and a function that saves new ones. */
  readonly findings: StepFindings['islands'];
  readonly keep: (findings: StepFindings) => void;
  readonly nowS: () => number;
  readonly say: (sentence: string) => void;
}

type Ban = (island: string, reason: string) => Promise<unknown>;

/** An island's last, incomplete period is paid once the island has taken no step for this long. */
const ABSENCE_S = 86_400;

export class StepLedger {
  readonly #options: StepLedgerOptions;
  readonly #ban: Ban;
  readonly #findings: Map<string, Finding>;
  readonly #tokens = { mergedTokens: 0, recomputedTokens: 0 };

  constructor(options: StepLedgerOptions, ban: Ban) {
    this.#options = options;
    this.#ban = ban;
    this.#findings = new Map(Object.entries(structuredClone(options.findings)));
    for (const [key, finding] of this.#findings) this.#undoIfRefuted(key, finding);
    // The previous process may have been killed while it saved the restore point of a new period.
    for (const [key, { periods }] of this.accounts)
      for (const { number } of periods) options.restorePoints?.save(restorePointOf(key, number));
  }

  /** The keys and accounts of the islands that are verified by steps, and have not failed. */
  get accounts(): readonly (readonly [string, StepAccount])[] {
    return [...this.#findings.keys()].flatMap((key) => {
      const account = this.accountOf(key);
      return account === undefined ? [] : [[key, account] as const];
    });
  }

  accountOf(key: string): StepAccount | undefined {
    const finding = this.#findings.get(key);
    return finding?.refuted === null ? finding.account : undefined;
  }

  findingOf(key: string): Finding | undefined {
    return this.#findings.get(key);
  }

  /** The account of an island that joins. An island whose key has failed before is banned again. */
  open(key: string, island: string): StepAccount {
    const finding = this.#findings.get(key) ?? { island, stood: 0, tokens: 0, refuted: null };
    finding.method = 'steps';
    finding.account ??= newAccount(this.#options.nowS());
    this.#findings.set(key, finding);
    if (finding.refuted !== null) void this.#ban(island, finding.refuted);
    return finding.account;
  }

  addMerged(key: string, account: StepAccount, tokens: number): void {
    this.#tokens.mergedTokens += tokens;
    addMerged(account, tokens);
    this.beginPeriod(key, account);
  }

  async addVerdict(key: string, id: string, verdict: Verdict | 'skipped'): Promise<void> {
    const finding = this.#findings.get(key)!;
    const { outcome, why, tokens = 0 } = verdict === 'skipped' ? { outcome: verdict, why: '', tokens: 0 } : verdict;
    this.#tokens.recomputedTokens += tokens;
    if (outcome === 'false') return this.#refute(key, id, why!);
    if (outcome === 'passed') Object.assign(finding, { stood: finding.stood + 1, tokens: finding.tokens + tokens });
    if (outcome === 'inconclusive') this.#options.say(`a check of ${finding.island} is inconclusive: ${why}`);
    if (outcome === 'lost') this.lose(key, id, why!);
    else this.settle(key, id, outcome, verdict === 'skipped' ? undefined : verdict);
    this.release();
    this.save();
  }

  async #refute(key: string, id: string, why: string): Promise<void> {
    const { files, restorePoints, say } = this.#options;
    const [finding, account] = [this.#findings.get(key)!, this.accountOf(key)!];
    const reason = `False work: ${why}. The host keeps its signed commitment and answer as ${await files.keepAsEvidence({ key, id })}.`;
    for (const open of account.open.splice(0)) files.remove({ key, id: open.id });
    finding.refuted = reason;
    // The oldest period stays if it has merged work, which a restart must still undo.
    const unused = account.periods.splice(account.mergedTokens > account.releasedTokens ? 1 : 0);
    this.save();
    say(`${finding.island} is not paid for any work that is still held. ${reason}`);
    for (const island of account.islands) await this.#ban(island, reason);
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

  /**
   * Continues the open checks of an earlier session. After a failover, the accounts and the files are copies from the
   * last seconds of the failed host. What it received after them is gone, which must not cost an island pay.
   */
  resumeChallenges(): void {
    const { files, say } = this.#options;
    const all = this.accounts.flatMap(([key, { open }]) => open.map((challenge) => ({ key, challenge })));
    if (files.isReplica) {
      for (const { key, challenge } of all) {
        // An answer that was not copied in time is asked for again.
        challenge.isAnswered &&= files.has({ key, id: challenge.id }, 'answer');
        challenge.isInherited = true;
      }
      if (all.length > 0) this.save();
      files.adoptReplica();
    }
    const missing = all.filter(({ key, challenge: { id } }) => !files.has({ key, id }));
    if (missing.length === 0) return;
    for (const { key, challenge } of missing) this.settle(key, challenge.id, 'skipped');
    const checks = count(missing.length, 'pending check');
    say(`some rented work is paid unchecked: this host lacks the files of ${checks}, as after a failover`);
  }

  /** Settles a challenge that the island has not answered, and never will. */
  miss(key: string, id: string, why: string): void {
    if (this.accountOf(key)!.open.find((each) => each.id === id)!.isInherited !== true) return this.lose(key, id, why);
    this.#options.say(`a check of ${this.#findings.get(key)!.island} is skipped: its answer was lost in a failover`);
    this.settle(key, id, 'skipped');
  }

  lose(key: string, id: string, why: string): void {
    const { forfeitTokens } = this.accountOf(key)!.open.find((each) => each.id === id)!;
    const [{ island }, tokens] = [this.#findings.get(key)!, count(forfeitTokens, 'token')];
    this.#options.say(`${island} is not paid for ${tokens}, unless its other checks excuse it: ${why}`);
    this.settle(key, id, 'lost');
  }

  settle(key: string, id: string, outcome: Outcome, verdict?: Verdict): void {
    settle(this.accountOf(key)!, id, outcome, verdict?.distance, verdict?.roundingShare);
    this.#options.files.remove({ key, id });
  }

  beginPeriod(key: string, account: StepAccount): boolean {
    const number = ensurePeriod(account);
    if (number !== undefined) this.#options.restorePoints?.save(restorePointOf(key, number));
    return number !== undefined;
  }

  /** @returns whether any period was released */
  release(isRunOver = false): boolean {
    const { nowS, restorePoints } = this.#options;
    const released = this.accounts.flatMap(([key, account]) => {
      const isAway = nowS() - account.seenAtS > ABSENCE_S;
      return release(account, isRunOver || isAway).map((number) => restorePointOf(key, number));
    });
    for (const point of released) restorePoints?.drop(point);
    return released.length > 0;
  }

  save(): void {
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
