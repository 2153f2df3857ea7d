import { integer } from '../../../util/format.ts';
import { verificationSchema, type WorkVerification } from '../../core/model/verification.ts';
import type { LeaseView } from '../../server/schema.ts';
import type { IslandVerification, TenantOptions } from './options.ts';

/** A change in the number of checks alone is reported at most this often, since each report is a write to the store. */
const REPORT_INTERVAL_MS = 30_000;

/** Tells the market how each lease is verified, which extends the hold of its payments and withholds forfeited ones. */
export class VerificationReporter {
  readonly #options: TenantOptions;
  readonly #reportedMs = new Map<string, number>();

  constructor(options: TenantOptions) {
    this.#options = options;
  }

  /** @param leases all leases of the run */
  async report(
    leases: readonly LeaseView[],
    verificationOf: (key: string) => IslandVerification | undefined,
    isOver: boolean,
  ): Promise<void> {
    const { client, say } = this.#options;
    for (const lease of leases) {
      const found = verificationOfLease(lease, leases, verificationOf);
      if (found === undefined) continue;
      const { id, verification: known } = lease;
      if (found.method !== 'steps' && hasLostResults(lease, verificationOf)) continue;
      const isUrgent = known?.method !== found.method || known.forfeitedTokens !== found.forfeitedTokens;
      const isChanged = known?.passed !== found.passed || known.pending !== found.pending;
      const isDue = isOver || performance.now() >= (this.#reportedMs.get(id) ?? 0) + REPORT_INTERVAL_MS;
      if (!isUrgent && !(isChanged && isDue)) continue;
      await client.send({ kind: 'report-verification', lease: id, verification: found });
      this.#reportedMs.set(id, performance.now());
      if (found.forfeitedTokens > (known?.forfeitedTokens ?? 0))
        say(`lease ${id}: ${integer(found.forfeitedTokens)} tokens are not paid, because challenges were not answered`);
    }
  }
}

/** Whether a lease had step checks, and an island of it now has no result. Nothing is then known to have passed. */
export const hasLostResults = (
  { keys, verification }: LeaseView,
  verificationOf: (key: string) => IslandVerification | undefined,
): boolean => verification?.method === 'steps' && keys.some((key) => verificationOf(key) === undefined);

/** The sum over a lease's islands, under the strictest of their methods; undefined while none has a result. */
function verificationOfLease(
  lease: LeaseView,
  leases: readonly LeaseView[],
  verificationOf: (key: string) => IslandVerification | undefined,
): WorkVerification | undefined {
  const islands = lease.keys.flatMap((key) => verificationOf(key) ?? []);
  const method = verificationSchema.shape.method.options.find((each) => islands.some(({ method }) => method === each));
  if (method === undefined) return undefined;
  const sum = (of: 'passed' | 'pending' | 'forfeitedTokens'): number =>
    islands.reduce((all, each) => all + each[of], 0);
  // An island may rejoin under a new lease. Each forfeited token is charged once, to its newest lease at that time.
  const shared = leases.filter(({ id, keys }) => id !== lease.id && keys.some((key) => lease.keys.includes(key)));
  const charged = ({ verification }: LeaseView): number => verification?.forfeitedTokens ?? 0;
  const forfeitedTokens = shared.some(({ beganS }) => beganS > lease.beganS)
    ? charged(lease)
    : shared.reduce((left, other) => left - charged(other), sum('forfeitedTokens'));
  return {
    method,
    passed: sum('passed'),
    pending: sum('pending'),
    forfeitedTokens: Math.max(forfeitedTokens, charged(lease)),
    ...(method === 'none' && { reason: islands[0]!.reason }),
  };
}
