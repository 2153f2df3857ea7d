/** `heliotrope provide` without answers: serves the provider's page until it is stopped. */

import { rmSync } from 'node:fs';
import path from 'node:path';
import { setTimeout as wait } from 'node:timers/promises';
import { pagesFolder } from '../../coordinator/run/views/pages-folder.ts';
import { SUPERVISOR_FILES } from '../../energy/provider/service/definition.ts';
import { readOwnerChoices } from '../../energy/provider-page/owner-choices.ts';
import { readPageAddress } from '../../energy/provider-page/page-address.ts';
import { LINK_MINUTES, phoneLinkOf, servePage, signInLink } from '../../energy/provider-page/serve-page.ts';
import { type EngineOptions, engineArguments } from '../../ml/engine-choice/options.ts';
import { HelioError } from '../../util/errors.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { backgroundIn } from '../archive/installed-copy.ts';
import { type CommandContext, print, printJson, stopSignalFor, tell, untilAborted } from '../common/context.ts';

export interface PageFlags extends EngineOptions {
  readonly page?: boolean;
  readonly lan?: boolean;
  readonly port?: number;
  readonly threads?: number;
  /** Set by the service: it takes over when a page that runs in a terminal ends, and prints no link to its log. */
  readonly standby?: boolean;
  readonly exitOnStdinClose?: boolean;
}

const STANDBY_MS = 3_000;

/** If the page is already running, prints new sign-in links for it and returns. */
export async function providePage(folder: string, flags: PageFlags, context: CommandContext): Promise<number> {
  const quit = new AbortController();
  const signal = AbortSignal.any([stopSignalFor(flags), quit.signal]);
  const options = {
    folder,
    port: flags.port,
    pages: pagesFolder(PACKAGE_FOLDER),
    islandArguments: [
      ...engineArguments({ ...flags, yes: false }),
      ...(flags.threads === undefined ? [] : ['--threads', String(flags.threads)]),
    ],
    environment: context.environment,
    say: tell,
    onQuit() {
      quit.abort();
      // The supervisor of a downloaded copy exits when its command file is gone.
      rmSync(path.join(backgroundIn(path.dirname(folder)), SUPERVISOR_FILES.command), { force: true });
    },
  };
  const serve = (): ReturnType<typeof servePage> => {
    // A typed --lan overrides the page's switch, which overrides the --lan that a service has stored.
    const chosen = flags.lan === true && flags.standby !== true ? true : readOwnerChoices(folder).isOnNetwork;
    return servePage({ ...options, isOnNetwork: chosen ?? flags.lan === true });
  };
  if (flags.standby === true) {
    await serveWhenFree(folder, serve, signal);
    return 0;
  }
  const page = await serve();
  const address = page?.address ?? readPageAddress(folder);
  if (address === undefined || (flags.lan === true && !address.isOnNetwork))
    throw new HelioError(
      'HELIO-1006',
      `Another \`heliotrope provide\` serves the page${address === undefined ? ', and is starting or stopping' : ' for this machine only'}.`,
      address === undefined ? 'Run this command again in a moment.' : 'Allow phones on its Phone page.',
    );
  const link = signInLink(folder, address.port);
  const phoneLink = address.isOnNetwork ? phoneLinkOf(folder, address.port) : null;
  if (context.json) printJson({ link, phoneLink });
  else {
    print(`Open this page to set up and control your home:\n  ${link}`);
    if (phoneLink !== null) print(`On a phone in your home network (the connection is not encrypted):\n  ${phoneLink}`);
  }
  tell(`A link signs in one browser and is valid for ${LINK_MINUTES} minutes.`);
  if (page === undefined) return 0;
  tell('Press Ctrl-C to stop. Without a browser: heliotrope provide --terminal');
  await untilAborted(signal);
  await page.close();
  return 0;
}

/** Serves the page once no other process does, until `signal` aborts or the owner quits that other process. */
export async function serveWhenFree(
  folder: string,
  serve: () => ReturnType<typeof servePage>,
  signal: AbortSignal,
): Promise<void> {
  const { quitId } = readOwnerChoices(folder);
  const hasQuit = (): boolean => readOwnerChoices(folder).quitId !== quitId;
  let page = await serve();
  if (page === undefined) tell('waiting to take over the page from another process');
  while (page === undefined && (await wait(STANDBY_MS, true, { signal }).catch(() => false)) && !hasQuit())
    page = await serve();
  // `serve` waits for the page's lock, which a Quit during that wait releases.
  if (!hasQuit()) await untilAborted(signal);
  await page?.close();
}
