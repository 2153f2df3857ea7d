/**
 * One island in this process, for `heliotrope join` and the public `join`. The parts that it connects are in `join/`:
 *
 * - `options.ts`: the options and the island's name
 * - `link.ts`: the invitation link, from a link or a join code
 * - `federation.ts`: own data, the contract, the audit log and the result
 * - `engine.ts`: the choice of engine and device
 * - `home.ts`: the energy policy
 * - `storage.ts`: state folders, the disk quota and cleanup
 *
 * With a verifier's link, `join-verifier.ts` runs instead.
 */

import { availableParallelism } from 'node:os';
import path from 'node:path';
import { loadOrCreateIdentity } from '../coordinator/config/identity-file.ts';
import { readVerifierLink } from '../coordinator/run/verification/trusted/wire.ts';
import { requireConsent } from '../data/loading/site-consent.ts';
import { openIslandLink } from '../energy/provider/bandwidth-limits.ts';
import { afterLastUpload, withLastUpload } from '../energy/provider/last-upload.ts';
import { readSiteFile, withMachineLimits } from '../energy/provider/site-file.ts';
import { runWithRejoins } from '../island/node/rejoin.ts';
import type { SessionStatus } from '../island/node/run-island.ts';
import { routesOf } from '../island/node/transport/routes.ts';
import { runWithFallback } from '../ml/engine-choice/run-with-fallback.ts';
import { withoutRepeats } from '../ml/engine-choice/select-engine.ts';
import { VERSION } from '../util/package.ts';
import { stateFolder } from '../util/state-folder.ts';
import { baseFromHub } from './base-from-hub.ts';
import type { OperationContext } from './context.ts';
import { joinedRunWarnings } from './ignored-options.ts';
import { firstSelection, laterSelections } from './join/engine.ts';
import { accessOf, followContract, openFederation, ownDataWarnings } from './join/federation.ts';
import { openHome } from './join/home.ts';
import { resolveLink } from './join/link.ts';
import { islandNameOf, type JoinOptions, publicProfileOf, stoppedNotice } from './join/options.ts';
import { openStorage } from './join/storage.ts';
import { showComparison } from './show-comparison.ts';
import type { JoinResult } from './types.ts';

/**
 * Trains as one island until the run ends or `context.signal` aborts.
 *
 * @param where an invitation link or a join code
 * @param context `finish` stops an island with a site file once it has uploaded its steps, and any other at once
 * @returns undefined if it was stopped before it connected
 */
export async function joinRun(
  where: string,
  given: JoinOptions,
  context: Omit<OperationContext, 'runs'> & { readonly signal: AbortSignal; readonly finish?: AbortSignal },
): Promise<(JoinResult & { readonly isStopped: boolean }) | undefined> {
  const verifierLink = readVerifierLink(where);
  if (verifierLink !== undefined) {
    // Loaded on demand, because islands need none of it.
    const { joinAsVerifier } = await import('./join-verifier.ts');
    await joinAsVerifier(verifierLink, given, context);
    return { island: islandNameOf(given), ending: 'interrupted', isStopped: true };
  }
  const site = given.site === undefined ? undefined : readSiteFile(given.site);
  const options = withMachineLimits(given, site);
  const name = islandNameOf(options);
  const publicProfile = publicProfileOf(options, site?.publicProfile);
  const { notify: log, environment } = context;
  // `train` sets HELIOTROPE_KEY_FILE: its islands keep their checkpoints in the run folder, but not their keys.
  const keyFile = environment.HELIOTROPE_KEY_FILE || path.join(options.state ?? stateFolder(environment), 'island.key');
  const identity = await loadOrCreateIdentity(keyFile);
  const revoked = new AbortController();
  const { finish = new AbortController().signal } = context;
  let session: (() => SessionStatus) | undefined;
  const isUploading = (): boolean =>
    site !== undefined && session?.().link === 'joined' && session().progress.stepMs > 0;
  // Also aborted when the contract is revoked.
  const signal = AbortSignal.any([context.signal, revoked.signal, afterLastUpload(finish, isUploading)]);
  const link = await resolveLink(where, options.at ?? [], log, signal);
  if (link === undefined) return undefined;
  log(`joining ${link.addresses[0]}`);
  const data = await accessOf(options, identity, environment);
  if (data.kind === 'own') log('training on local data, which stays on this machine');
  const contract =
    options.contract === undefined
      ? undefined
      : await followContract(options.contract, identity, log, () => revoked.abort());
  const routes = routesOf(link, options.bindAddress ?? [], options.streams);
  const threads = options.threads ?? availableParallelism();
  const hello = { name, identity, invitation: link.invitation, software: `heliotrope ${VERSION}`, threads, data };
  const island = { ...hello, contract, routes, patienceS: options.reconnectTimeout, log, signal };

  const selecting = { ...context, say: withoutRepeats(log), signal, threads };
  const selection = await firstSelection(options, selecting, island);
  if (selection === undefined) return undefined;
  // Report an invalid site file before connecting.
  const home = await openHome(options, environment, log, signal);
  if (home === undefined && signal.aborted) {
    if (!revoked.signal.aborted) log(stoppedNotice(options, name));
    return undefined;
  }
  const ownLink = openIslandLink(options, home?.linkCaps, log);
  const { provided, ...storage } = openStorage(options, site, link, island, environment);
  const joining = { ...island, ...storage.island, link: ownLink };
  const federation = openFederation({
    ...joining,
    runName: link.run,
    keyFolder: path.dirname(keyFile),
    fetchesResult: options.fetch !== false,
  });

  let joinedRun: string | undefined;
  const left = new AbortController();
  const settings: Parameters<typeof runWithFallback>[1] = {
    ...joining,
    ...federation.island,
    ...laterSelections(selection, options, selecting, home, left.signal),
    suspends: site !== undefined,
    onPreview(job) {
      requireConsent(job, data);
      provided?.review(job);
    },
    onJob(job, run) {
      requireConsent(job, data);
      joinedRun = run;
      provided?.begin(run, job);
      for (const warning of joinedRunWarnings(options, job)) log(warning);
      for (const warning of ownDataWarnings(job, data, options.evaluate)) log(warning);
    },
    rules: home?.governor && withLastUpload(home.governor, finish),
    books: home?.books,
    onBytes: home?.onBytes,
    onSession(status) {
      session = status;
      home?.onSession?.(status);
    },
    onReceipt(receipt) {
      home?.onReceipt?.(receipt);
      provided?.merged(receipt);
    },
    place: home?.place,
    publicProfile,
    baseFromHub: baseFromHub(routes, data, environment, log),
    evaluates: options.evaluate,
    role: options.role,
    traceFile: options.trace,
    listen: options.listen === false ? undefined : (options.listen ?? 0),
  };
  const ending = await runWithFallback(selection, settings, runWithRejoins)
    .catch((error: unknown) => {
      provided?.end(error);
      throw error;
    })
    .finally(() => {
      left.abort();
      ownLink.close();
      return home?.close();
    });
  provided?.end(ending);
  if (ending === 'finished' && joinedRun !== undefined) storage.cleanFinished(joinedRun);

  const { result, ownModel } = federation.saved;
  const model = ownModel ?? result;
  if (model !== null) await showComparison(model, { ...options, threads }, log, signal);
  const isStopped = ending === 'interrupted' && signal.aborted;
  const stopped = revoked.signal.aborted ? 'stopped because the approval was revoked' : stoppedNotice(options, name);
  log(isStopped ? stopped : `the run is over for this island: ${ending}`);
  return { island: name, ending, ...(result === null ? {} : { result }), isStopped };
}
