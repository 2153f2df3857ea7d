/** `heliotrope provide` without answers: serves the provider's page until it is stopped. */

import { setTimeout as wait } from 'node:timers/promises';
import { type EngineOptions, engineArguments } from '../../engine-choice/options.ts';
import { readPageAddress } from '../../provider-page/page-address.ts';
import { LINK_MINUTES, servePage, signInLink } from '../../provider-page/serve-page.ts';
import { pagesFolder } from '../../run/views/pages-folder.ts';
import { HelioError } from '../../util/errors.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { type CommandContext, print, printJson, stopSignalFor, tell, untilAborted } from '../common/context.ts';

export interface PageFlags extends EngineOptions {
  readonly page?: boolean;
  readonly lan?: boolean;
  readonly port?: number;
  readonly threads?: number;
  /** Set by the service: it takes over when a page that runs in a terminal ends, and prints no link to its log. */
  readonly standby?: boolean;
  readonly parent?: boolean;
}

const STANDBY_MS = 3_000;

/** If the page is already running, prints new sign-in links for it and returns. */
export async function providePage(folder: string, flags: PageFlags, context: CommandContext): Promise<number> {
  const signal = stopSignalFor(flags);
  const options = {
    folder,
    port: flags.port,
    isOnNetwork: flags.lan === true,
    pages: pagesFolder(PACKAGE_FOLDER),
    islandArguments: [
      ...engineArguments({ ...flags, yes: false }),
      ...(flags.threads === undefined ? [] : ['--threads', String(flags.threads)]),
    ],
    environment: context.environment,
    say: tell,
  };
  let page = await servePage(options);
  if (flags.standby === true) {
    while (page === undefined && (await wait(STANDBY_MS, true, { signal }).catch(() => false)))
      page = await servePage(options);
    await untilAborted(signal);
    await page?.close();
    return 0;
  }
  const address = page?.address ?? readPageAddress(folder);
  if (address === undefined || (flags.lan === true && !address.isOnNetwork))
    throw new HelioError(
      'HELIO-1006',
      `Another \`heliotrope provide\` serves the page${address === undefined ? ', and is starting or stopping' : ' for this machine only'}.`,
      'Stop it with Ctrl-C, and run this command again.',
    );
  const link = signInLink(folder, address.port, 'this-machine');
  const phoneLink = address.isOnNetwork ? signInLink(folder, address.port, 'network') : null;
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
