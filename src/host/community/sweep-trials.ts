/** Interactions between a sweep's trials: better ones stop a poor one, and an ended one passes on its budget. */
import { formatCredits } from '../../market/core/ledger/money.ts';
import { percent } from '../../util/format.ts';
import { type Budgets, transferOf } from './budgets.ts';
import type { JobRecord } from './job-record.ts';
import type { JobStore } from './job-store.ts';
import { type Point, rankingOf, rungsAt } from './successive-halving.ts';

/** Ranks a trial if this validation is its first at or after a rung, and asks its host to stop it if it is poor. */
export async function judgeTrial(store: JobStore, id: string, step: number, loss: number): Promise<void> {
  const { trial, plan, outcome } = (await store.find(id)) ?? {};
  if (trial?.earlyStopping !== true || !trial.isManaged || outcome !== null || !plan) return;
  const point = { fraction: step / plan.steps, loss };
  const rungs = rungsAt(point.fraction);
  if (rungs <= trial.rungs) return;
  const others = (await store.trialsOf(trial.sweep)).filter(
    (job) => job.id !== id && job.plan !== null && !['failed', 'cancelled'].includes(job.outcome?.state ?? ''),
  );
  const curveOf = async (job: JobRecord): Promise<Point[]> =>
    (await store.validations(job.id)).map((each) => ({
      fraction: each.step / job.plan!.steps,
      loss: each.validationLoss,
    }));
  const { rank, of, continues } = rankingOf(point, await Promise.all(others.map(curveOf)));
  // Curves can cross, and a sweep must not stop its last trial.
  const stops = !continues && others.some((job) => job.outcome === null || job.outcome.state === 'succeeded');
  if (of > 1)
    await store.log(
      id,
      'info',
      `After ${percent(point.fraction)} of its steps, the trial ranks ${rank} of the ${of} that have come this far, and ${stops ? 'stops' : 'continues'}.`,
    );
  await store.update(id, (now) => ({
    trial: { ...now.trial!, rungs },
    ...(stops && now.outcome === null && { outcome: { state: 'stopped', reason: 'pruned' } }),
  }));
}

const isUnfinished = ({ outcome }: JobRecord): boolean => outcome === null;
const needsBudget = ({ stage, outcome, deadlineS }: JobRecord): boolean =>
  stage === 'ended' && outcome?.reason === 'budget' && deadlineS > Date.now() / 1000;

/**
 * Moves the unspent budget of a settled trial to the others, so that their sum stays the sweep's budget. The best trial
 * that ran out of credits gets all of it, and continues. Otherwise, the unfinished trials share it.
 *
 * The caller holds the tenant's lock, and repeats the call after a crash. Each recipient records its grant for that.
 */
export async function passOnBudget(store: JobStore, budgets: Budgets, donor: JobRecord): Promise<void> {
  const { id, trial, budgetMicro, spentMicro, fundedMicro, outcome } = donor;
  if (trial?.isManaged !== true || budgetMicro === null) return;
  // A trial that continued ends again, with another budget.
  const grant = `${trial.index}:${budgetMicro}`;
  const others = (await store.trialsOf(trial.sweep)).filter((job) => job.id !== id);
  const open = others.filter((job) => job.trial!.isManaged && job.trial!.grants[grant] === undefined);
  const lossOf = ({ progress }: JobRecord): number => progress.validationLoss ?? Number.MAX_VALUE;
  // Two trials without credits would pass the last of them back and forth.
  const stopped = outcome?.reason === 'budget' ? [] : open.filter(needsBudget).sort((a, b) => lossOf(a) - lossOf(b));
  const recipients = stopped.length > 0 ? stopped.slice(0, 1) : open.filter(isUnfinished);
  // Withheld credits stay with the trial, since their provider may win a dispute.
  const refundedMicro = budgetMicro - Math.max(spentMicro, fundedMicro);
  let givenMicro = others.reduce((sum, job) => sum + (job.trial!.grants[grant] ?? 0), 0);
  for (const [i, recipient] of recipients.entries()) {
    const amountMicro = Math.floor((refundedMicro - givenMicro) / (recipients.length - i));
    if (amountMicro > 0 && (await give(store, budgets, recipient, grant, amountMicro))) givenMicro += amountMicro;
  }
  if (givenMicro === 0) return;
  await store.update(id, () => ({ budgetMicro: budgetMicro - givenMicro }));
  await store.log(id, 'info', `The other trials get the remaining ${formatCredits(givenMicro)} credits.`);
}

/** @returns whether the trial has received the credits */
async function give(store: JobStore, budgets: Budgets, to: JobRecord, grant: string, micro: number): Promise<boolean> {
  const job = await budgets.complete(to);
  const budgetMicro = job.budgetMicro! + micro;
  const missingMicro = budgetMicro - job.fundedMicro;
  if (missingMicro <= 0 || missingMicro > (await budgets.available(job.payer))) return false;
  const changed = await store.update(job.id, (now) =>
    now.trial!.isManaged && (isUnfinished(now) || needsBudget(now))
      ? {
          ...(needsBudget(now) && { stage: 'queued', outcome: null, endedAtS: null, settleAtS: null, attempts: 0 }),
          ...transferOf(job, missingMicro),
          budgetMicro,
          trial: { ...now.trial!, grants: { ...now.trial!.grants, [grant]: micro } },
        }
      : undefined,
  );
  await budgets.complete(changed);
  if (needsBudget(job) && isUnfinished(changed))
    await store.log(job.id, 'info', `Another trial left ${formatCredits(micro)} credits, so this one is queued again.`);
  return changed.trial!.grants[grant] !== undefined;
}

/** Leaves the credits of a trial that is being deleted in the totals of its sweep. */
export async function keepSpending(store: JobStore, { trial, spentMicro }: JobRecord): Promise<void> {
  const [heir] = trial === undefined ? [] : await store.trialsOf(trial.sweep);
  if (heir === undefined) return;
  const addedMicro = spentMicro + (trial!.deletedMicro ?? 0);
  await store.update(heir.id, ({ trial: own }) => ({
    trial: own && { ...own, deletedMicro: (own.deletedMicro ?? 0) + addedMicro },
  }));
}
