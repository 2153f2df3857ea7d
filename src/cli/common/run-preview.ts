import { availableParallelism } from 'node:os';
import path from 'node:path';
import { loadOrCreateIdentity } from '../../coordinator/config/identity-file.ts';
import { readLink } from '../../exchange/protocol/invitation.ts';
import type { readTerms } from '../../island/node/federation/read-terms.ts';
import { routesOf } from '../../island/node/transport/routes.ts';
import { VERSION } from '../../util/package.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, tell } from './context.ts';

/** Options of the commands with which a site inspects a run before joining. */
export interface PreviewOptions {
  readonly link: string;
  readonly name: string;
  readonly state?: string;
  readonly reconnectTimeout: number;
}

/** The identity that the site presents to the host, with the same name and key as for `join`. */
export async function previewIdentity({ link, name, state }: PreviewOptions, { environment }: CommandContext) {
  return {
    name,
    identity: await loadOrCreateIdentity(path.join(state ?? stateFolder(environment), 'island.key')),
    invitation: readLink(link).invitation,
    software: `heliotrope ${VERSION}`,
    threads: availableParallelism(),
    engine: { device: 'cpu', onProcessor: [] },
    data: { kind: 'own', paths: [] },
    evaluates: false,
    kind: 'process',
    say: (sentence: string) => tell(sanitized(sentence)),
  } as const;
}

export const previewConnection = (
  { link, reconnectTimeout }: PreviewOptions,
  log: (sentence: string) => void,
): Parameters<typeof readTerms>[1] => ({ routes: routesOf(readLink(link), []), patienceS: reconnectTimeout, log });
