import type { LedgerAccess } from '../../../data/loading/data-access.ts';
import { stateFolder } from '../../../util/state-folder.ts';
import { identifyData } from '../ledger/identify-data.ts';
import { ledgerFolders } from '../ledger/ledger-store.ts';
import { answeredIn, epsilonIn, readAnswered } from './answer-log.ts';

/** Locates the privacy ledger for a site's files. @param state the value of `--state` */
export async function openLedgerAccess(
  paths: readonly string[],
  key: string,
  state: string | undefined,
  environment: NodeJS.ProcessEnv,
): Promise<LedgerAccess> {
  return {
    folders: ledgerFolders(environment, state),
    key,
    data: await identifyData(paths),
    earlierEpsilon: earlierEpsilonIn(state, environment),
  };
}

/** The ε of the queries that earlier versions logged. They did not record the data, so it counts for all data sets. */
export const earlierEpsilonIn = (state: string | undefined, environment: NodeJS.ProcessEnv): number =>
  epsilonIn(readAnswered(answeredIn(state ?? stateFolder(environment))));
