/** The CLI's client for the HTTP API of a host. For a local host it creates a short-lived token in the runs folder. */

import { randomUUID } from 'node:crypto';
import path from 'node:path';
import type { SiteQuality } from '../../coordinator/core/validation/site-quality.ts';
import type { IslandShare, RunEnergy } from '../../coordinator/features/energy/run-energy.ts';
import { readAdminToken } from '../../coordinator/run-folder/admin-token.ts';
import { findSecrets, missingSecrets } from '../../coordinator/run-folder/run-secrets.ts';
import { type Address, addressOfUrl, requestJson as askAt, type JsonRequest } from '../../exchange/net/http-client.ts';
import type { EngineReport } from '../../exchange/protocol/engine-report.ts';
import type { LinkQuality } from '../../exchange/protocol/link-quality.ts';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { Grants } from '../../host/auth/grants.ts';
import { lastServed, readServed } from '../../host/listener/addresses.ts';
import { type HostAddress, hostFolder, localAddressOf, readHostAddress } from '../../host/listener/host-address.ts';
import { marketFolder } from '../../market/server/market-host.ts';
import { HelioError } from '../../util/errors.ts';
import { runArgument } from '../../util/run-argument.ts';
import type { CommandContext } from './context.ts';

/** A host's address and the token for it. */
interface Target extends Address {
  readonly token: string;
  /** Advice for the error message if the host does not respond. */
  readonly remedy: string;
}

type Method = JsonRequest['method'];

/** Timeout for non-GET requests. A submission is answered only once the run and its tokenizer are prepared. */
const WRITE_TIMEOUT_MS = 3_600_000;
const withinMs = (method: Method): number | undefined => (method === 'GET' ? undefined : WRITE_TIMEOUT_MS);
const TOKEN_LIFETIME_S = 3_600;

/** Calls a local run's coordinator as admin. Throws HELIO-4002 if unreachable, HELIO-1005 if unserved or refused. */
export async function askCoordinator<T>(folder: string, method: Method, at: string, body?: unknown): Promise<T> {
  const served = readServed(folder);
  const token = tokenOf(folder);
  const remedy = `Start it: \`heliotrope serve --resume ${runArgument(folder)}\`.`;
  const own = served.name === undefined ? at : at.replace(/^\/v1/, `/v1/runs/${served.name}/coordinator`);
  return ask<T>({ ...localAddressOf(served), token, remedy }, method, own, body);
}

/** Like {@link askCoordinator}, but fetches the run's status from its host, even if it has no coordinator yet. */
export async function askAboutRun<T>(folder: string): Promise<T> {
  const served = readServed(folder);
  const token = tokenOf(folder);
  return ask<T>(
    { ...localAddressOf(served), token, remedy: '' },
    'GET',
    `/v1/runs/${path.basename(folder)}`,
    undefined,
  );
}

/** @throws HelioError HELIO-4002 if the folder was copied without its secrets, so no local coordinator serves it */
function tokenOf(folder: string): string {
  if (findSecrets(folder) !== undefined) return readAdminToken(folder);
  const { what, remedy } = missingSecrets(folder);
  throw new HelioError('HELIO-4002', what, remedy);
}

/** The address of a run's host: the process that last served the run, or else the multi-run host. */
async function hostOf(runs: string, run: string | undefined): Promise<HostAddress | undefined> {
  const own = run === undefined ? undefined : lastServed(path.join(runs, run));
  return own !== undefined && (await servesRunsFolder(own, runs)) ? own : readHostAddress(hostFolder(runs));
}

/**
 * Sends a request to the host of the runs folder, or to a remote host.
 *
 * @param named a remote host as https://HOST:PORT, with #fingerprint=… for a self-signed certificate
 * @param run the run that the request is about
 * @throws HelioError HELIO-4002 if the host does not respond, or the error with which it refuses
 */
export async function askHost<T>(
  named: string | undefined,
  { runs, environment }: CommandContext,
  method: Method,
  at: string,
  body?: unknown,
  run?: string,
): Promise<T> {
  if (named !== undefined) return ask<T>(await remoteTarget(named, environment), method, at, body, withinMs(method));
  const address = await hostOf(runs, run);
  const remedy =
    'Start it: `heliotrope serve`. To reach another host, give its --runs FOLDER, or --host URL for another machine. `heliotrope runs` lists runs that were served individually.';
  if (address === undefined) throw new HelioError('HELIO-4002', `No host has served the runs in ${runs}.`, remedy);
  return askAsOperator<T>({ ...localAddressOf(address), remedy }, runs, method, at, body);
}

/**
 * Requests a run that is not in the runs folder. Hosts that share a database forward such requests.
 *
 * @param missing the error to throw if there is no host or no such run
 * @throws `missing`, or the error with which the run's host refuses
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

/** Calls the local market as its operator. Throws the market's refusal, or HELIO-4002 if it does not respond. */
export async function askMarketHost<T>(
  { runs }: CommandContext,
  method: Method,
  at: string,
  body?: unknown,
): Promise<T> {
  const address = readHostAddress(marketFolder(runs));
  const remedy = 'Start it on this machine: `heliotrope market serve`.';
  if (address === undefined) throw new HelioError('HELIO-4002', `No market has been hosted in ${runs}.`, remedy);
  return askAsOperator<T>({ ...localAddressOf(address), remedy }, runs, method, at, body);
}

/** Write access to the runs folder grants the operator role. */
async function askAsOperator<T>(
  target: Omit<Target, 'token'>,
  runs: string,
  method: Method,
  at: string,
  body: unknown,
): Promise<T> {
  const grants = new Grants(runs);
  const terms = { kind: 'token', name: 'a command', role: 'operator', run: null, island: null } as const;
  const { secret: token, grant } = grants.make({ ...terms, forS: TOKEN_LIFETIME_S });
  try {
    return await ask<T>({ ...target, token }, method, at, body, withinMs(method));
  } finally {
    grants.revoke(grant.id);
  }
}

export function baseUrlOf(address: HostAddress): string {
  const { host, port, secure } = localAddressOf(address);
  return `${secure ? 'https' : 'http'}://${host.includes(':') ? `[${host}]` : host}:${port}`;
}

/**
 * Whether the process at `address` serves this runs folder: it must recognize a token that was just written there. Any
 * other process must not be sent a sign-in link.
 */
export async function servesRunsFolder(address: HostAddress, runs: string): Promise<boolean> {
  const grants = new Grants(runs);
  const terms = { kind: 'token', name: randomUUID(), role: 'viewer', run: null, island: null } as const;
  const { secret: token, grant } = grants.make({ ...terms, forS: 10 });
  try {
    const target = { ...localAddressOf(address), token, remedy: '' };
    const session = await ask<{ readonly name?: unknown }>(target, 'GET', '/v1/session', undefined, 2_000);
    return session.name === terms.name;
  } catch {
    return false;
  } finally {
    grants.revoke(grant.id);
  }
}

async function remoteTarget(named: string, { HELIOTROPE_TOKEN: token }: NodeJS.ProcessEnv): Promise<Target> {
  if (token === undefined)
    throw new HelioError(
      'HELIO-1006',
      `HELIOTROPE_TOKEN is not set, and ${named.slice(0, 100)} requires a token.`,
      'Create one on that host: `heliotrope token create --role operator`.',
    );
  const address = await addressOfUrl(named, '--host');
  return { ...address, token, remedy: 'Check that the host is running and that no firewall blocks it.' };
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
  /** Hosts of earlier versions omit it. */
  readonly mergedSteps?: number;
  readonly mergedTokens: number;
  readonly validationLoss: number | null;
  readonly sourceLosses?: Readonly<Record<string, number>>;
  readonly checkpoint: string | null;
  readonly checkpointMissing: readonly string[];
  readonly waiting?: ExplainedStatus;
  /** Absent for coordinators of earlier versions. */
  readonly energy?: RunEnergy;
  readonly relays?: readonly { readonly relay: string; readonly islands: number }[];
  readonly islands: readonly {
    readonly island: string;
    readonly status: string;
    readonly step: number | null;
    readonly tokens: number;
    readonly offences: number;
    readonly standing: ExplainedStatus;
    readonly relay?: string;
    readonly asleepSinceS?: number | null;
    readonly engine?: EngineReport;
    readonly energy?: IslandShare;
    readonly link?: LinkQuality;
    readonly measured?: SiteQuality;
  }[];
}
