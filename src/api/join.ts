/** One island in this process, for `heliotrope join` and the public `join`. */

import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { availableParallelism, hostname } from 'node:os';
import path from 'node:path';
import { keptIdentity } from '../config/identity-file.ts';
import { keptJobOf } from '../config/run-file.ts';
import { requireApproved, type Terms } from '../island/core/contract.ts';
import type { DataAccess } from '../island/core/data-access.ts';
import { answeredIn } from '../island/node/federation/answer-log.ts';
import { AuditFile } from '../island/node/federation/audit-log.ts';
import { readContract } from '../island/node/federation/contract-file.ts';
import { runIsland } from '../island/node/run-island.ts';
import { siteFolder, stateFolder } from '../island/node/storage/state-folder.ts';
import { routesOf } from '../island/node/transport/routes.ts';
import { requireProvider } from '../ml/engine/node-runtime.ts';
import type { Provider } from '../ml/engine/session.ts';
import { findRuns } from '../net/lan/discovery.ts';
import { linkByCode, type Search } from '../net/lan/join-by-code.ts';
import { CODE_PATTERN } from '../net/lan/join-code.ts';
import type { Identity } from '../protocol/identity.ts';
import type { InvitationLink } from '../protocol/invitation.ts';
import { readLink } from '../protocol/invitation.ts';
import type { Place } from '../protocol/place.ts';
import type { LinkOptions } from '../provider/bandwidth-limits.ts';
import { openIslandLink } from '../provider/bandwidth-limits.ts';
import type { OpenSite } from '../provider/control-loop.ts';
import { openHomeOf } from '../provider/home.ts';
import { readSiteFile } from '../provider/site-file.ts';
import { nameIn } from '../run/folder/run-identity.ts';
import { openSimulatedHome } from '../run/simulated/simulated-home.ts';
import { readClock } from '../simulate/site-clock.ts';
import { HelioError } from '../util/errors.ts';
import { VERSION } from '../util/package.ts';
import type { OperationContext } from './context.ts';
import { saveResult } from './site-result.ts';
import type { JoinResult } from './types.ts';

export interface JoinOptions extends LinkOptions {
  readonly name?: string;
  readonly threads?: number;
  readonly device: Provider;
  readonly state?: string;
  readonly data?: readonly string[];
  /** Of questions about them: what all answers may say about any one row. */
  readonly epsilon?: number;
  readonly dataCache: number;
  /** The folder of a run that is hosted on this machine; `train` sets it. */
  readonly runFolder?: string;
  readonly at?: readonly string[];
  readonly patience: number;
  readonly evaluate: boolean;
  /** False: the result of a federation is not downloaded at its end. */
  readonly fetch?: boolean;
  readonly parent?: boolean;
  readonly quiet?: boolean;
  readonly trace?: string;
  readonly streams?: number;
  readonly uplink?: readonly string[];
  /** A port; false: none. */
  readonly listen?: number | false;
  readonly site?: string;
  /** What this site has approved. */
  readonly contract?: string;
  /** FILE#NAME of a simulated home, and the clock that it lives by; `train --homes` sets them. */
  readonly simulatedHome?: string;
  readonly siteClock?: string;
}

export const JOIN_DEFAULTS = { device: 'cpu', dataCache: 4, patience: 3_600, evaluate: true } as const;

/** The island's name: from the options, else from the site file, else from the hostname. @throws HelioError HELIO-1006 */
export function islandNameOf(options: JoinOptions): string {
  const name = options.name ?? (options.site === undefined ? defaultName() : readSiteFile(options.site).name);
  if (!/^[a-z0-9][a-z0-9-]{0,62}$/.test(name)) {
    throw new HelioError(
      'HELIO-1006',
      `--name ${name} is not a valid name for an island.`,
      'Use up to 63 lower-case letters, digits and dashes.',
    );
  }
  return name;
}

/**
 * Trains as one island until the run ends or `context.signal` aborts.
 *
 * @param where an invitation link or a join code
 * @returns undefined if it was stopped before it connected
 */
export async function joinRun(
  where: string,
  options: JoinOptions,
  context: Omit<OperationContext, 'runs'> & { readonly signal: AbortSignal },
): Promise<(JoinResult & { readonly isStopped: boolean }) | undefined> {
  const name = islandNameOf(options);
  const { notify: log } = context;
  requireProvider(options.device);
  // `train` sets HELIOTROPE_KEY_FILE: its islands keep their checkpoints in the run folder, but not their keys.
  const identity = await keptIdentity(
    context.environment.HELIOTROPE_KEY_FILE ||
      path.join(options.state ?? stateFolder(context.environment), 'island.key'),
  );
  const revoked = new AbortController();
  // Also aborted when the contract is revoked.
  const signal = AbortSignal.any([context.signal, revoked.signal]);
  const link = CODE_PATTERN.test(where)
    ? await byCode(where.toLowerCase(), options.at ?? [], log, signal)
    : readLink(where);
  if (link === undefined) return undefined;
  const { addresses, invitation } = link;
  log(`joining ${addresses[0]}`);
  const access = accessOf(options, answeredIn(options.state ?? stateFolder(context.environment)));
  if (access.kind === 'own') log('it works on all of its own data, which stay here');
  const approved = options.contract === undefined ? undefined : await approvedTerms(options.contract, identity, log);
  if (options.contract !== undefined)
    onRevoked(options.contract, identity, () => {
      log('its approval was taken back: it leaves, and hands nothing in any more');
      revoked.abort();
    });
  const islandFolder = (run: string): string =>
    options.state ?? path.join(stateFolder(context.environment), 'islands', `${run}-${name}`);
  // A site file that is wrong is told before anything is connected.
  const opening = openHome(options, log, context);
  await Promise.race([opening, signal.aborted || once(signal, 'abort')]);
  if (signal.aborted) {
    // Meters that do not answer keep nobody here: what opens late is closed again.
    opening.then((late) => late?.close()).catch(() => {});
    if (!revoked.signal.aborted) log('stopped; the same command joins again');
    return undefined;
  }
  const home = await opening;
  const ownLink = openIslandLink(options, home?.linkCaps, log);
  const routes = routesOf(link, options.uplink ?? [], options.streams);
  const audit =
    approved === undefined ? undefined : openAudit(path.join(islandFolder(approved.run), 'audit.jsonl'), log);
  let result: string | null = null;
  const fetchResult = async (run: string): Promise<void> => {
    const out = path.resolve(islandFolder(run), `result-${run}`);
    const onRequest = (at: string, authorization: string): void =>
      audit?.add({ kind: 'get-result', path: at }, at.length + authorization.length);
    const from = { routes, run, name: link.run ?? nameIn(run), identity, down: ownLink.down };
    result = await saveResult({ ...from, out, signal: signal, onRequest }, log);
  };
  const ending = await runIsland({
    link: ownLink,
    rules: home?.governor,
    books: home?.books,
    onBytes: home?.onBytes,
    place: home?.place,
    routes,
    name,
    identity,
    invitation,
    software: `heliotrope ${VERSION}`,
    threads: options.threads ?? availableParallelism(),
    device: options.device,
    stateFolder: islandFolder,
    data: access,
    cacheBytes: 1e9 * options.dataCache,
    patienceS: options.patience,
    evaluates: options.evaluate,
    log,
    traceFile: options.trace,
    listen: options.listen === false ? undefined : (options.listen ?? 0),
    signal: signal,
    fetchResult: access.kind === 'own' && options.fetch !== false ? fetchResult : undefined,
    contract: approved,
    over: (connection) => audit?.over(connection) ?? connection,
  }).finally(() => {
    ownLink.close();
    return home?.close();
  });
  const isStopped = ending === 'interrupted' && signal.aborted;
  const stopped = revoked.signal.aborted
    ? 'stopped, as its approval was taken back'
    : 'stopped; the same command joins again';
  log(isStopped ? stopped : `the run is over for this island: ${ending}`);
  return { island: name, ending, ...(result === null ? {} : { result }), isStopped };
}

async function approvedTerms(file: string, { publicKey }: Identity, say: (sentence: string) => void): Promise<Terms> {
  const terms = await requireApproved(readContract(file), publicKey);
  say(`it takes part as approved in ${file}, and in nothing else`);
  return terms;
}

const LOOK_MS = 1_000;

/** Whoever has approved a contract can take that back while his site takes part. */
function onRevoked(file: string, { publicKey }: Identity, leave: () => void): void {
  const timer = setInterval(async () => {
    try {
      await requireApproved(readContract(file), publicKey);
    } catch {
      clearInterval(timer);
      leave();
    }
  }, LOOK_MS);
  timer.unref();
}

/** Who has approved what leaves the house can also see what did. */
function openAudit(file: string, say: (sentence: string) => void): AuditFile {
  const audit = new AuditFile(file, () => Date.now() / 1000);
  say(`all that it sends is written down: heliotrope site audit ${file}`);
  return audit;
}

async function openHome(
  { site, simulatedHome, siteClock, state }: JoinOptions,
  say: (sentence: string) => void,
  { environment }: Pick<OperationContext, 'environment'>,
): Promise<
  | (Pick<OpenSite, 'governor' | 'close'> &
      Partial<Pick<OpenSite, 'books' | 'onBytes' | 'linkCaps'>> & { readonly place?: Place | undefined })
  | undefined
> {
  if (simulatedHome !== undefined)
    return openSimulatedHome(simulatedHome, readClock(siteClock ?? ''), state ?? siteFolder(environment));
  return site === undefined ? undefined : openHomeOf(site, environment, say);
}

/** His own files where the owner named some; otherwise what the coordinator delivers. */
function accessOf({ data, epsilon, runFolder }: JoinOptions, answered: string): DataAccess {
  if (data !== undefined)
    return {
      kind: 'own',
      paths: data.map((p) => path.resolve(p)),
      answers: { file: answered, mostEpsilon: epsilon },
    };
  if (runFolder === undefined) return { kind: 'delivered' };
  const [job, folder] = [keptJobOf(runFolder), path.resolve(runFolder)];
  return { kind: 'shared', data: job.data, folder };
}

export const SEARCH_S = 4;

/** The link that the host of a code's run gives whoever knows the code; undefined when it was stopped meanwhile. */
async function byCode(
  code: string,
  at: readonly string[],
  say: (sentence: string) => void,
  signal: AbortSignal,
): Promise<InvitationLink | undefined> {
  const candidates: Search['candidates'] = async (found, ended) => {
    for (const address of at) found({ name: 'what was named', addresses: [address], secure: undefined });
    if (at.length > 0) return;
    await findRuns(
      SEARCH_S,
      ({ run, addresses, secure, takesCodes }) => takesCodes && found({ name: run, addresses, secure }),
      ended,
    );
  };
  try {
    const link = await linkByCode({ code, candidates, say, signal });
    if (!link.secure)
      say('the host serves without TLS: anybody in between can read the model, and change what the host sends');
    return link;
  } catch (error) {
    if (signal.aborted) return undefined;
    throw error;
  }
}

/** The machine's name, and a few letters that tell two processes on it apart. */
function defaultName(): string {
  const host =
    hostname()
      .toLowerCase()
      .replace(/[^a-z0-9]+/g, '-')
      .replace(/^-+|-+$/g, '')
      .slice(0, 40) || 'island';
  return `${host}-${createHash('sha256').update(`${hostname()} ${process.pid}`).digest('hex').slice(0, 4)}`;
}
