/** The options of `join`, and the island's name that follows from them. */

import { createHash } from 'node:crypto';
import { hostname } from 'node:os';
import path from 'node:path';
import type { LinkOptions } from '../../energy/provider/bandwidth-limits.ts';
import { readSiteFile } from '../../energy/provider/site-file.ts';
import { type PublicProfile, publicProfileSchema } from '../../exchange/protocol/public-profile.ts';
import type { EngineOptions } from '../../ml/engine-choice/options.ts';
import { HelioError } from '../../util/errors.ts';

export interface JoinOptions extends LinkOptions, EngineOptions {
  readonly name?: string;
  /** The owner's consent to be named on the run's public page. */
  readonly publicName?: string;
  readonly publicRegion?: string;
  readonly threads?: number;
  /** The engine that `train` or `provide` has chosen for this island, as JSON. */
  readonly selected?: string;
  readonly state?: string;
  readonly data?: readonly string[];
  /** Cap on the total ε per row of `data`, over all runs and queries. */
  readonly epsilon?: number;
  /** Agrees to send updates or scores of `data` that neither masks nor noise protect. */
  readonly allowUnmasked?: boolean | undefined;
  readonly dataCache: number;
  /** The folder of a run that is hosted on this machine; `train` sets it. */
  readonly runFolder?: string;
  readonly at?: readonly string[];
  readonly reconnectTimeout: number;
  readonly evaluate: boolean;
  /** The role in a reinforcement learning run. By default the host chooses. */
  readonly role?: 'learner' | 'rollout' | undefined;
  /** False: do not download the result when a federated run ends. */
  readonly fetch?: boolean;
  /** False: do not compare the result of a federation with a model trained on `data` alone. */
  readonly compare?: boolean;
  readonly exitOnStdinClose?: boolean;
  readonly quiet?: boolean;
  readonly trace?: string;
  readonly streams?: number;
  readonly bindAddress?: readonly string[];
  /** Port for butterfly peers; false opens none. */
  readonly listen?: number | false;
  readonly site?: string;
  /** Path of the contract that this site has signed. */
  readonly contract?: string;
  /** FILE#NAME of a simulated home, and its simulated clock. `train --homes` sets both. */
  readonly simulatedHome?: string;
  readonly siteClock?: string;
}

export const JOIN_DEFAULTS = { device: 'auto', dataCache: 4, reconnectTimeout: 3_600, evaluate: true } as const;

/** The island's name: from the options, else from the site file, else from the hostname. @throws HelioError HELIO-1006 */
export function islandNameOf(options: JoinOptions): string {
  const name = options.name ?? (options.site === undefined ? defaultName(options) : readSiteFile(options.site).name);
  requireIslandName(name, `--name ${name}`);
  return name;
}

/** @param shown the name, as the error shows it @throws HelioError HELIO-1006 */
export function requireIslandName(name: string, shown: string): void {
  if (/^[a-z0-9][a-z0-9-]{0,62}$/.test(name)) return;
  throw new HelioError(
    'HELIO-1006',
    `${shown} is not a valid name for an island.`,
    'Use up to 63 lower-case letters, digits and dashes.',
  );
}

/**
 * The profile that the owner consents to publish: from the options, else from the site file.
 * @throws HelioError HELIO-1006
 */
export function publicProfileOf(options: JoinOptions, ofSite: PublicProfile | undefined): PublicProfile | undefined {
  const { publicName: name = ofSite?.name, publicRegion: region = ofSite?.region } = options;
  if (name === undefined && region === undefined) return undefined;
  if (name === undefined)
    throw new HelioError('HELIO-1006', '--public-region needs --public-name.', 'Add a name, or remove the region.');
  const { data, error } = publicProfileSchema.safeParse({ name, region });
  if (error === undefined) return data;
  const { path: keys, message } = error.issues[0]!;
  throw new HelioError('HELIO-1006', `--public-${String(keys[0])} ${message}.`, 'Correct it, or omit it.');
}

/** The hostname, with a suffix that distinguishes islands on one machine. A site gets the same name when it rejoins. */
function defaultName({ data, state }: JoinOptions): string {
  const own = data === undefined ? process.pid : [state ?? [], data].flat().map((each) => path.resolve(each));
  return `${hostLabel()}-${createHash('sha256').update(`${hostname()} ${own}`).digest('hex').slice(0, 4)}`;
}

/** The hostname, as the first part of an island's name. */
export const hostLabel = (): string =>
  hostname()
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
    .replace(/^-+|-+$/g, '')
    .slice(0, 40) || 'island';

/** Says how to rejoin. A name that {@link defaultName} derives from the process ID differs at the next start. */
export function stoppedNotice({ name, site, data }: JoinOptions, island: string): string {
  const keepsName = name !== undefined || site !== undefined || data !== undefined;
  return `stopped; run the same command to rejoin${keepsName ? '' : `, with --name ${island} to use its checkpoint`}`;
}
