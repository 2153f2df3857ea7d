/** Asks a community server for the grid rates of its operator's source, on behalf of a site without its own. */

import { type GridRatesQuery, gridRatesSchema } from '../../../api/schemas/grid-rates.ts';
import { lacksSignal, writeServerRates } from '../../../energy/provider/inputs/server-rates.ts';
import { townsAround } from '../../../energy/provider/setup/towns.ts';
import type { Site } from '../../../energy/site/site-schema.ts';
import { LIVE_STEP_MS } from '../../../energy/sources/services.ts';
import { sanitized } from '../../../util/terminal-text.ts';

/** After a first failure, such as on waking before the network does. It doubles with each further one. */
const RETRY_MS = 15_000;
/** A farther town may be on another grid. */
const MAX_TOWN_DEG = 0.5;

/** The server learns the site's zone, or else a nearby town or a position to half a degree, never the home's own. */
function sharedPlaceOf({ grid, location }: Site): GridRatesQuery & { readonly label: string } {
  if (grid.zone !== undefined) return { zone: grid.zone, label: `the zone ${grid.zone}` };
  const { label, latitudeDeg, longitudeDeg } = townsAround(location, 0, 0).nearest;
  if (Math.hypot(latitudeDeg - location.latitudeDeg, longitudeDeg - location.longitudeDeg) <= MAX_TOWN_DEG)
    return { latitudeDeg, longitudeDeg, label };
  const [latitude, longitude] = [location.latitudeDeg, location.longitudeDeg].map((deg) => Math.round(2 * deg) / 2);
  return { latitudeDeg: latitude, longitudeDeg: longitude, label: `the position ${latitude}, ${longitude}` };
}

export type AskForRates = (query: GridRatesQuery) => Promise<unknown>;

export class ServerRatesClient {
  readonly #ask: AskForRates;
  readonly #folder: string;
  readonly #say: (sentence: string) => void;
  #last: { readonly site: Site; readonly atMs: number; readonly done: Promise<void> } | undefined;
  #hasSource = false;
  #failures = 0;
  #said = '';

  constructor(ask: AskForRates, folder: string, say: (sentence: string) => void) {
    this.#ask = ask;
    this.#folder = folder;
    this.#say = say;
  }

  /** Asks once in every five minutes of the wall clock. Never rejects. */
  async fresh(site: Site): Promise<void> {
    if (!lacksSignal(site, 'marginal')) return;
    const [last, atMs] = [this.#last, Date.now()];
    const isCurrent =
      last?.site === site &&
      Math.floor(atMs / LIVE_STEP_MS) === Math.floor(last.atMs / LIVE_STEP_MS) &&
      !(this.#failures > 0 && atMs - last.atMs >= RETRY_MS * 2 ** (this.#failures - 1));
    if (isCurrent) return last.done;
    const done = this.#copy(site).catch(() => {
      // The provider reports an unreachable server. A server of an earlier version lacks the route.
      if (this.#hasSource) this.#failures++;
    });
    this.#last = { site, atMs, done };
    return done;
  }

  async #copy(site: Site): Promise<void> {
    const ask = async (query: GridRatesQuery) => gridRatesSchema.parse(await this.#ask(query));
    // A server without a source is not told where the home is.
    this.#hasSource ||= (await ask({})).hasSource;
    if (!this.#hasSource) return;
    const { label, ...query } = sharedPlaceOf(site);
    const { hasSource, rates, problem = 'it has no source' } = await ask(query);
    this.#hasSource = hasSource;
    this.#failures = hasSource && (rates === undefined || rates.isStale) ? this.#failures + 1 : 0;
    if (rates === undefined) return this.#sayOnce(`the server has no grid rates for ${label}: ${problem}`);
    if (!lacksSignal(site, rates.signal)) return;
    writeServerRates(site, this.#folder, rates);
    const stale = rates.isStale ? '; its source fails, so these are an earlier forecast' : '';
    this.#sayOnce(
      `the server supplies the grid rates for ${label} (${rates.method})${stale}. For another region, set grid.zone in the site file`,
    );
  }

  #sayOnce(sentence: string): void {
    if (sentence !== this.#said) this.#say(sanitized(sentence));
    this.#said = sentence;
  }
}
