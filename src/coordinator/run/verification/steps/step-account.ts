/** One island's record of challenges, from which its payment follows. Pure: each function changes the account given. */
import type { StepAccount } from './finding.ts';

/** The work of a period is paid once this many challenges in it, and a few after it, have been settled. */
const PERIOD_CHALLENGES = 32;
/** These keep some payment at stake right after a period ends. */
const LATER_PASSES = 4;
/** An island whose lost and inconclusive checks outnumber its passed ones by this many is no longer merged. */
const MAX_UNVERIFIED_LEAD = 8;
/**
 * This many passed checks excuse one mismatch that looks like rounding. Excusing any inconclusive check would let an
 * island fake a quarter of its steps.
 */
const PASSES_PER_EXCUSE = 3;
/** This many excuse an unanswered check, as after a power cut. An island can evade that share of its checks for free. */
const PASSES_PER_LOST = 24;

/** `lost`: the island did not answer. `skipped`: the host could not recompute it, which is not the island's fault. */
export type Outcome = 'passed' | 'inconclusive' | 'lost' | 'skipped';

export const newAccount = (nowS: number): StepAccount => ({
  ...{ steps: 0, updates: 0, passed: 0, unverified: 0, periodCount: 0, seenAtS: nowS },
  ...{ mergedTokens: 0, releasedTokens: 0, forfeitedTokens: 0, payableTokens: 0, islands: [], periods: [], open: [] },
});

/** @returns the number of a period that begins now, for which the host saves a restore point */
export function ensurePeriod(account: StepAccount): number | undefined {
  if (account.periods.length > 0 && account.periods.at(-1)!.endTokens === undefined) return undefined;
  account.periods.push({ number: account.periodCount, drawn: 0, passed: 0, inconclusive: 0 });
  return account.periodCount++;
}

export function addChallenge(
  account: StepAccount,
  challenge: Omit<StepAccount['open'][number], 'period' | 'isAnswered'>,
): void {
  const period = account.periods.at(-1)!;
  if (challenge.isStep) period.drawn++;
  account.open.push({ ...challenge, period: period.number, isAnswered: false });
}

/** Counts merged work. A period ends only with a merge, so that a restore point precedes all of its work. */
export function addMerged(account: StepAccount, tokens: number): void {
  account.mergedTokens += tokens;
  const period = account.periods.at(-1);
  if (period !== undefined && period.drawn >= PERIOD_CHALLENGES) period.endTokens ??= account.mergedTokens;
}

/** `distance` and `roundingShare` describe an inconclusive gradient (`judge-gradient.ts`). */
export function settle(account: StepAccount, id: string, outcome: Outcome, distance = 0, roundingShare?: number): void {
  const challenge = account.open.find((each) => each.id === id);
  if (challenge === undefined) return;
  account.open = account.open.filter((each) => each !== challenge);
  const period = account.periods.find(({ number }) => number === challenge.period)!;
  // The work that this check stands for: the steps from one challenge to the next.
  const tokens = challenge.forfeitTokens / 2;
  account.rounding ??= { doubtedTokens: 0, costTokens: 0, excusableTokens: 0 };
  account.lost ??= { tokens: 0, excusedTokens: 0 };
  const { rounding, lost } = account;
  if (outcome === 'passed' && challenge.isStep) {
    period.passed++;
    account.passed++;
    rounding.excusableTokens += Math.ceil(tokens / PASSES_PER_EXCUSE);
    lost.excusedTokens += Math.floor(challenge.forfeitTokens / PASSES_PER_LOST);
  }
  if (outcome === 'passed' || outcome === 'skipped') return;
  account.unverified++;
  if (outcome === 'lost') lost.tokens += challenge.forfeitTokens;
  else if (roundingShare === undefined) {
    period.inconclusive++;
    // Leaving out a share s of each step gives a distance of about √s, and this takes back that share of the pay.
    account.forfeitedTokens += Math.round(tokens * Math.min(1, distance ** 2));
  } else {
    rounding.doubtedTokens += Math.round(tokens);
    rounding.costTokens += Math.round(tokens * roundingShare);
    if (rounding.doubtedTokens <= rounding.excusableTokens) return;
  }
  // The next steps are challenged more often.
  account.steps = Math.ceil(account.steps / 2);
}

/** Checks count by the work that they stand for, or the frequent checks of a new island would excuse much later work. */
function chargeUnexcused(account: StepAccount): void {
  if (!account.rounding?.doubtedTokens) return;
  const { doubtedTokens, costTokens, excusableTokens } = account.rounding;
  const excusedTokens = Math.min(doubtedTokens, excusableTokens);
  account.forfeitedTokens += Math.round(costTokens * (1 - excusedTokens / doubtedTokens));
  account.rounding = { doubtedTokens: 0, costTokens: 0, excusableTokens: excusableTokens - excusedTokens };
}

const unexcusedTokens = ({ lost }: StepAccount): number => (lost ? Math.max(0, lost.tokens - lost.excusedTokens) : 0);

export const isEvading = ({ passed, unverified }: StepAccount): boolean => unverified >= passed + MAX_UNVERIFIED_LEAD;

/**
 * Releases the oldest periods whose checks are complete. A period with mostly inconclusive checks is not paid.
 * @param isFinal whether no further work is expected, so that an incomplete period is released too
 * @returns the numbers of the released periods
 */
export function release(account: StepAccount, isFinal: boolean): readonly number[] {
  const released: number[] = [];
  for (let [period, ...later] = account.periods; period !== undefined; [period, ...later] = account.periods) {
    const { number, passed, inconclusive, endTokens } = period;
    const isFollowed = endTokens !== undefined && later.reduce((sum, each) => sum + each.passed, 0) >= LATER_PASSES;
    if (isFinal ? account.open.length > 0 : !isFollowed || account.open.some((each) => each.period === number)) break;
    const tokens = (endTokens ?? account.mergedTokens) - account.releasedTokens;
    // A job's last period may have a single check, which must not outweigh a long record.
    if (inconclusive > passed + Number(account.passed >= PERIOD_CHALLENGES)) account.forfeitedTokens += tokens;
    chargeUnexcused(account);
    account.releasedTokens += tokens;
    account.periods.shift();
    released.push(number);
  }
  if (isFinal && account.periods.length === 0) {
    account.forfeitedTokens += unexcusedTokens(account);
    delete account.lost;
    account.releasedTokens = account.mergedTokens;
    // An island that returns has no payment at stake, so it is challenged as often as a new one.
    account.steps = 0;
  }
  const dueTokens = account.releasedTokens - account.forfeitedTokens - unexcusedTokens(account);
  account.payableTokens = Math.max(account.payableTokens, dueTokens);
  return released;
}

/** A forfeit is taken only from work that has been merged and not yet paid. */
export const forfeitedOf = ({ forfeitedTokens, mergedTokens, payableTokens }: StepAccount): number =>
  Math.min(forfeitedTokens, mergedTokens - payableTokens);
