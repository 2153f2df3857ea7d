/** `join` with a verifier's link: this machine recomputes the host's checks of rented islands, and trains nothing. */

import { availableParallelism } from 'node:os';
import { installedPackages } from '../coordinator/run/verification/host-ability.ts';
import { GradientThread } from '../coordinator/run/verification/steps/gradient-thread.ts';
import { runVerifier } from '../coordinator/run/verification/trusted/run-verifier.ts';
import type { VerifierLink } from '../coordinator/run/verification/trusted/wire.ts';
import { openIslandLink } from '../energy/provider/bandwidth-limits.ts';
import { BaseCache, baseCacheFolder } from '../island/node/storage/base-cache.ts';
import { routesOf } from '../island/node/transport/routes.ts';
import { countPyTorchGpus, requirePyTorch } from '../ml/engine-choice/local-devices.ts';
import { HelioError } from '../util/errors.ts';
import { stateFolder } from '../util/state-folder.ts';
import { baseFromHub } from './base-from-hub.ts';
import type { OperationContext } from './context.ts';
import type { JoinOptions } from './join/options.ts';

/** Runs until `context.signal` aborts. @throws HelioError HELIO-1006 for the options of a provider or a private site */
export async function joinAsVerifier(
  link: VerifierLink,
  options: JoinOptions,
  context: Omit<OperationContext, 'runs'> & { readonly signal: AbortSignal },
): Promise<void> {
  // A provider's island has a site file, so a tenant cannot make it work unpaid by sending this link in a lease.
  const refused = (['site', 'contract', 'data'] as const).find((name) => options[name] !== undefined);
  if (refused !== undefined)
    throw new HelioError(
      'HELIO-1006',
      `This link is for a verifier, which trains nothing and cannot be combined with --${refused}.`,
      `Remove --${refused}, or ask the host for an island's invitation.`,
    );
  const { notify: log, environment, signal, confirm } = context;
  log(`joining ${link.addresses[0]}`);
  const findPyTorch = (reason: string) => requirePyTorch(reason, { environment, say: log, signal, confirm }, options);
  const prefersPyTorch = options.engine === 'pytorch' || (await countPyTorchGpus(options, environment)) > 0;
  const preferred = prefersPyTorch ? await findPyTorch('this machine verifies with it') : undefined;
  if (preferred !== undefined) log(`verifying with PyTorch on ${preferred.device}`);
  const threads = options.threads ?? availableParallelism();
  const routes = routesOf(link, options.bindAddress ?? []);
  const hub = baseFromHub(routes, { kind: 'delivered' }, environment, log);
  const ownLink = openIslandLink(options, undefined, log);
  try {
    await runVerifier({
      routes,
      token: link.token,
      thread: new GradientThread({ threads, requirePyTorch: findPyTorch, preferred }),
      packages: options.engine === 'embedded' ? [] : await installedPackages(environment),
      baseCache: new BaseCache(baseCacheFolder(stateFolder(environment))),
      fromHub: (source, from) => hub?.(source, from, ownLink.down),
      down: ownLink.down,
      patienceS: options.reconnectTimeout,
      log,
      signal,
    });
  } finally {
    ownLink.close();
  }
}
