import { mixtureSettingsOf } from '../../../data/preparation/mixture-plan.ts';
import { whyOff } from '../../../exchange/combinations/lookup.ts';
import { maxRoundsOf } from '../../../exchange/outer/traffic.ts';
import { upCodecsOf } from '../../../exchange/outer/up-codecs.ts';
import {
  assignsWork,
  handsOver,
  hasReferenceSet,
  hasValidationData,
  holdsOutOwn,
  maxTokensPerStep,
  sendsMetrics,
  sharesSteps,
  startsWarm,
  tokensPerBatch,
  totalStepsOf,
} from '../../../exchange/protocol/run-file/job.ts';
import { isMixture, sourcesOf } from '../../../exchange/protocol/run-file/mixture.ts';
import { refusesLocalData } from '../../../exchange/protocol/run-file/publish.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { type RunKind, runKindOf } from '../../../exchange/protocol/run-file/run-kind.ts';
import { isLanguage, taskOfModel } from '../../../ml/models/model.ts';
import { elasticFineTuneOf, isFineTune } from '../../config/defaults/fine-tune-defaults.ts';
import { validationIntervalOf } from '../../config/defaults/validation-defaults.ts';
import type { RunSettings } from '../../core/state.ts';
import { validationSizeOf } from './data-defaults.ts';
import type { BuiltinRun, PreparedRun } from './prepare-run.ts';

const BRIEF_GATHER_S = 300;

interface Timeouts {
  readonly gatherS: number;
  readonly leaseS: number;
  readonly waitsForIslands?: boolean | undefined;
  readonly rentsIslands?: boolean | undefined;
  readonly briefGatherS?: number;
  /** Whether other people may start the run's islands. */
  readonly isOpen?: boolean | undefined;
}

export function settingsOf(
  {
    job,
    model,
    preparation,
    heldOutTokens,
    records,
    fragments,
    parameterCount,
    trainedCount,
    targets,
  }: PreparedRun & Partial<Pick<BuiltinRun, 'targets'>>,
  { gatherS, leaseS, waitsForIslands, rentsIslands, briefGatherS = BRIEF_GATHER_S, isOpen }: Timeouts,
): RunSettings {
  const kind = runKindOf(job);
  const heldOut = validationSizeOf(job, records, heldOutTokens);
  const hasLoss = kind.name === 'built-in' || kind.name === 'external';
  const elasticFineTune = assignsWork(job) ? elasticFineTuneOf(job, job.outer, job.inner.optimizer) : undefined;
  const isPretraining = model !== null && isLanguage(model) && !isFineTune(job);
  const epochSteps = targets && !job.data.private ? targets.perEpoch / (targets.perStep * job.islands) : undefined;
  return {
    outer: job.outer,
    ...(elasticFineTune && { elasticFineTune }),
    ...(elasticFineTune && job.outer.weighting === 'tokens' && { takesPlainMean: true }),
    ...(assignsWork(job) && { discountsOutliers: true }),
    steps: job.stop.steps,
    // A preference pair has two sequences.
    tokensPerStep: maxTokensPerStep(job),
    expectedIslands: kind.name === 'rl' ? kind.rl.learners : job.islands,
    ...(kind.name === 'rl' ? { rl: true } : {}),
    stop: job.stop,
    evaluation: {
      everyMerges: validationIntervalOf(job, heldOut),
      parts: evaluationParts(kind, job, heldOut),
      own: holdsOutOwn(job),
      ...(hasReferenceSet(job) && { hasReference: true }),
      ...(epochSteps !== undefined && isFineTune(job) && { epochSteps }),
      ...(model !== null && !isLanguage(model) && sendsMetrics(job)
        ? { metrics: { task: taskOfModel(model), width: model.outputs } }
        : {}),
    },
    checkpointEveryMerges: job.checkpoints.everyMerges,
    ...(isScheduleMeasured(job) ? { measured: measuredSettingsOf(job, fragments, parameterCount, trainedCount) } : {}),
    ...(hasLoss && job.stop.divergence !== false
      ? { divergence: divergenceOf(job, trainedCount, isPretraining, epochSteps, isOpen === true) }
      : {}),
    ...(isOpen === true && {
      open: {
        name: job.name,
        expectsOthers: job.publish?.page !== undefined,
        hasOwnValidation: kind.name === 'external',
        refusesLocalData: refusesLocalData(job),
      },
    }),
    ...(job.stop.divergence === false ? { skipsOverflow: true } : {}),
    ...(job.checkpoints.keepBest === true ? { keepsBest: true } : {}),
    leaseMs: leaseS * 1000,
    gatherMs: gatherS * 1000,
    ...(rentsIslands === true || (job.publish?.page !== undefined && sharesSteps(job)) ? { rentsIslands: true } : {}),
    ...(waitsForIslands === true ? { waitsForIslands } : {}),
    // No island can replace a site with private data, so a federation waits the full time.
    ...(job.data.private ? {} : { resumeGatherMs: 1000 * briefGatherS }),
    seed: job.seed,
    upCodecs: upCodecsOf(job.outer, fragments),
    ...(assignsWork(job) ? { work: sharesSteps(job) ? { totalSteps: totalStepsOf(job) } : {} } : {}),
    dataOrder: {
      islands: job.islands,
      batchSize: job.batch,
      sequenceLength: job.context,
      seed: job.seed,
      'outer.dataAssignment': assignsWork(job) ? 'ranges' : 'shards',
    },
    ...(isMixture(job) && preparation.kind === 'text' ? { mixture: mixtureSettingsOf(job, preparation) } : {}),
    ...(handsOver(job) ? { handsOver: true } : {}),
    ...(startsWarm(job) ? { startsWarm: true } : {}),
    ...(mayLimitIslands(job) ? { limitsIslands: true } : {}),
  };
}

const isScheduleMeasured = (job: Job): boolean =>
  job.outer.schedule === 'measured' && whyOff('measured-schedule', job) === undefined;

/** Small models serve for trials and tests, which should repeat exactly, so their first minutes keep to step counts. */
const MAX_TRIAL_PARAMETERS = 10e6;
const TRIAL_MS = 120_000;

const measuredSettingsOf = (
  job: Job,
  fragments: PreparedRun['fragments'],
  parameters: number,
  trainedParameters: number,
): RunSettings['measured'] => ({
  warmUpMs: parameters <= MAX_TRIAL_PARAMETERS ? TRIAL_MS : 0,
  trainedParameters,
  maxRounds: maxRoundsOf(job.outer, fragments),
  validationShare: job.evaluation.maxTimeShare,
  checkpointShare: job.checkpoints.maxTimeShare,
});

/** Whether the run's energy plan may put islands on standby. */
export const mayLimitIslands = (job: Job): boolean =>
  job.energy.plan !== undefined && whyOff('island-limit', job) === undefined;

/** Up to this size (64 MB), the weights are saved at every validation. */
const MAX_SMALL_PARAMETERS = 2 ** 24;
/** Larger ones add at most a tenth to what merges write. At the default intervals, they share a checkpoint's blobs. */
const LARGE_SAVE_MERGES = 10;

/** A cause that survives this many rollbacks lies in the settings, not in a few batches. */
const MAX_SPIKE_ROLLBACKS = 3;

const divergenceOf = (
  job: Job,
  trainedCount: number,
  isPretraining: boolean,
  epochSteps: number | undefined,
  isOpen: boolean,
): RunSettings['divergence'] & {} => ({
  saveEveryMerges: trainedCount <= MAX_SMALL_PARAMETERS ? 1 : LARGE_SAVE_MERGES,
  isNoisy: (job.outer.differentialPrivacy ?? job.inner.differentialPrivacy) !== undefined,
  // Every open run undoes what may be an island's fault. A rollback refunds no privacy budget.
  ...(isOpen && { maxRollbacks: 0 }),
  ...(whyNoSpikeRecovery(job) === undefined && {
    maxRollbacks: MAX_SPIKE_ROLLBACKS,
    isStrict: isPretraining,
    ...(isPretraining && epochSteps !== undefined && { firstEpochSteps: epochSteps }),
  }),
});

export const whyNoSpikeRecovery = (job: Job): string | undefined =>
  whyOff('spike-recovery', job, ['spike-recovery'])?.reason;

/**
 * One validation part per island, with at least one batch each and at most MAX_PARTS in total. An island with its own
 * evaluation function evaluates all of its held-out data at once.
 */
function evaluationParts(kind: RunKind, job: Job, heldOutTokens: number): number {
  switch (kind.name) {
    case 'built-in': {
      if (!hasValidationData(job)) return 0;
      const batches = Math.floor(Math.min(job.evaluation.tokens, heldOutTokens) / tokensPerBatch(job));
      // Each source of a mixture has the same number of parts (`run/data/mixture-validation.ts`).
      const sources = sourcesOf(job).length || 1;
      return sources * Math.max(1, Math.floor(Math.min(MAX_PARTS, job.islands, batches) / sources));
    }
    case 'external':
      return 1;
    case 'rl':
    case 'analytics':
      return 0;
  }
}
const MAX_PARTS = 256;
