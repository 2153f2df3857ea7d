import { rmSync } from 'node:fs';
import path from 'node:path';
import type { Placement } from '../../api/schemas/commands.ts';
import { loadOrCreateIdentity } from '../../coordinator/config/identity-file.ts';
import { movePaths } from '../../coordinator/config/job-paths.ts';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import type { Submission } from '../../coordinator/config/submitted-run.ts';
import { readHosting } from '../../coordinator/run-folder/hosting-file.ts';
import { listRuns } from '../../coordinator/run-folder/run-folder.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { MarketClient } from '../../market/agents/market-client.ts';
import { requireRentable } from '../../market/agents/tenant/requirements.ts';
import { formatCredits, parseCredits } from '../../market/core/ledger/money.ts';
import type { QuoteRequest, QuoteView } from '../../market/server/schema.ts';
import { requireLocalMemory, withLocalIslands } from '../../ml/engine-choice/local-islands.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import type { Notice } from '../../util/notices.ts';
import { scratchFolder } from '../../util/scratch-folder.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { runCommandProcess } from './child-command.ts';
import type { DataFolders } from './data-folders.ts';
import type { DraftOptions } from './draft.ts';
import { type HostVerification, withHostVerification } from './host-verification.ts';
import { requireBuiltin } from './preview.ts';
import { Reader } from './reader.ts';
import type { ReaderCalls } from './reader-process.ts';
import { readStoredRunFile } from './run-preparer.ts';
import type { Account, DataList, Draft, EstimateLine, Preview } from './schema.ts';

/** A trial run of a model that is too large for this machine could otherwise run for hours. */
const ESTIMATE_TIMEOUT_MS = 1_800_000;

export interface RentalMarket {
  readonly url: string;
  readonly isOwn: boolean;
}

/** Everything that a tenant does on a host before a run starts: data, run file, preview, estimate and price. */
export class Workspace {
  readonly data: DataFolders;
  readonly reader = new Reader();
  /** The market on which this host rents islands. */
  readonly market: () => RentalMarket | undefined;
  readonly #runs: string;
  readonly #verification: HostVerification;
  #scratch: string | undefined;
  #estimate: { readonly stop: AbortController; readonly ended: Promise<unknown> } | undefined;

  constructor(
    runs: string,
    data: DataFolders,
    market: () => RentalMarket | undefined,
    verification: HostVerification = {},
  ) {
    this.#verification = verification;
    this.#runs = runs;
    this.data = data;
    this.market = market;
  }

  list(): Promise<DataList> {
    return this.data.list();
  }

  draft(request: DraftOptions, signal: AbortSignal): Promise<Draft> {
    return this.reader.call('draft', [request, this.data.roots, this.#runs], signal);
  }

  async preview(submission: Submission, signal: AbortSignal): Promise<Preview> {
    const preview = await this.reader.call('preview', [submission, this.data.roots], signal);
    return withHostVerification(preview, this.#verification);
  }

  /** Previews a job for rented islands, and names the files that it reads. */
  protected async inspect(submission: Submission, signal: AbortSignal): ReturnType<ReaderCalls['inspect']> {
    const read = await this.reader.call('inspect', [submission, this.data.roots], signal);
    return { ...read, preview: await withHostVerification(read.preview, this.#verification) };
  }

  /**
   * Runs `train --dry-run`. A new estimate cancels the previous one, since two would distort each other's timing.
   * @throws HelioError the error of the dry run, or HELIO-5001 if it is cancelled or times out
   */
  async estimate(submission: Submission, onStage: (stage: string) => void, signal: AbortSignal): Promise<EstimateLine> {
    const text = await this.reader.call('resolve', [submission, this.data.roots], signal);
    const stop = new AbortController();
    this.#estimate?.stop.abort();
    const anyStop = AbortSignal.any([signal, stop.signal, AbortSignal.timeout(ESTIMATE_TIMEOUT_MS)]);
    const result = Promise.resolve(this.#estimate?.ended).then(() => this.#dryRun(text, onStage, anyStop));
    this.#estimate = { stop, ended: result.catch(() => {}) };
    const plan = await result;
    if (plan !== undefined) return { ...plan, kind: 'estimate' } as EstimateLine;
    throw new HelioError(
      'HELIO-5001',
      stop.signal.aborted ? 'Another estimate has replaced this one.' : 'The trial run did not end within 30 minutes.',
      stop.signal.aborted ? 'Try again when it has ended.' : 'Choose a smaller model, batch size or context length.',
    );
  }

  #dryRun(text: string, onStage: (stage: string) => void, signal: AbortSignal): Promise<object | undefined> {
    this.#scratch ??= scratchFolder(stateFolder(process.env), 'estimate');
    const file = path.join(this.#scratch, 'run.yaml');
    writeFileAtomic(file, text);
    const say = (_line: string, { code, sentence }: Notice): void => {
      if (code === 'stage') onStage(sentence);
    };
    return runCommandProcess(['train', file, '--dry-run'], say, signal);
  }

  async removeUpload(name: string): Promise<void> {
    for (const run of this.#unfinishedRuns()) await readStoredRunFile(this.reader, path.join(this.#runs, run));
    // A run may have started meanwhile.
    await this.data.remove(name, (file) => this.#unfinishedRuns().find((run) => this.#needs(run, file)));
  }

  /** A run whose stage is unknown may still need its files. */
  #unfinishedRuns(): readonly string[] {
    const stageOf = (run: string) => unlessDamaged(() => readHosting(path.join(this.#runs, run))?.stage ?? 'over');
    return listRuns(this.#runs).filter((run) => stageOf(run) !== 'over');
  }

  /** Whether a run reads `file`, a file inside it, or a folder that contains it. */
  #needs(run: string, file: string): boolean {
    const folder = path.join(this.#runs, run);
    const isWithin = (inner: string, outer: string): boolean => `${inner}${path.sep}`.startsWith(outer + path.sep);
    let isNeeded = false;
    movePaths(storedJobOf(folder), (named) => {
      const read = path.resolve(folder, named);
      isNeeded ||= isWithin(read, file) || isWithin(file, read);
      return named;
    });
    return isNeeded;
  }

  /** @returns null if the host knows no market */
  async account(): Promise<Account | null> {
    const market = this.market();
    if (market === undefined) return null;
    const { key, funds } = await (await connectAsUser(this.market()?.url)).mine();
    return { key, availableMicro: funds.availableMicro, isOwnMarket: market.isOwn };
  }

  async quote(wants: QuoteRequest): Promise<QuoteView> {
    return (await connectAsUser(this.market()?.url)).quote(wants);
  }

  /**
   * Checks a submitted job before its folder is created.
   * @returns the job with the number of islands that it gets there
   * @throws HelioError if it cannot get its islands
   */
  async checkPlacement(job: Job, placement: Placement): Promise<Job> {
    requireBuiltin(job);
    if (placement.kind === 'local') {
      const local = await withLocalIslands(job);
      await requireLocalMemory({ job: local, folder: '/' }, local.islands, {}, process.env);
      return local;
    }
    requireRentable(job);
    const { availableMicro } = (await (await connectAsUser(this.market()?.url)).mine()).funds;
    if (availableMicro < parseCredits(placement.budget))
      throw new HelioError(
        'HELIO-7003',
        `This host has ${formatCredits(availableMicro)} credits on the market, less than the budget of ${placement.budget}.`,
        "Lower the budget, or ask the market's operator to add credits.",
      );
    return job;
  }

  async close(): Promise<void> {
    this.#estimate?.stop.abort();
    await Promise.all([this.reader.close(), this.#estimate?.ended]);
    if (this.#scratch !== undefined) rmSync(this.#scratch, { recursive: true, force: true });
  }
}

/** Connects to a market with the key that the market commands of the host's user have. */
export async function connectAsUser(url: string | undefined): Promise<MarketClient> {
  if (url === undefined)
    throw new HelioError(
      'HELIO-1006',
      'This host knows no market.',
      'Restart it with --with-market, or with --market URL.',
    );
  return MarketClient.open(url, await loadOrCreateIdentity(path.join(stateFolder(process.env), 'market.key')));
}
