import type { IslandMessage } from '../../../protocol/messages.ts';
import type { ExplainedStatus } from '../../../protocol/status.ts';
import type { RunEnergyLog } from '../../core/platform.ts';

/**
 * Reports the run's energy totals from the owner's energy log: at a merge if they changed, and on every new connection.
 * Totals are cumulative, so the next report makes up for a lost one.
 */
export class EnergyReporter {
  readonly #log: RunEnergyLog;
  readonly #send: (message: IslandMessage & { readonly kind: 'energy' }) => void;
  #sent: RunEnergyLog['handIn'];

  constructor(books: RunEnergyLog, send: (message: IslandMessage & { readonly kind: 'energy' }) => void) {
    this.#log = books;
    this.#send = send;
  }

  begin(run: string, island: string): void {
    this.#log.begin(run, island);
  }

  trained(tokens: number): void {
    this.#log.trained(tokens);
  }

  /** Resends the totals, because the coordinator may have lost them. */
  connected(): void {
    this.#sent = undefined;
    this.news();
  }

  /** Sends the totals if they changed since the last report. */
  news(): void {
    const { handIn } = this.#log;
    if (handIn === undefined || handIn.totals === this.#sent?.totals) return;
    this.#sent = handIn;
    this.#send({ kind: 'energy', ...handIn });
  }

  /** Records and reports the energy used before a pause. */
  rests(rest: ExplainedStatus): void {
    this.#log.settle(rest);
    this.news();
  }

  /** Records and reports the final totals when the island leaves the run. */
  leaves(): void {
    this.#log.settle(null);
    this.news();
    this.#log.end();
  }
}
