/** Checks the server's records against each other: merges, billed and forfeited tokens, and credits. */
import { cpSync, existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import type { HostedJob } from '../../src/api/schemas/community.ts';
import { findingsIn } from '../../src/coordinator/run/verification/findings-file.ts';
import { nameIn } from '../../src/coordinator/run-folder/run-identity.ts';
import { escrowOf, fundsOf } from '../../src/market/core/ledger/accounts.ts';
import { JournalCheck, type StoredJournalRecord } from '../../src/market/core/ledger/journal.ts';
import { accountOf, imbalanceOf } from '../../src/market/core/ledger/ledger.ts';
import type { Lease, Payment } from '../../src/market/core/model/state.ts';
import { marketFolder } from '../../src/market/server/market-host.ts';
import { auditMerges } from '../../test/shared/merge-audit.ts';
import type { Server } from './server.ts';

export interface Findings {
  /** One sentence for each merge, token count or amount that was lost or counted twice. */
  readonly faults: readonly string[];
  readonly merges: number;
  readonly mergedTokens: number;
  readonly mergedByJob: ReadonlyMap<string, number>;
  /** Merged tokens that were not paid, because a challenge was not answered. */
  readonly forfeitedTokens: number;
  readonly paidMicro: number;
}

export class Audit {
  readonly #server: Server;
  readonly #leases = new Map<string, Lease>();

  constructor(server: Server) {
    this.#server = server;
  }

  /** Call before the clock skips, because the market prunes closed leases after a day. */
  recordLeases(): void {
    for (const lease of this.#rows<Lease>('leases')) this.#leases.set(lease.id, lease);
  }

  /** @param jobs as their tenants see them, after all payments are settled */
  async findings(jobs: readonly HostedJob[]): Promise<Findings> {
    this.recordLeases();
    const faults: string[] = [];
    const compare = (what: string, found: number, expected: number): void => {
      if (found !== expected) faults.push(`${what}: ${found} instead of ${expected}`);
    };
    const { ledger } = this.#replayJournal();
    const open = this.#rows<Payment>('payments').filter(({ life }) => life.state !== 'closed');
    const allLeases = [...this.#leases.values()];
    let [merges, mergedTokens, forfeitedTokens] = [0, 0, 0];
    const mergedByJob = new Map<string, number>();
    for (const job of jobs) {
      const folder = path.join(this.#server.runsFolder, job.id);
      if (!existsSync(folder)) continue;
      const merged = await auditMerges(folder, 1);
      merges += merged.merges;
      mergedTokens += merged.mergedTokens;
      mergedByJob.set(job.id, merged.mergedTokens);
      const leases = allLeases.filter(({ run }) => nameIn(run.id) === job.id);
      compare(`${job.name}, missing or repeated versions`, merged.wrongVersions, 0);
      compare(`${job.name}, rounds merged twice`, merged.doubledRounds, 0);
      compare(`${job.name}, billed tokens`, sumOf(leases, 'tokens'), merged.mergedTokens);
      compare(`${job.name}, micro-credits shown to the tenant`, job.spentMicro, netMicro(leases));
      if (job.endedAtS === null) continue;
      const passed = Object.values(findingsIn(folder).islands).filter(({ refuted }) => refuted === null);
      const accepted = leases.filter(({ rejected }) => rejected === undefined);
      const [payable, forfeited] = [sumOf(passed, 'payableTokens'), sumOf(passed, 'forfeitedTokens')];
      compare(`${job.name}, payable and forfeited tokens`, payable + forfeited, sumOf(accepted, 'tokens'));
      compare(`${job.name}, withheld tokens`, sumOf(accepted, 'withheldTokens'), forfeited);
      forfeitedTokens += forfeited;
      for (const id of new Set(leases.map(({ deployment }) => deployment))) {
        // Withheld credits stay in escrow while their provider may dispute.
        const withheld = open.filter(({ deployment, objection }) => deployment === id && objection !== null);
        const { balanceMicro } = accountOf(ledger, escrowOf(id));
        compare(`${job.name}, micro-credits left in escrow`, balanceMicro, sumOf(withheld, 'coveredMicro'));
      }
    }
    const imbalance = imbalanceOf(ledger);
    if (imbalance !== undefined) faults.push(imbalance);
    let paidMicro = 0;
    for (const [provider, leases] of Map.groupBy(allLeases, (lease) => lease.provider)) {
      const { balanceMicro } = accountOf(ledger, fundsOf(provider));
      compare(`micro-credits of provider ${provider}`, balanceMicro, netMicro(leases));
      paidMicro += balanceMicro;
    }
    return { faults, merges, mergedTokens, mergedByJob, forfeitedTokens, paidMicro };
  }

  /** @throws HelioError if the hash chain is broken */
  #replayJournal(): JournalCheck {
    const check = new JournalCheck();
    const sql = 'SELECT number, text, content_hash AS contentHash, hash FROM helio_market_journal ORDER BY number';
    for (const record of this.#query<StoredJournalRecord>(sql)) check.take(record);
    return check;
  }

  #rows<Row>(kind: 'leases' | 'payments'): readonly Row[] {
    const rows = this.#query<{ value: string }>(`SELECT value FROM helio_market_rows WHERE kind = '${kind}'`);
    return rows.map(({ value }) => JSON.parse(value) as Row);
  }

  /** Reads a copy of the market's database, which the server locks. The server is stopped while it is copied. */
  #query<Row>(sql: string): readonly Row[] {
    const { machine, runsFolder } = this.#server;
    const copy = path.join(machine.folder, 'market-copy');
    rmSync(copy, { recursive: true, force: true });
    machine.suspend();
    cpSync(marketFolder(runsFolder), copy, { recursive: true });
    machine.wake();
    using database = new DatabaseSync(path.join(copy, 'market.sqlite'));
    return database.prepare(sql).all() as Row[];
  }
}

const sumOf = <Key extends string>(rows: readonly Partial<Record<Key, number | undefined>>[], key: Key): number =>
  rows.reduce((sum, row) => sum + (row[key] ?? 0), 0);

const netMicro = (leases: readonly Lease[]): number => sumOf(leases, 'billedMicro') - sumOf(leases, 'withheldMicro');
