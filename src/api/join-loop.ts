/** The island of a Python training loop, which starts it as `heliotrope join --loop` (`island/node/loop/`). */
import { createHash } from 'node:crypto';
import path from 'node:path';
import type { Readable, Writable } from 'node:stream';
import { loadOrCreateIdentity } from '../coordinator/config/identity-file.ts';
import type { DataAccess } from '../data/loading/data-access.ts';
import { openIslandLink } from '../energy/provider/bandwidth-limits.ts';
import { readLink } from '../exchange/protocol/invitation.ts';
import { earlierEpsilonIn } from '../island/node/federation/ledger-access.ts';
import { identifyData } from '../island/node/ledger/identify-data.ts';
import { ledgerFolders } from '../island/node/ledger/ledger-store.ts';
import { openedSumsIn } from '../island/node/ledger/opened-sums.ts';
import { Disclosure, UNNAMED_DATA } from '../island/node/loop/disclosure.ts';
import { LoopChannel } from '../island/node/loop/loop-channel.ts';
import type { LoopOptions } from '../island/node/loop/messages.ts';
import { PythonLoop } from '../island/node/loop/python-loop.ts';
import { runIsland } from '../island/node/run-island.ts';
import { BaseCache, baseCacheFolder } from '../island/node/storage/base-cache.ts';
import { routesOf } from '../island/node/transport/routes.ts';
import type { Ending } from '../island/runtime.ts';
import { HelioError } from '../util/errors.ts';
import { isLocked, lockFile } from '../util/file-lock.ts';
import { makeFolder } from '../util/files.ts';
import { isWarning, type NoticeCode, type Say } from '../util/notices.ts';
import { VERSION } from '../util/package.ts';
import { stateFolder } from '../util/state-folder.ts';
import { openFederation, ownDataWarnings } from './join/federation.ts';
import { openHome } from './join/home.ts';
import { hostLabel, JOIN_DEFAULTS, requireIslandName } from './join/options.ts';
import { asHelioError } from './known-error.ts';

/** A user's loop may train on terabytes, of which the privacy ledger reads a sample. */
const MAX_IDENTIFIED_BYTES = 2 ** 30;

export interface LoopContext {
  readonly input: Readable;
  readonly output: Writable;
  readonly environment: NodeJS.ProcessEnv;
  notify(island: string, sentence: string, code?: NoticeCode): void;
}

/** Runs until the run ends or the loop leaves. The loop gets the result, and reports any error to its user. */
export async function joinLoop(context: LoopContext): Promise<void> {
  const channel = new LoopChannel(context.input, context.output);
  try {
    const { version, options } = await channel.start;
    if (version !== VERSION)
      throw new HelioError(
        'HELIO-1006',
        `The Python package has version ${version}, but the heliotrope command has ${VERSION}.`,
        'Install the same version of both, or unset HELIOTROPE_COMMAND.',
      );
    channel.finish(await join(channel, options, context));
  } catch (error) {
    if (channel.left.aborted) return;
    const known = asHelioError(error);
    if (known === undefined) throw error;
    channel.finish('failed', known);
  }
}

async function join(channel: LoopChannel, options: LoopOptions, { environment, notify }: LoopContext): Promise<Ending> {
  const link = readLink(options.link);
  const state = path.resolve(options.state || environment.HELIOTROPE_STATE || stateFolder(environment));
  // `train` sets HELIOTROPE_KEY_FILE to keep the key out of the run folder.
  const keyFile = environment.HELIOTROPE_KEY_FILE || path.join(state, 'island.key');
  const identity = await loadOrCreateIdentity(keyFile);
  const name = options.name || environment.HELIOTROPE_NAME || reserveName(state, identity.publicKey);
  requireIslandName(name, JSON.stringify(name));
  const log: Say = (sentence, code) => (!options.quiet || isWarning(code) ? notify(name, sentence, code) : undefined);
  channel.say = log;
  const data = await accessOf(options, identity.publicKey, state, environment);
  const disclosure = new Disclosure(options, data, log);
  const { invitation } = link;
  const file = path.join(state, 'islands', `${name}.safetensors`);
  const loop = new PythonLoop(options, { channel, disclosure, invitation, file, say: log });
  const signal = channel.left;
  const home = await openHome(options.site === null ? {} : { site: options.site }, environment, log, signal);
  const ownLink = openIslandLink({}, home?.linkCaps, log);
  const island = {
    ...{ name, identity, invitation, data, log, signal, link: ownLink },
    routes: routesOf(link, []),
    stateFolder: (run: string): string => path.join(state, 'islands', `${run}-${name}`),
  };
  const keyFolder = path.dirname(keyFile);
  // The model of a user's loop already holds the final parameters.
  const federation = openFederation({ ...island, runName: link.run, keyFolder, fetchesResult: !options.hasOwnModel });
  log(`joining ${link.addresses[0]}`);
  try {
    const ending = await runIsland({
      ...island,
      ...federation.island,
      ...{ loop, evaluates: options.evaluates, threads: options.threads, patienceS: options.reconnectTimeoutS },
      ...{ rules: home?.governor, books: home?.books, onBytes: home?.onBytes, onSession: home?.onSession },
      ...{ software: `heliotrope-python ${VERSION}`, device: 'cpu', traceFile: undefined, listen: 0 },
      openedSums: openedSumsIn(keyFolder, identity.publicKey),
      cacheBytes: 1e9 * JOIN_DEFAULTS.dataCache,
      baseCache: new BaseCache(baseCacheFolder(state)),
      onJob(job) {
        if (!options.hasOwnModel) for (const warning of ownDataWarnings(job, data, options.evaluates)) log(warning);
      },
    });
    if (!signal.aborted) log(`the run is over for this island: ${ending}`);
    return ending;
  } finally {
    disclosure.summarize();
    ownLink.close();
    await home?.close();
  }
}

/** A user's loop always has data of its own, although it need not name them. */
async function accessOf(
  { data, hasOwnModel, addsNoise, allowsUnmasked }: LoopOptions,
  key: string,
  state: string,
  environment: NodeJS.ProcessEnv,
): Promise<DataAccess> {
  if (data === null && !hasOwnModel) return { kind: 'delivered' };
  const paths = data === null ? [] : [path.resolve(data)];
  const ledger = {
    ...{ key, addsNoise, folders: ledgerFolders(environment, state) },
    data: data === null ? UNNAMED_DATA : await identifyData(paths, MAX_IDENTIFIED_BYTES),
    earlierEpsilon: earlierEpsilonIn(state, environment),
  };
  return { kind: 'own', paths, ledger, allowsUnmasked };
}

/** The locks of this process, which must not be collected as garbage. */
const reserved: (() => void)[] = [];

/** A stable name. Several islands can share a machine, so each locks its name until its process ends. */
function reserveName(state: string, key: string): string {
  const own = `${hostLabel()}-${createHash('sha256').update(key).digest('hex').slice(0, 4)}`;
  makeFolder(path.join(state, 'islands'));
  for (let number = 1; ; number++) {
    const name = number === 1 ? own : `${own}-${number}`;
    try {
      reserved.push(lockFile(path.join(state, 'islands', `${name}.lock`)));
      return name;
    } catch (error) {
      if (!isLocked(error)) throw error;
    }
  }
}
