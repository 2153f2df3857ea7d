/** Gives submitted runs their islands: processes on this machine, or islands rented on a market. */
import { availableParallelism } from 'node:os';
import path from 'node:path';
import { IslandSupervisor } from '../api/launch/local/local-run.ts';
import type { Placement } from '../api/schemas/commands.ts';
import { countsOf } from '../coordinator/config/checks/memory-checks.ts';
import { type Coordinator, coordinatorOf, Rental } from '../coordinator/run/market/rental.ts';
import type { Job } from '../exchange/protocol/run-file/run-file.ts';
import { wantsFor } from '../market/agents/tenant/requirements.ts';
import { parseCredits } from '../market/core/ledger/money.ts';
import { selectEngine } from '../ml/engine-choice/select-engine.ts';
import { selectionArguments } from '../ml/engine-choice/selection.ts';
import { HelioError } from '../util/errors.ts';
import { unlessDamaged } from '../util/json-file.ts';
import { readPlacement, writePlacement } from './new-run/placement-file.ts';
import { connectAsUser } from './new-run/workspace.ts';
import type { RunSupervisor } from './run-supervisor.ts';

interface Session {
  readonly stop: AbortController;
  readonly ended: Promise<void>;
  /** An order stays open during a pause, since a new one would have the whole budget again. */
  readonly outlastsPause: boolean;
}

/**
 * Local islands run whenever their run is live, also after the host restarts. An order is placed only once, on
 * submission, so that the host never spends more than the budget.
 */
export class Placements {
  readonly #runs: string;
  readonly #say: (run: string, sentence: string) => void;
  readonly #sessions = new Map<string, Session>();
  readonly #database: Coordinator['database'];
  #isClosed = false;

  constructor(runs: string, say: (run: string, sentence: string) => void, database?: Coordinator['database']) {
    this.#runs = runs;
    this.#database = database;
    this.#say = say;
  }

  /** Starts the islands of a run that was just submitted. */
  place(hosted: RunSupervisor, placement: Placement, marketUrl: string | undefined): void {
    writePlacement(path.join(this.#runs, hosted.run), placement);
    if (placement.kind === 'market')
      this.#begin(hosted, true, (signal) => this.#rent(hosted, placement.budget, marketUrl, signal));
    else this.follow(hosted);
  }

  /** Starts or stops a run's islands after its stage has changed. */
  follow(hosted: RunSupervisor): void {
    const { run, stage } = hosted;
    const session = this.#sessions.get(run);
    if (stage.kind === 'preparing') return;
    if (stage.kind !== 'live') {
      if (stage.kind !== 'paused' || session?.outlastsPause !== true) session?.stop.abort();
      return;
    }
    if (session?.stop.signal.aborted === false) return;
    const { folder, prepared } = stage.life.opened;
    const placement = unlessDamaged(() => readPlacement(folder));
    if (placement?.kind === 'local')
      this.#begin(hosted, false, (signal) => this.#train(run, prepared.job, stage.life.invitation, signal));
    if (placement?.kind !== 'market') return;
    stage.source.noteEndedOrder();
    this.#say(run, `its earlier order has ended. To rent again: heliotrope market order ${run} --budget CREDITS`);
  }

  /** Stops the islands and orders of a run that was removed. */
  release(run: string): void {
    this.#sessions.get(run)?.stop.abort();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    const sessions = [...this.#sessions.values()];
    for (const { stop } of sessions) stop.abort();
    await Promise.all(sessions.map(({ ended }) => ended));
  }

  #begin(hosted: RunSupervisor, outlastsPause: boolean, work: (signal: AbortSignal) => Promise<void>): void {
    if (this.#isClosed) return;
    const stop = new AbortController();
    // The islands of the previous session must release their state folders first.
    const ended = Promise.resolve(this.#sessions.get(hosted.run)?.ended)
      .then(() => work(stop.signal))
      .catch((error: unknown) => (stop.signal.aborted ? undefined : hosted.broke(error)))
      .finally(() => {
        if (this.#sessions.get(hosted.run)?.stop === stop) this.#sessions.delete(hosted.run);
      });
    this.#sessions.set(hosted.run, { stop, ended, outlastsPause });
  }

  async #train(run: string, job: Job, invitation: string, signal: AbortSignal): Promise<void> {
    const { islands } = job;
    const folder = path.join(this.#runs, run);
    const say = (sentence: string): void => this.#say(run, sentence);
    const threads = Math.max(1, Math.floor(availableParallelism() / islands));
    const known = { job, counts: countsOf(job, folder) };
    const selections = await selectEngine({}, { environment: process.env, say, signal, threads, islands, run: known });
    if (signal.aborted) return;
    const supervisor = new IslandSupervisor({ engineArguments: selections.map(selectionArguments), onNotice: say });
    const stopped = new Promise<undefined>((resolve) => signal.addEventListener('abort', () => resolve(undefined)));
    try {
      supervisor.start({ islands, folder, invitation });
      const failure = await Promise.race([supervisor.hopeless, stopped]);
      if (failure !== undefined) throw new HelioError(failure.code, failure.what, 'Fix that, then resume the run.');
    } finally {
      await supervisor.shutDown();
    }
  }

  async #rent(
    hosted: RunSupervisor,
    budget: string,
    marketUrl: string | undefined,
    signal: AbortSignal,
  ): Promise<void> {
    if (hosted.stage.kind !== 'live') return;
    const { run, folder, job, parameters } = hosted.stage.source;
    const live = () => (hosted.stage.kind === 'live' ? hosted.stage.source.live : undefined);
    const now = async () => (hosted.stage.kind === 'live' ? hosted.stage.source.now() : undefined);
    const rental = await Rental.open(
      folder,
      { ...coordinatorOf(live, this.#database), now },
      {
        client: await connectAsUser(marketUrl ?? process.env.HELIOTROPE_MARKET),
        wants: {
          ...wantsFor(job, job.islands, parameters, {}),
          workload: await hosted.reader.call('workload', [folder]),
        },
        budgetMicro: parseCredits(budget),
        ...{ accepts: true, stands: true, outlastsDeployment: true, prefer: job.market?.prefer, signal },
        say: (sentence) => this.#say(run, sentence),
      },
    );
    await rental.run();
    // The budget is used up. The run ends with a checkpoint, from which it can be resumed.
    if (!signal.aborted) hosted.stop();
  }
}
