/**
 * The operator's sources of grid rates, for providers that have none. The server finds each home's region, reads it once
 * for all homes there, and passes on only the rates. Keys are read from the environment or a file for each login, and
 * nothing here is written to disk.
 */

import { realpathSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import type { GridRates, GridRatesQuery } from '../../api/schemas/grid-rates.ts';
import { readSource } from '../../coordinator/config/source-file.ts';
import { MIDAS_REGIONS, regionAt } from '../../energy/grid/regions.ts';
import { HOUR_MS } from '../../energy/series.ts';
import {
  electricityMapsIntensity,
  gbIntensity,
  midasIntensity,
  wattTimeIntensity,
} from '../../energy/site/sources-schema.ts';
import type { SourceDeps } from '../../energy/sources/feed.ts';
import { type ServiceConfig, serviceIntensity } from '../../energy/sources/index.ts';
import { secret, zoneLookupOf } from '../../energy/sources/services.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { parseYaml } from '../../util/formats/yaml-document.ts';

const gridSourcesSchema = z.strictObject({
  sources: z
    .array(
      z.discriminatedUnion('kind', [
        wattTimeIntensity.omit({ zone: true, fallback: true }),
        electricityMapsIntensity.omit({ zone: true, fallback: true }),
        midasIntensity.omit({ region: true, fallback: true }),
        gbIntensity.omit({ fallback: true }),
      ]),
    )
    .min(1)
    .max(8),
});
export type GridSource = z.output<typeof gridSourcesSchema>['sources'][number];

const EXAMPLE = 'sources: [{ kind: watttime, user: NAME, token: { env: WATTTIME_PASSWORD } }]';

/**
 * @param exposed folders that backups copy or tenants read
 * @throws HelioError HELIO-6203 if the file is invalid, or a key is missing or would be exposed
 */
export function readGridSources(file: string, exposed: readonly string[], env: SourceDeps['env']): GridSource[] {
  const code = 'HELIO-6203';
  const text = readSource(file, { code, what: 'file of grid sources', where: `Example: ${EXAMPLE}` });
  // The parser's own message could quote the key, for example as an unknown alias.
  if (/\btoken["']?[ \t]*:[ \t]*[^\s{#]/.test(text.replace(/(^|\s)#.*/g, '')))
    throw new HelioError(
      code,
      `${file}: \`token\` must name where the key is, and not contain the key.`,
      'Write token: { env: VARIABLE } or token: { file: PATH }.',
    );
  const kind = { file, code, schema: gridSourcesSchema, published: 'docs/guides/emissions.md#grid-signals' } as const;
  const { sources } = parseYaml(text, { ...kind, exampleOf: () => EXAMPLE });
  const real = (at: string): string => orUndefined(() => realpathSync(at)) ?? path.resolve(at);
  return sources.map((source) => {
    if (!('token' in source)) return source;
    const keyFile = source.token.file && path.resolve(path.dirname(file), source.token.file);
    const folder = keyFile && exposed.find((each) => real(keyFile).startsWith(real(each) + path.sep));
    if (folder)
      throw new HelioError(
        code,
        `${file}: the key of ${source.kind} is in ${folder}, which backups copy or tenants can read.`,
        'Move the key to another folder, or pass it in an environment variable.',
      );
    const token = { ...source.token, file: keyFile };
    secret(token, { env }, 'token', source.kind === 'watttime' ? 'password' : 'token');
    return { ...source, token };
  });
}

const AHEAD_MS = 48 * HOUR_MS;
/** These limits protect the operator's quota from a provider that asks for ever new places. */
const MAX_KEPT = 1_000;
const MAX_NEW_PER_HOUR = 600;
const FAILED_LOOKUP_MS = 5 * 60_000;

type Rates = NonNullable<GridRates['rates']>;

export class GridSources {
  readonly #sources: readonly { readonly source: GridSource; readonly lookUp: ReturnType<typeof zoneLookupOf> }[];
  readonly #deps: SourceDeps;
  readonly #zones = new Map<string, { readonly zone: Promise<string>; untilMs: number }>();
  readonly #regions = new Map<string, ReturnType<typeof serviceIntensity>>();
  #added = { hour: 0, count: 0 };

  constructor(sources: readonly GridSource[], deps: Omit<SourceDeps, 'cacheFolder'>) {
    this.#sources = sources.map((source) => ({ source, lookUp: zoneLookupOf(source, deps) }));
    this.#deps = deps;
  }

  get hasSource(): boolean {
    return this.#sources.length > 0;
  }

  /** The rates of the first source that has some for the place. The log, but no provider, gets a source's error. */
  async ratesFor(place: GridRatesQuery): Promise<GridRates> {
    const { hasSource } = this;
    if (!hasSource || (place.zone ?? place.latitudeDeg ?? place.longitudeDeg) === undefined) return { hasSource };
    let problem = "none of the operator's sources covers this place";
    for (const [index, { source }] of this.#sources.entries())
      try {
        const config = await this.#configFor(index, place);
        const rates = config && (await this.#read(index, config));
        if (rates !== undefined) return { hasSource, rates };
      } catch (error) {
        if (!(error instanceof HelioError)) throw error;
        problem = `its source ${source.kind} fails or does not cover this place; the server's log says why`;
      }
    return { hasSource, problem };
  }

  async #configFor(index: number, { zone, latitudeDeg, longitudeDeg }: GridRatesQuery) {
    const { source } = this.#sources[index]!;
    const position =
      latitudeDeg === undefined || longitudeDeg === undefined ? undefined : { latitudeDeg, longitudeDeg };
    const known = zone ?? (position && regionAt(position));
    if (source.kind === 'gb-carbon-intensity') return known === 'GB' ? { ...source, fallback: [] } : undefined;
    if (source.kind === 'midas') {
      const region = MIDAS_REGIONS.find((each) => each === known);
      return region && { ...source, region, fallback: [] };
    }
    const found = zone ?? (position && (await this.#zoneAt(index, position)));
    return found === undefined ? undefined : { ...source, zone: found, fallback: [] };
  }

  #zoneAt(index: number, position: { readonly latitudeDeg: number; readonly longitudeDeg: number }): Promise<string> {
    const { nowMs, say } = this.#deps;
    const key = `${index} ${position.latitudeDeg.toFixed(2)} ${position.longitudeDeg.toFixed(2)}`;
    if (nowMs() >= (this.#zones.get(key)?.untilMs ?? 0)) this.#zones.delete(key);
    return this.#kept(this.#zones, key, () => {
      const entry = { zone: this.#sources[index]!.lookUp!(position), untilMs: Number.POSITIVE_INFINITY };
      entry.zone.catch((error: Error) => {
        entry.untilMs = nowMs() + FAILED_LOOKUP_MS;
        say(`The grid region of a provider was not found. ${error.message}`);
      });
      return entry;
    }).zone;
  }

  async #read(index: number, config: ServiceConfig): Promise<Rates | undefined> {
    const key = `${index} ${'region' in config ? config.region : 'zone' in config ? config.zone : ''}`;
    const get = this.#kept(this.#regions, key, () => serviceIntensity(config, undefined, this.#deps));
    const fromMs = Math.floor(this.#deps.nowMs() / HOUR_MS) * HOUR_MS;
    const { marginalG, averageG } = await get(fromMs, fromMs + AHEAD_MS);
    const { startMs, stepMs, values, origin } = (marginalG ?? averageG)!;
    if (values.every(Number.isNaN)) return undefined;
    return {
      signal: marginalG === undefined ? 'average' : 'marginal',
      // A service's own remarks may describe the operator's account.
      method: origin.method.split(';')[0]!,
      fetchedAtS: Date.parse(origin.vintage!) / 1000,
      isStale: origin.insteadOf !== undefined,
      fromS: startMs / 1000,
      stepS: stepMs / 1000,
      gPerKWh: Array.from(values, (rate) => (Number.isNaN(rate) ? null : Math.round(10 * rate) / 10)),
    };
  }

  /** Drops the least recently used entry when the map is full. */
  #kept<T>(entries: Map<string, T>, key: string, make: () => T): T {
    if (!entries.has(key)) this.#countNew();
    const entry = entries.get(key) ?? make();
    entries.delete(key);
    entries.set(key, entry);
    if (entries.size > MAX_KEPT) entries.delete(entries.keys().next().value!);
    return entry;
  }

  #countNew(): void {
    const hour = Math.floor(this.#deps.nowMs() / HOUR_MS);
    this.#added = { hour, count: 1 + (this.#added.hour === hour ? this.#added.count : 0) };
    if (this.#added.count <= MAX_NEW_PER_HOUR) return;
    const error = new HelioError(
      'HELIO-6201',
      `Providers have asked for the grid rates of more than ${MAX_NEW_PER_HOUR} new places in this hour.`,
      'Further places are looked up in the next hour.',
    );
    if (this.#added.count === MAX_NEW_PER_HOUR + 1) this.#deps.say(error.message);
    throw error;
  }
}
