import { randomUUID } from 'node:crypto';
import type { CreditEntry } from '../../api/schemas/administration.ts';
import type { TenantChange } from '../../api/schemas/community.ts';
import { newIdentity } from '../../exchange/protocol/identity.ts';
import { fundsOf, OUTSIDE } from '../../market/core/ledger/accounts.ts';
import { accountOf, availableMicro } from '../../market/core/ledger/ledger.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { HelioError } from '../../util/errors.ts';
import { displayNameOf } from '../user-input/person-names.ts';
import { setOnce } from './database.ts';
import { JOB_STAGES } from './job-record.ts';
import type { Services } from './services.ts';
import type { Tenant } from './tenants.ts';

type Memo = Pick<TenantChange, 'note' | 'key'>;
type Kind = 'grant' | 'correction';

const REFERENCE = /^[\w-]+:(grant|correction) \S+(?: (.+))?$/;

/** The operator's changes to a tenant's balance. A correction is a new entry, since the ledger is never rewritten. */
export class Credits {
  readonly #services: Pick<Services, 'ask' | 'store'>;
  readonly #market: MarketHost;

  constructor(services: Pick<Services, 'ask' | 'store'>, market: MarketHost) {
    this.#services = services;
    this.#market = market;
  }

  /** @throws HelioError HELIO-7001 if the ledger, whose total is bounded, cannot issue this many more credits */
  async requireIssuable(totalMicro: number): Promise<void> {
    const { balanceMicro } = await this.#market.look((market) => accountOf(market, OUTSIDE));
    const leftMicro = Number.MAX_SAFE_INTEGER + balanceMicro;
    if (totalMicro <= leftMicro) return;
    throw new HelioError(
      'HELIO-7001',
      `Nothing was changed, because this server can issue only ${formatCredits(leftMicro)} more credits to all accounts together.`,
      'Give each person fewer credits.',
    );
  }

  async grant(tenant: Tenant, amountMicro: number, memo: Memo): Promise<void> {
    const { reference } = await this.#entryOf('grant', tenant, amountMicro, memo);
    await this.#market.operate({ kind: 'top-up', account: tenant.account, amountMicro, reference }, randomUUID());
  }

  /** @throws HelioError HELIO-7003 unless the amount is available, or this correction has been made already */
  async requireAvailable(tenant: Tenant, amountMicro: number, memo: Memo): Promise<void> {
    const { isDone } = await this.#entryOf('correction', tenant, amountMicro, memo);
    const leftMicro = await this.#market.look((market) => availableMicro(market, fundsOf(tenant.account)));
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
    const { reference } = await this.#entryOf('correction', tenant, amountMicro, memo);
    await this.#market.operate({ kind: 'transfer', from: tenant.account, to, amountMicro, reference }, randomUUID());
  }

  /**
   * The ledger applies a reference once, and keeps it with its note. A repeated key keeps its first note.
   * @throws HelioError HELIO-7002 if the key was used for another amount
   */
  async #entryOf(
    kind: Kind,
    tenant: Tenant,
    amountMicro: number,
    { key, note }: Memo,
  ): Promise<{ reference: string; isDone: boolean }> {
    const stem = `${kind} ${tenant.id}/${key ?? randomUUID()}`;
    for (const line of key === undefined ? [] : await this.#market.statement(tenant.account, undefined)) {
      const reference = line.transfer.slice(line.transfer.indexOf(':') + 1);
      if (!`${reference} `.startsWith(`${stem} `)) continue;
      if (Math.abs(line.amountMicro) === amountMicro) return { reference, isDone: true };
      throw new HelioError(
        'HELIO-7002',
        `An earlier attempt of this request has changed the balance of ${displayNameOf(tenant)} by ${formatCredits(line.amountMicro)} credits.`,
        'Check the balance. For a further change, open the form again or send a new key.',
      );
    }
    return { reference: note === undefined ? stem : `${stem} ${note}`, isDone: false };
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
