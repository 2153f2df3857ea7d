import type { Terms } from '../island/core/contract.ts';
import { roundsIn } from '../outer/settings.ts';
import { reachOf } from '../privacy/secure-sum/ring.ts';
import { isEndless } from '../protocol/run-file/endless.ts';
import { type Asking, heldOutShare, holdsOutOwn, isQuestion, unitOf } from '../protocol/run-file/job.ts';
import type { Job } from '../protocol/run-file/run-file.ts';
import { MAX_COMMITTEE, MAX_COMPLETE_SITES, type ShareHolders } from '../protocol/secure-sum.ts';
import { bytes, count, duration, integer, percent } from '../util/format.ts';
import { sanitized } from '../util/terminal-text.ts';
import { questionTerms } from './question-terms.ts';

/** Who could take them off. */
const holders = (committee: ShareHolders | undefined, islands: number): string =>
  committee === 'all' || islands <= MAX_COMMITTEE
    ? 'all sites together hold what takes them off: a third would have to conspire with the host'
    : `${islands > MAX_COMPLETE_SITES ? `some ${reachOf(islands)}` : MAX_COMMITTEE} sites hold what takes them off, and the host can choose which`;

/** By which rule a run ends, whichever is met first. */
function endOf(job: Job): string {
  const { steps, tokens, loss, patience, minutes } = job.stop;
  const rules = [
    ...(isEndless(steps) ? [] : [`after ${integer(steps)} steps`]),
    ...(minutes === undefined ? [] : [`after ${duration(60 * minutes)} of training`]),
    ...(tokens === undefined ? [] : [`after ${integer(tokens)} ${unitOf(job)}`]),
    ...(loss === undefined ? [] : [`at a validation loss of ${loss}`]),
    ...(patience === undefined ? [] : ['when its loss falls no more']),
  ];
  return rules.length === 0 ? 'when its host stops it' : rules.join(', or ');
}

/** A contract for whoever has to approve it: what is trained, which columns are read, what leaves the house, and who sees it. */
export function contractLines({ run, hostKey, parameters, columns, job }: Terms): readonly string[] {
  const { model, outer, inner, islands, stop } = job as Job;
  const host = ['run', `${run}, hosted by the key ${hostKey}`] as const;
  if (isQuestion(job as Job)) return [host, ...questionTerms(job as Asking)].map(lineOf);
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
      `${isEndless(stop.steps) ? 'until it ends, updates' : count(merges, 'update')} of ${bytes((4 * (parameters + 1)) / outer.fragments)} at most, and no data`,
    ],
    ...(outer.shareMomentumEvery === undefined
      ? []
      : ([
          [
            'sends too',
            `a mean of its gradients, once in ${count(outer.shareMomentumEvery, 'round')}: ${bytes(4 * parameters)} at most`,
          ],
        ] as const)),
    ...(model.personal === undefined
      ? []
      : ([['keeps', 'its own last layer, which is trained here and never sent']] as const)),
    [
      'the host sees',
      secure === undefined
        ? 'EACH UPDATE of this site: training data can be partly reconstructed from it'
        : `the mean of at least ${minSites} sites, and no single update`,
    ],
    ...(secure === undefined ? [] : ([['masks', holders(secure.committee, islands)]] as const)),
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
    ['and', 'when this site takes part, how many steps and examples it trained, and its losses'],
    ...(holdsOutOwn(job as Job) ? ([['measures', measuresOf(job as Job)]] as const) : []),
    [
      'noise',
      noisy === undefined
        ? 'none: a mean of few sites can say something about their data'
        : `ε ${noisy.epsilon} at δ ${noisy.delta} for all data of this site; updates are at most ${noisy.clip} long`,
    ],
    [
      'each example',
      inner.differentialPrivacy === undefined
        ? 'is not protected on its own'
        : `has ε ${inner.differentialPrivacy.epsilon} at δ ${inner.differentialPrivacy.delta}: this site trains with noise`,
    ],
    ...((job as Job).data.private && model.personal === undefined
      ? ([['receives', 'the trained model, as does every other site']] as const)
      : []),
    ['ends', `${endOf(job as Job)}; ${count(islands, 'site')} are expected`],
  ];
  return lines.map(lineOf);
}

function measuresOf(job: Job): string {
  const whose =
    job.outer.differentialPrivacy === undefined
      ? 'the host sees that, and no other site does'
      : 'the host is told, and shows the mean of all sites alone';
  return `how good the model is for ${percent(heldOutShare(job))} of its own examples, which it holds out: ${whose}. \`join --no-evaluate\` tells nothing of it`;
}

const lineOf = ([name, text]: readonly [string, string]): string => sanitized(`${name.padEnd(14)} ${text}`);
