import { existsSync, globSync } from 'node:fs';
import path from 'node:path';
import { capText, spendingLines } from '../../coordinator/report/budget-text.ts';
import type { DataSet } from '../../exchange/privacy/ledger/data-sets.ts';
import { DEFAULT_DELTA } from '../../exchange/privacy/ledger/entries.ts';
import { type Spending, spendingOf } from '../../exchange/privacy/ledger/spending.ts';
import { earlierEpsilonIn } from '../../island/node/federation/ledger-access.ts';
import { identifyData } from '../../island/node/ledger/identify-data.ts';
import { LedgerStore, ledgerFolders } from '../../island/node/ledger/ledger-store.ts';
import { HelioError } from '../../util/errors.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type CommandContext, print, printJson } from '../common/context.ts';

export interface BudgetOptions {
  readonly data?: readonly string[];
  readonly state?: string;
  /** False lifts the cap. */
  readonly cap?: number | false;
  readonly delta?: number;
}

/** `site budget`: shows what each data set has spent, and sets or lifts a cap. */
export async function budget(options: BudgetOptions, { environment, json }: CommandContext): Promise<number> {
  const { cap, state } = options;
  // A mistyped folder would show an empty ledger. A cap may be set before the first `join` creates the folder.
  if (state !== undefined && typeof cap !== 'number' && !existsSync(state))
    throw new HelioError('HELIO-1006', `--state ${state} does not exist.`, 'Pass the folder that you join with.');
  const data = options.data === undefined ? undefined : await existingData(options.data);
  const store = new LedgerStore(ledgerFolders(environment, state));
  store.locked(() => {
    if (cap === undefined) return;
    const delta = options.delta ?? DEFAULT_DELTA;
    // The new cap replaces those that were set on other copies of the data.
    for (const old of data === undefined ? [] : store.capsOn(store.idsLike(data)))
      if (old.data !== null && old.data !== data!.id)
        store.append(
          { kind: 'cap', data: old.data, epsilon: null, delta },
          store.dataSets.find(({ id }) => id === old.data),
        );
    store.append({ kind: 'cap', data: data?.id ?? null, epsilon: cap === false ? null : cap, delta }, data);
  });
  const earlierEpsilon = earlierEpsilonIn(state, environment);
  const dataSets = (data === undefined ? distinctData(store) : [data]).map((each) =>
    spendingIn(store, each, earlierEpsilon, options.delta),
  );
  const [capOnAll = null] = store.capsOn(new Set());
  if (json) printJson({ ledgers: store.files, cap: capOnAll, dataSets });
  else {
    print(`Privacy ledger: ${store.files.join(' and ')}`);
    if (capOnAll !== null) print(`Cap on every data set: ${capText(capOnAll)}`);
    if (dataSets.length === 0) print('Nothing has been released.');
    for (const each of dataSets)
      for (const line of ['', each.paths.join(', ') || 'data of a Python island', ...spendingLines(each)])
        print(sanitized(line));
  }
  return 0;
}

/** The privacy budget that a data set and its copies have spent. By default, ε is given at the δ of its cap. */
export function spendingIn(store: LedgerStore, data: DataSet, earlierEpsilon: number, delta?: number): Spending {
  const ids = store.idsLike(data);
  const caps = store.capsOn(ids).map(({ epsilon, delta }) => ({ epsilon, delta }));
  const releases = store.releases.filter((release) => ids.has(release.data));
  return spendingOf({ paths: data.paths, releases, caps, earlierEpsilon }, delta ?? caps[0]?.delta ?? DEFAULT_DELTA);
}

function existingData(named: readonly string[]): Promise<DataSet> {
  const missing = named.find((each) => !existsSync(each) && globSync(each).length === 0);
  if (missing === undefined) return identifyData(named.map((each) => path.resolve(each)));
  throw new HelioError('HELIO-1003', `--data ${missing} does not exist.`, 'Pass the files that you join with.');
}

/** The latest version of each data set. One is left out if a later one's total already includes all that it counts. */
function distinctData(store: LedgerStore): readonly DataSet[] {
  const shown: { readonly data: DataSet; readonly ids: ReadonlySet<string> }[] = [];
  for (const data of store.dataSets.toReversed()) {
    const ids = store.idsLike(data);
    if (!shown.some((each) => [...ids].every((id) => each.ids.has(id)))) shown.push({ data, ids });
  }
  return shown.map(({ data }) => data).toReversed();
}
