import { randomUUID } from 'node:crypto';
import type { CreditEntry } from '../../api-schemas/administration.ts';
import type { TenantChange } from '../../api-schemas/community.ts';
import { fundsOf, OUTSIDE } from '../../market/core/ledger/accounts.ts';
import { availableMicro, OPERATOR_TRANSFER } from '../../market/core/ledger/ledger.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { newIdentity } from '../../protocol/identity.ts';
import { HelioError } from '../../util/errors.ts';
import { setOnce } from './database.ts';
import { JOB_STAGES } from './job-record.ts';
import type { Services } from './services.ts';
import { displayNameOf, type Tenant } from './tenants.ts';

type Memo = Pick<TenantChange, 'note' | 'key'>;

/** The ledger applies a reference once, and keeps it with its note. */
const referenceOf = (kind: 'grant' | 'correction', { id }: Tenant, { key = randomUUID(), note }: Memo): string =>
  `${kind} ${id}/${key}${note === undefined ? '' : ` ${note}`}`;
const REFERENCE = /^[\w-]+:(grant|correction) \S+(?: (.+))?$/;

/** The operator's changes to a tenant's balance. A correction is a new entry, since the ledger is never rewritten. */
export class Credits {
  readonly #services: Pick<Services, 'ask' | 'store'>;
  readonly #market: MarketHost;

  constructor(services: Pick<Services, 'ask' | 'store'>, market: MarketHost) {
    this.#services = services;
    this.#market = market;
  }

  async grant(tenant: Tenant, amountMicro: number, memo: Memo): Promise<void> {
    const reference = referenceOf('grant', tenant, memo);
    await this.#market.operate({ kind: 'top-up', account: tenant.account, amountMicro, reference }, randomUUID());
  }

  /** @throws HelioError HELIO-7003 unless the amount is available, or this correction has been made already */
  async requireAvailable(tenant: Tenant, amountMicro: number, memo: Memo): Promise<void> {
    const { leftMicro, isDone } = await this.#market.look((market) => ({
      leftMicro: availableMicro(market, fundsOf(tenant.account)),
      isDone: market.transfers.get(OPERATOR_TRANSFER + referenceOf('correction', tenant, memo)) !== undefined,
    }));
    if (isDone || leftMicro >= amountMicro) return;
    throw new HelioError(
      'HELIO-7003',
      `${displayNameOf(tenant)} has ${formatCredits(leftMicro)} credits available, so ${formatCredits(amountMicro)} cannot be taken back.`,
      'Take back less. Credits that a job has reserved become available when you cancel that job.',
    );
  }

  /** Moves credits to an account whose private key nobody has. */
  async takeBack(tenant: Tenant, amountMicro: number, memo: Memo): Promise<void> {
    const to = await setOnce(this.#services.ask, 'corrections', (await newIdentity()).publicKey);
    const reference = referenceOf('correction', tenant, memo);
    await this.#market.operate({ kind: 'transfer', from: tenant.account, to, amountMicro, reference }, randomUUID());
  }

  /** Newest first. */
  async history({ id, account }: Tenant): Promise<CreditEntry[]> {
    const jobs = await this.#services.store.inStages(JOB_STAGES, id);
    const jobNames = new Map(jobs.map((job) => [fundsOf(job.account), job.name]));
    const lines = await this.#market.statement(account, undefined);
    return lines.toReversed().map(({ atS, amountMicro, balanceMicro, transfer, with: other }) => {
      const [, named, note] = REFERENCE.exec(transfer) ?? [];
      const incoming = other === OUTSIDE ? 'grant' : 'refund';
      const outgoing = named === 'correction' ? 'correction' : 'budget';
      return {
        atS,
        kind: amountMicro > 0 ? incoming : outgoing,
        note: note ?? (jobNames.get(other) || null),
        amountMicro,
        balanceMicro,
      };
    });
  }
}
