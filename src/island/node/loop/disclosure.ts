import type { DataAccess } from '../../../data/loading/data-access.ts';
import type { NoisySteps } from '../../../exchange/privacy/differential/sampled-gaussian.ts';
import type { DataSet } from '../../../exchange/privacy/ledger/data-sets.ts';
import { DEFAULT_DELTA } from '../../../exchange/privacy/ledger/entries.ts';
import { epsilonText, groupSteps } from '../../../exchange/privacy/ledger/totals.ts';
import type { Manifest } from '../../../exchange/protocol/manifest.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../../util/errors.ts';
import { PrivacyLedger } from '../ledger/privacy-ledger.ts';
import type { LoopOptions, Poll } from './messages.ts';

/** Loops that name no data may all read the same, so they share one total. */
export const UNNAMED_DATA: DataSet = { id: 'unnamed', paths: [], rows: '', columns: '' };

/** Decides what a loop's site may send, tells the owner, and records the loop's own DP-SGD in the privacy ledger. */
export class Disclosure {
  readonly #options: LoopOptions;
  readonly #ledger: PrivacyLedger | undefined;
  readonly #say: (sentence: string) => void;
  #joined: { readonly run: string; readonly job: Job } | undefined;
  /** The loop's DP-SGD steps so far, and those that the ledger has. */
  #taken: readonly NoisySteps[] = [];
  #recorded: readonly NoisySteps[] = [];

  /** @throws HelioError HELIO-1006 if a cap cannot be applied, HELIO-3001 if the ledger is damaged */
  constructor(options: LoopOptions, access: DataAccess, say: (sentence: string) => void) {
    this.#options = options;
    this.#say = say;
    this.#ledger = access.kind === 'own' ? new PrivacyLedger(access.ledger!) : undefined;
    if (options.data === null && this.#ledger?.hasDataCap)
      throw new HelioError(
        'HELIO-1006',
        'This site has a privacy cap on a data set, but the loop does not name its data.',
        'Pass data= to join(), with the file or folder that the loop trains on.',
      );
  }

  /** Whether updates are differentially private. Training losses and data sizes are then withheld. */
  get isNoisy(): boolean {
    return this.#options.addsNoise || this.#joined?.job.outer.differentialPrivacy !== undefined;
  }

  /** Whether the run or the site protects updates. The initial weights that a loop uploads have no protection. */
  isProtected(isMasked: boolean): boolean {
    this.requireMasks(isMasked);
    return isMasked || this.#options.addsNoise || this.#ledger?.isCapped === true;
  }

  /** @throws HelioError HELIO-4011 */
  requireMasks(isMasked: boolean): void {
    if (isMasked || !this.#options.requiresMasking) return;
    throw new HelioError(
      'HELIO-4011',
      'This island requires secure aggregation, but the run does not use it.',
      'Nothing was sent. Ask the host to set outer.secureAggregation.',
    );
  }

  /** Refuses a run that this site's privacy rules out, on every connection, and names what is not protected. */
  welcomed(run: string, job: Job, { tensors }: Manifest): void {
    const isFirst = this.#joined === undefined;
    this.#joined = { run, job };
    const isMasked = job.outer.secureAggregation !== undefined;
    this.requireMasks(isMasked);
    const { allowsUnmasked, hasOwnModel, evaluates } = this.#options;
    if (!isMasked && !this.isNoisy && !allowsUnmasked && this.#isSite(job))
      throw new HelioError(
        'HELIO-4011',
        "The run does not mask updates, so its host could partly reconstruct this site's records. No update was sent.",
        `To agree, ${hasOwnModel ? 'pass allow_unmasked=True' : 'add --allow-unmasked'}. Or ask the host for secure aggregation, which needs three sites.`,
      );
    const variance = tensors.find(({ statistic }) => statistic === 'variance');
    if (variance !== undefined && job.outer.differentialPrivacy !== undefined)
      throw new HelioError(
        'HELIO-4006',
        `outer.differentialPrivacy would add noise to ${variance.name}, and could make it negative.`,
        'In a new run, use GroupNorm, or join with local_statistics=True.',
      );
    if (!isFirst || !hasOwnModel || !(isMasked || this.isNoisy)) return;
    const isCapped = this.#ledger?.isCapped === true;
    const how = [isMasked && 'masked', this.isNoisy && 'differentially private'].filter(Boolean).join(' and ');
    const seen = [
      'step and example counts',
      'timing',
      !this.isNoisy && 'training losses',
      evaluates && !isCapped && 'validation losses',
    ];
    this.#say(`updates are ${how}; the host sees without that protection: ${seen.filter(Boolean).join(', ')}`);
  }

  /** Every run of own loops counts as private, so only its strategy or named data show a federation. */
  #isSite({ data, outer }: Job): boolean {
    const { hasOwnModel, data: named } = this.#options;
    return data.private && (named !== null || (hasOwnModel && /^(fed(?!buff)|scaffold)/.test(outer.strategy)));
  }

  /** Tells the owner how the run weights this site, if it cannot do so by the site's number of examples. */
  explainWeight({ outer }: Job, examples: number | undefined): void {
    if (!outer.weightByExamples || (examples !== undefined && !this.isNoisy)) return;
    const used =
      outer.secureAggregation === undefined
        ? 'it counts as the median site, or by its batches if no site reports a size'
        : 'all sites count by the batches that they train on';
    const why = this.isNoisy ? 'the size is outside the privacy budget' : 'the size is unknown';
    const fix = this.#options.hasOwnModel && !this.isNoisy ? ': pass examples=len(dataset) to join()' : '';
    this.#say(`the run weights sites by their examples; here ${why}, so ${used}${fix}`);
  }

  stepped(history: NonNullable<Poll['noisySteps']>): void {
    this.#taken = groupSteps(history.map(([noise, rate, steps]) => ({ noise, rate, steps })));
  }

  /** Call it before the loop's parameters are read. @throws HelioError HELIO-4012 if its steps exceed a cap */
  recordSteps(run: string): void {
    const recorded = this.#recorded.map((each) => ({ ...each, steps: -each.steps }));
    const unrecorded = groupSteps([...this.#taken, ...recorded]).filter(({ steps }) => steps > 0);
    if (unrecorded.length > 0) this.#ledger!.spendSteps(run, unrecorded);
    this.#recorded = this.#taken;
  }

  /** Logs the ε that the ledger holds. */
  summarize(): void {
    if (this.#ledger === undefined || this.#joined === undefined || !this.isNoisy) return;
    const rule = this.#joined.job.outer.differentialPrivacy;
    const delta = rule?.delta ?? DEFAULT_DELTA;
    const { rounds, site, row } = this.#ledger.totals(this.#joined.run, delta);
    if (rule !== undefined) this.#say(`site-level ε ${epsilonText(site)} of ${rule.epsilon}, after ${rounds} uploads`);
    const data = this.#options.data === null ? 'unnamed data' : 'this data';
    this.#say(
      `privacy ledger: at most ε ${epsilonText(row)} per example at δ ${delta}, over all runs with noise on ${data}`,
    );
  }
}
