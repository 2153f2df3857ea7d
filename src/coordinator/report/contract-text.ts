import { roundsIn } from '../../exchange/outer/settings.ts';
import { reachOf } from '../../exchange/privacy/secure-sum/ring.ts';
import { isEndless } from '../../exchange/protocol/run-file/endless.ts';
import { heldOutShare, holdsOutOwn, sendsMetrics, unitOf } from '../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { runKindOf } from '../../exchange/protocol/run-file/run-kind.ts';
import { MAX_COMMITTEE, MAX_COMPLETE_SITES, type ShareHolders } from '../../exchange/protocol/secure-sum.ts';
import { MIN_REPORTED_EXAMPLES } from '../../exchange/protocol/site-metrics.ts';
import type { Terms } from '../../island/core/contract.ts';
import { bytes, count, duration, integer, percent } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { questionTerms } from './question-terms.ts';
import { privacyWarnings } from './site-warnings.ts';
import { weightingText } from './weighting-text.ts';

/** Which sites hold the secret shares that can remove the masks. */
const holders = (committee: ShareHolders | undefined, islands: number): string =>
  committee === 'all' || islands <= MAX_COMMITTEE
    ? 'all sites hold shares of the mask keys: a third would have to collude with the host'
    : `${islands > MAX_COMPLETE_SITES ? `some ${reachOf(islands)}` : MAX_COMMITTEE} sites hold shares of the mask keys, and the host can choose which`;

/** The run's stop conditions. The first one that is met ends it. */
function endOf(job: Job): string {
  const { steps, tokens, loss, patience, minutes } = job.stop;
  const rules = [
    ...(isEndless(steps) ? [] : [`after ${integer(steps)} steps`]),
    ...(minutes === undefined ? [] : [`after ${duration(60 * minutes)} of training`]),
    ...(tokens === undefined ? [] : [`after ${integer(tokens)} ${unitOf(job)}`]),
    ...(loss === undefined ? [] : [`at a validation loss of ${loss}`]),
    ...(patience === undefined ? [] : ['when the validation loss stops falling']),
  ];
  return rules.length === 0 ? 'when its host stops it' : rules.join(', or ');
}

/** A run's terms, for a site's review: what is trained, which columns are read, what is sent, and who sees it. */
export function contractLines({ run, hostKey, parameters, columns, job }: Terms, isCapped = false): readonly string[] {
  const { model, outer, inner, islands, stop } = job as Job;
  const host = ['run', `${run}, hosted by the key ${hostKey}`] as const;
  const kind = runKindOf(job as Job);
  const warnings = privacyWarnings(job as Job, { isCapped }).map((warning) => ['WARNING', warning] as const);
  if (kind.name === 'analytics') return [host, ...questionTerms(kind.job), ...warnings].map(lineOf);
  const { secureAggregation: secure, differentialPrivacy: noisy } = outer;
  const merges = roundsIn(stop.steps, outer) * outer.fragments;
  const minSites = secure?.minSites ?? 1;
  const lines: readonly (readonly [string, string])[] = [
    host,
    ['trains', `a model of kind ${model.architecture}, with ${count(parameters, 'parameter')}`],
    [
      'method',
      `${outer.strategy} combines the updates; each site trains locally with the ${inner.optimizer} optimizer`,
    ],
    ...(columns === null
      ? []
      : ([
          ['reads', `${columns.features.join(', ')}`],
          ['predicts', columns.targets.join(', ')],
        ] as const)),
    [
      'sends',
      `${isEndless(stop.steps) ? 'until the run ends, updates' : count(merges, 'update')} of at most ${bytes((4 * (parameters + 1)) / outer.fragments)}, and no data`,
    ],
    ...(outer.shareMomentumEvery === undefined
      ? []
      : ([
          [
            'also sends',
            `its momentum (a running mean of its gradients), every ${count(outer.shareMomentumEvery, 'round')}: at most ${bytes(4 * parameters)}`,
          ],
        ] as const)),
    ...(model.personal === undefined
      ? []
      : ([['keeps', 'its own last layer, which is trained here and never sent']] as const)),
    [
      'the host sees',
      secure === undefined
        ? `EACH UPDATE of this site${inner.differentialPrivacy === undefined ? ': training data can be partly reconstructed from it' : ', with noise'}`
        : `the mean of at least ${minSites} sites, and no single update`,
    ],
    [
      'and',
      `when this site takes part, how many steps and examples it trained${inner.differentialPrivacy === undefined ? ', and its losses' : ''}`,
    ],
    ...(secure === undefined ? [] : ([['masks', holders(secure.committee, islands)]] as const)),
    ['weights', weightingText(job as Job)],
    ...(outer.siteWeights === undefined
      ? []
      : ([
          [
            'counts',
            `${Object.entries(outer.siteWeights)
              .map(([name, weight]) => `${name} ${weight} times`)
              .join(', ')}; others once`,
          ],
        ] as const)),
    ...(holdsOutOwn(job as Job) ? ([['measures', measuresOf(job as Job)]] as const) : []),
    ...(sendsMetrics(job as Job) ? ([['at the end', FINAL_METRICS]] as const) : []),
    [
      'noise',
      noisy === undefined
        ? inner.differentialPrivacy === undefined
          ? 'none'
          : "added to every training step (DP-SGD); it protects single examples, not this site's data as a whole"
        : `ε ${noisy.epsilon} at δ ${noisy.delta} for this site's whole data set; updates are clipped to norm ${noisy.clip}`,
    ],
    [
      'each example',
      inner.differentialPrivacy === undefined
        ? 'is not protected individually'
        : `that is trained on is protected with ε ${inner.differentialPrivacy.epsilon} at δ ${inner.differentialPrivacy.delta} in this run; ε adds up over runs`,
    ],
    ...((job as Job).data.private && model.personal === undefined
      ? ([['receives', 'the trained model, as does every other site']] as const)
      : []),
    ['ends', `${endOf(job as Job)}; ${count(islands, 'site')} are expected`],
  ];
  return [...lines, ...warnings].map(lineOf);
}

const FINAL_METRICS = `with ${MIN_REPORTED_EXAMPLES} or more held-out examples, it sends unmasked their confusion matrix and the AUC of each class or, for regression, the sums of their errors and the variance of their targets`;

function measuresOf(job: Job): string {
  const visibility =
    job.outer.differentialPrivacy === undefined
      ? 'the host sees the result, and no other site does'
      : 'the host receives the result, and shows only the mean over all sites';
  return `model quality on a held-out ${percent(heldOutShare(job))} of its own examples: ${visibility}. \`join --no-evaluate\` turns this off`;
}

const lineOf = ([name, text]: readonly [string, string]): string => sanitized(`${name.padEnd(14)} ${text}`);
