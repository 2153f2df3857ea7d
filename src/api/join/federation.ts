/** The parts of `join` for a site with its own data: the data's ledger, the contract, the audit log and the result. */

import path from 'node:path';
import { storedJobOf } from '../../coordinator/config/run-file.ts';
import { privacyWarnings } from '../../coordinator/report/site-warnings.ts';
import { generatesText } from '../../coordinator/run/checkpoints/checkpoint-card.ts';
import { nameIn } from '../../coordinator/run-folder/run-identity.ts';
import type { DataAccess } from '../../data/loading/data-access.ts';
import { withheldScores } from '../../data/loading/site-consent.ts';
import type { Identity } from '../../exchange/protocol/identity.ts';
import { EARLIER_MODEL, inEarlierModel } from '../../exchange/protocol/result.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { requireApproved, type Terms } from '../../island/core/contract.ts';
import { AuditFile } from '../../island/node/federation/audit-log.ts';
import { readContract } from '../../island/node/federation/contract-file.ts';
import { type FetchResultOptions, fetchResult } from '../../island/node/federation/fetch-result.ts';
import { openLedgerAccess } from '../../island/node/federation/ledger-access.ts';
import { openedSumsIn } from '../../island/node/ledger/opened-sums.ts';
import { PrivacyLedger } from '../../island/node/ledger/privacy-ledger.ts';
import type { NodeIslandOptions } from '../../island/node/run-island.ts';
import { HelioError } from '../../util/errors.ts';
import type { JoinOptions } from './options.ts';

/** The data source: local files if given, else the run folder of a local run, else downloads from the coordinator. */
export async function accessOf(
  { data, epsilon, state, runFolder, allowUnmasked, contract }: JoinOptions,
  { publicKey }: Identity,
  environment: NodeJS.ProcessEnv,
): Promise<DataAccess> {
  if (data !== undefined) {
    const paths = data.map((p) => path.resolve(p));
    const ledger = await openLedgerAccess(paths, publicKey, state, environment);
    // A contract has the run's terms, which the owner has approved.
    const allowsUnmasked = allowUnmasked === true || contract !== undefined;
    return { kind: 'own', paths, ledger: { ...ledger, maxEpsilon: epsilon }, allowsUnmasked };
  }
  if (runFolder === undefined) return { kind: 'delivered' };
  const [job, folder] = [storedJobOf(runFolder), path.resolve(runFolder)];
  return { kind: 'shared', data: job.data, folder };
}

const CONTRACT_POLL_MS = 1_000;

/**
 * Reads the approved terms, and then polls the file, because the approval can be revoked during the run.
 * @param leave called once, if it is revoked
 */
export async function followContract(
  file: string,
  { publicKey }: Identity,
  notify: (sentence: string) => void,
  leave: () => void,
): Promise<Terms> {
  const terms = await requireApproved(readContract(file), publicKey);
  notify(`accepting only the terms approved in ${file}`);
  const timer = setInterval(async () => {
    try {
      await requireApproved(readContract(file), publicKey);
    } catch {
      clearInterval(timer);
      notify('the approval was revoked: leaving the run without further uploads');
      leave();
    }
  }, CONTRACT_POLL_MS);
  timer.unref();
  return terms;
}

export function ownDataWarnings(job: Job, access: DataAccess, evaluates: boolean): readonly string[] {
  if (access.kind !== 'own') return [];
  return privacyWarnings(job, {
    evaluates: evaluates && withheldScores(job, access) !== 'all',
    isCapped: new PrivacyLedger(access.ledger!).isCapped,
  });
}

interface FederationOptions
  extends Pick<
    NodeIslandOptions,
    'routes' | 'identity' | 'data' | 'contract' | 'stateFolder' | 'link' | 'log' | 'signal'
  > {
  /** The run's name, if the link has it. */
  readonly runName: string | undefined;
  readonly keyFolder: string;
  readonly fetchesResult: boolean;
}

interface Federation {
  readonly island: Pick<NodeIslandOptions, 'fetchResult' | 'onOwnModel' | 'openedSums' | 'over'>;
  /** The folders of the downloaded result and of the personalized model, which the run's end fills in. */
  readonly saved: { result: string | null; ownModel: string | null };
}

export function openFederation(options: FederationOptions): Federation {
  const { routes, identity, contract, stateFolder, log, signal } = options;
  const isOwn = options.data.kind === 'own';
  const audit = contract && openAudit(path.join(stateFolder(contract.run), 'audit.jsonl'), log);
  const saved: Federation['saved'] = { result: null, ownModel: null };
  const download = async (run: string): Promise<void> => {
    const out = path.resolve(stateFolder(run), `result-${run}`);
    const onRequest = (at: string, authorization: string): void =>
      audit?.add({ kind: 'get-result', path: at }, at.length + authorization.length);
    const from = { routes, run, name: options.runName ?? nameIn(run), identity, down: options.link?.down };
    saved.result = await saveResult({ ...from, out, signal, onRequest }, log);
  };
  const island: Federation['island'] = {
    fetchResult: options.fetchesResult ? download : undefined,
    onOwnModel(folder) {
      saved.ownModel = folder;
    },
    openedSums: isOwn ? openedSumsIn(options.keyFolder, identity.publicKey) : undefined,
    over: (connection) => audit?.over(connection) ?? connection,
  };
  return { island, saved };
}

/** A federation site that has signed the run's terms (a contract) records everything it sends in an audit log. */
function openAudit(file: string, notify: (sentence: string) => void): AuditFile {
  const audit = new AuditFile(file, () => Date.now() / 1000);
  notify(`all uploads are logged; to review them: heliotrope site audit ${file}`);
  return audit;
}

/**
 * Download timeout. The host writes the model after it announces the end of the run, which takes minutes for a large
 * model.
 */
const RESULT_TIMEOUT_S = 900;

/**
 * Downloads the result at the end of `join`. A failed download is reported but is not an error: training is complete.
 *
 * @returns the folder of the result, or null
 */
export async function saveResult(
  options: Omit<FetchResultOptions, 'patienceS'>,
  say: (sentence: string) => void,
): Promise<string | null> {
  const { out, signal } = options;
  try {
    const files = await fetchResult({ ...options, patienceS: RESULT_TIMEOUT_S });
    if (files.includes('answer.json')) say(`the answer is in ${out}`);
    else say(`the trained model is downloaded; to evaluate it: heliotrope eval ${out} --data YOUR_DATA`);
    if (files.includes('preparation.json'))
      say(
        `to use it: heliotrope ${generatesText(out, storedJobOf(out)) ? `sample ${out}` : `predict ${out} --data NEW_DATA`}`,
      );
    if (files.includes(inEarlierModel('run.yaml'))) say(`an earlier model is in ${path.join(out, EARLIER_MODEL)}`);
    return out;
  } catch (error) {
    if (!signal.aborted && !(error instanceof HelioError)) throw error;
    const why = signal.aborted ? 'The result was not downloaded.' : (error as HelioError).message;
    say(`${why} To try again: heliotrope site fetch LINK`);
    return null;
  }
}
