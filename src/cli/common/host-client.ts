import { randomUUID } from 'node:crypto';
import path from 'node:path';
import type { SiteQuality } from '../../coordinator/core/site-quality.ts';
import type { IslandShare, RunEnergy } from '../../coordinator/features/energy/run-energy.ts';
import { Grants } from '../../host/auth/grants.ts';
import { marketFolder } from '../../market/server/market-host.ts';
import { type Address, addressOfUrl, ask as askAt, type Question } from '../../net/http-client.ts';
import type { LinkQuality } from '../../protocol/link-quality.ts';
import type { Standing } from '../../protocol/standing.ts';
import { readAdminToken } from '../../run/folder/admin-token.ts';
import { findSecrets, missingSecrets } from '../../run/folder/run-secrets.ts';
import { lastServed, readServed } from '../../run/network/addresses.ts';
import { type HostAddress, hostFolder, readHostAddress } from '../../run/network/host-address.ts';
import { HelioError } from '../../util/errors.ts';
import type { CommandContext } from './context.ts';

/** Whom to ask, and as whom. */
interface Target extends Address {
  readonly token: string;
  /** What starts it, where it does not answer. */
  readonly remedy: string;
}

type Method = Question['method'];

/** A host answers a submission when the run is prepared: its tokenizer is trained before. */
const PREPARED_MS = 3_600_000;
const withinMs = (method: Method): number | undefined => (method === 'GET' ? undefined : PREPARED_MS);
const TOKEN_S = 3_600;

/**
 * Asks the coordinator that serves a run on this machine, as its host.
 *
 * @throws HelioError HELIO-4002 when it does not answer, HELIO-1005 when it was never served or says no
 */
export async function askCoordinator<T>(folder: string, method: Method, at: string, body?: unknown): Promise<T> {
  const served = readServed(folder);
  const token = tokenOf(folder);
  const remedy = `Start it: \`heliotrope serve --resume ${path.basename(folder)}\`.`;
  const own = served.name === undefined ? at : at.replace(/^\/v1/, `/v1/runs/${served.name}/coordinator`);
  return ask<T>({ ...here(served), token, remedy }, method, own, body);
}

/** What its host says of a run on this machine, also of one that has no coordinator yet. @throws HelioError as {@link askCoordinator} */
export async function askAboutRun<T>(folder: string): Promise<T> {
  const served = readServed(folder);
  const token = tokenOf(folder);
  return ask<T>({ ...here(served), token, remedy: '' }, 'GET', `/v1/runs/${path.basename(folder)}`, undefined);
}

/** @throws HelioError HELIO-4002 for a folder that came without its secrets: no coordinator here can be serving it */
function tokenOf(folder: string): string {
  if (findSecrets(folder) !== undefined) return readAdminToken(folder);
  const { what, remedy } = missingSecrets(folder);
  throw new HelioError('HELIO-4002', what, remedy);
}

/** Who hosts a run of this folder: the process that served it last, or the host of many. */
async function hostOf(runs: string, run: string | undefined): Promise<HostAddress | undefined> {
  const own = run === undefined ? undefined : lastServed(path.join(runs, run));
  return own !== undefined && (await showsRuns(own, runs)) ? own : readHostAddress(hostFolder(runs));
}

/**
 * Asks a host of runs: the one of this folder of runs, or one that is named.
 *
 * @param run what is asked is about this one
 * @param named https://HOST:PORT, with #fingerprint=… where no authority vouches for its certificate
 * @throws HelioError HELIO-4002 when it does not answer, or what it refuses for
 */
export async function askHost<T>(
  named: string | undefined,
  { runs, environment }: CommandContext,
  method: Method,
  at: string,
  body?: unknown,
  run?: string,
): Promise<T> {
  if (named !== undefined) return ask<T>(await elsewhere(named, environment), method, at, body, withinMs(method));
  const address = await hostOf(runs, run);
  const remedy =
    'Start it: `heliotrope serve`. Or name another: --runs FOLDER, as it was started with; on another machine --host URL. `heliotrope runs` lists runs that were served one by one.';
  if (address === undefined) throw new HelioError('HELIO-4002', `No host has served the runs in ${runs}.`, remedy);
  return askAsOperator<T>({ ...here(address), remedy }, runs, method, at, body);
}

/**
 * Asks about a run that is not in this folder: hosts of one database answer for each other.
 *
 * @param missing what is wrong where there is no host, or no run of that name
 * @throws missing, or what the host that has it refuses for
 */
export async function askOtherHost<T>(
  missing: unknown,
  context: CommandContext,
  method: Method,
  at: string,
  body?: unknown,
): Promise<T> {
  return askHost<T>(undefined, context, method, at, body).catch((error: unknown) => {
    throw error instanceof HelioError && /^HELIO-(1005|4002)$/.test(error.code) ? missing : error;
  });
}

/** Asks the host of this folder's market, as its operator. @throws HelioError HELIO-4002 when it does not answer, or what it refuses for */
export async function askMarketHost<T>(
  { runs }: CommandContext,
  method: Method,
  at: string,
  body?: unknown,
): Promise<T> {
  const address = readHostAddress(marketFolder(runs));
  const remedy = 'Start it on this machine: `heliotrope market serve`.';
  if (address === undefined) throw new HelioError('HELIO-4002', `There was never a market in ${runs}.`, remedy);
  return askAsOperator<T>({ ...here(address), remedy }, runs, method, at, body);
}

/** Whoever may write into the folder of runs is their operator. */
async function askAsOperator<T>(
  target: Omit<Target, 'token'>,
  runs: string,
  method: Method,
  at: string,
  body: unknown,
): Promise<T> {
  const grants = new Grants(runs);
  const terms = { kind: 'token', name: 'a command', role: 'operator', run: null, island: null } as const;
  const { secret: token, grant } = grants.make({ ...terms, forS: TOKEN_S });
  try {
    return await ask<T>({ ...target, token }, method, at, body, withinMs(method));
  } finally {
    grants.revoke(grant.id);
  }
}

/** The beginning of a host's links, as seen from this machine. */
export function pageOf(address: HostAddress): string {
  const { host, port, secure } = here(address);
  return `${secure ? 'https' : 'http'}://${host.includes(':') ? `[${host}]` : host}:${port}`;
}

/**
 * Whether a host shows the runs of this folder: it knows what was just written there, and only its owner can read. Others must not be given a link.
 */
export async function showsRuns(address: HostAddress, runs: string): Promise<boolean> {
  const grants = new Grants(runs);
  const terms = { kind: 'token', name: randomUUID(), role: 'viewer', run: null, island: null } as const;
  const { secret: token, grant } = grants.make({ ...terms, forS: 10 });
  try {
    const target = { ...here(address), token, remedy: '' };
    const session = await ask<{ readonly name?: unknown }>(target, 'GET', '/v1/session', undefined, 2_000);
    return session.name === terms.name;
  } catch {
    return false;
  } finally {
    grants.revoke(grant.id);
  }
}

function here({ listens, secure, certificate }: HostAddress): Omit<Target, 'token' | 'remedy'> {
  const host = listens.host === '0.0.0.0' ? '127.0.0.1' : listens.host === '::' ? '::1' : listens.host;
  return { host, port: listens.port, secure, certificate: certificate ?? undefined };
}

async function elsewhere(named: string, { HELIOTROPE_TOKEN: token }: NodeJS.ProcessEnv): Promise<Target> {
  if (token === undefined)
    throw new HelioError(
      'HELIO-1006',
      `HELIOTROPE_TOKEN is not set, and ${named.slice(0, 100)} asks who you are.`,
      'Make one there: `heliotrope token make --role operator`.',
    );
  const address = await addressOfUrl(named, '--host');
  return { ...address, token, remedy: 'Look whether it runs, and whether a firewall is between.' };
}

const ask = <T>(
  { token, remedy, ...address }: Target,
  method: Method,
  at: string,
  body: unknown,
  withinMs?: number,
): Promise<T> =>
  askAt<T>(address, {
    method,
    at,
    body,
    remedy,
    authorization: `Bearer ${token}`,
    ...(withinMs === undefined ? {} : { withinMs }),
  });

export interface Status {
  readonly phase: string;
  readonly runStep: number;
  readonly steps: number;
  readonly merges: number;
  readonly mergedTokens: number;
  readonly validationLoss: number | null;
  readonly checkpoint: string | null;
  readonly checkpointMissing: readonly string[];
  /** Coordinators of earlier versions do not say. */
  readonly energy?: RunEnergy;
  readonly relays?: readonly { readonly relay: string; readonly islands: number }[];
  readonly islands: readonly {
    readonly island: string;
    readonly status: string;
    readonly step: number | null;
    readonly tokens: number;
    readonly offences: number;
    readonly standing: Standing;
    readonly relay?: string;
    readonly asleepSinceS?: number | null;
    readonly energy?: IslandShare;
    readonly link?: LinkQuality;
    readonly measured?: SiteQuality;
  }[];
}
