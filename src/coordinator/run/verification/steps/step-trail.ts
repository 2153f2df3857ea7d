import { batchAt, type Ranges } from '../../../../exchange/protocol/ranges.ts';
import { MAX_UPLOAD_MERGES } from '../../../../exchange/protocol/slow-link.ts';
import { decodeSample, type StepCommitment, type UpdateCommitment } from '../../../../exchange/protocol/step-checks.ts';
import { changedAlike, difference, type StepBound } from './weight-bounds.ts';

/** A version of the global model, as the host sent it to an island. */
export interface SampledVersion {
  readonly runStep: number;
  readonly sample: Float32Array;
  readonly secret: Float32Array;
}

/** An update's claims, and its values at the sampled and the secret indices. */
export interface SampledUpdate {
  readonly version: number;
  readonly steps: number;
  readonly tokens: number;
  readonly hash: string;
  /** Whether the values are the weights themselves. Otherwise they are a compressed change. */
  readonly isWeights: boolean;
  readonly sample: Float32Array;
  readonly secret: Float32Array;
}

export interface TrailLimits {
  readonly isOneStep: StepBound;
  readonly maxTokensPerStep: number;
}

/** Assigned ranges, or the steps by which an island reads its data ahead of its place in the schedule. */
type AssignedData = Ranges | number;

interface Round {
  readonly version: number;
  /** Steps and tokens, with those that overlapped the previous merge. */
  steps: number;
  tokens: number;
  merged: { readonly steps: number; readonly tokens: number };
  /** The weights after the carried steps, and before each of the latest steps, by the number of steps before it. */
  readonly start: { readonly steps: number; readonly sample: Float32Array };
  readonly samples: Map<number, Float32Array>;
  place: number;
  /** The weights of the last accepted update, by its steps. */
  uploaded?: { readonly steps: number; readonly sample: Float32Array };
  /** Set if an earlier process of the host saw the round begin. */
  readonly isInherited: boolean;
  /** The data lead that an earlier process of the host assigned. */
  inheritedLead?: number;
  fault: string | undefined;
}

/** An update lags the latest step by the overlap at most. */
const MAX_KEPT_STEPS = 32_768;
const MAX_KEPT = 8;
/** The content hash of an empty payload, which stands for a codec's initial state. */
const INITIAL_CODEC_STATE = 'e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855';

/**
 * Links one island's commitments into a chain from the global model to each update. The chain shows that the claimed
 * steps were committed and followed each other; recomputation shows that a committed step was computed.
 */
export class StepTrail {
  readonly #limits: TrailLimits;
  readonly #versions = new Map<number, SampledVersion & { readonly assigned: readonly AssignedData[] }>();
  /** Ended rounds whose update may still arrive late, by their version. */
  readonly #unmerged = new Map<number, Round>();
  readonly #codecStates = new Set<string>();
  readonly #updates = new Map<string, UpdateCommitment>();
  #round: Round | undefined;
  #accepted: Round | undefined;
  #highestPlace = -1;
  /** The steps that a round may have had before this process saw it. Negative from the first committed step on. */
  #maxInheritedSteps: number;
  #mayInheritCodecState: boolean;

  /**
   * @param mayInherit whether the island may be in a round that began before the host restarted. The host keeps the
   *   round's commitments only in memory, so it cannot check the earlier steps.
   * @param roundSteps the island's {@link roundSteps} when the host stopped; unknown after a crash
   */
  constructor(limits: TrailLimits, mayInherit: boolean, roundSteps = Number.POSITIVE_INFINITY) {
    this.#limits = limits;
    this.#maxInheritedSteps = mayInherit ? roundSteps : -1;
    this.#mayInheritCodecState = mayInherit;
  }

  /** The most steps that the island can have committed to in its current round. */
  get roundSteps(): number {
    return Math.max(this.#maxInheritedSteps, this.#round?.fault === undefined ? (this.#round?.steps ?? 0) : 0);
  }

  versionOf(version: number): SampledVersion | undefined {
    return this.#versions.get(version);
  }

  onPlace(version: number, sampled: SampledVersion, data: AssignedData): void {
    const others = (this.#versions.get(version)?.assigned ?? []).filter((each) => String(each) !== String(data));
    this.#versions.set(version, { ...sampled, assigned: [...others, data].slice(-MAX_KEPT) });
    keepLatest(this.#versions);
  }

  /** @returns false if the step's round will not be merged @param objection a reason for that, if the caller has one */
  addStep(step: StepCommitment, objection?: string): boolean {
    const { version, roundSteps, place, dataLead, tokens } = step;
    const sample = decodeSample(step.sample);
    const last = this.#round;
    const continues = last?.version === version && last.steps === roundSteps && roundSteps > 0;
    const round = continues ? last : this.#begin(version, roundSteps, sample, roundSteps <= this.#maxInheritedSteps);
    this.#maxInheritedSteps = -1;
    if (round.isInherited) round.inheritedLead ??= dataLead;
    if (!this.#limits.isOneStep(lastSampleOf(round), sample))
      round.fault ??= `the weights before step ${place} are too far from those of the previous step`;
    const expected = (this.#versions.get(version)?.runStep ?? place) + roundSteps;
    const isFirstInherited = round.isInherited && round.samples.size === 0;
    // An island that could jump ahead, or choose its lead, could use the same data and gradients in several rounds.
    const isAhead = place > Math.max(expected, this.#highestPlace + 1) && !isFirstInherited;
    const isAssigned =
      dataLead === round.inheritedLead ||
      [...this.#versions].some(([each, { assigned }]) =>
        assigned.some((data) =>
          typeof data === 'number'
            ? each >= version && data === dataLead
            : each === version && batchAt(data, roundSteps) === place + dataLead,
        ),
      );
    if (place <= round.place || isAhead || !isAssigned)
      round.fault ??= `step ${place} does not use the data that the host assigned`;
    round.samples.set(round.steps++, sample);
    keepLatest(round.samples, MAX_KEPT_STEPS);
    round.place = place;
    round.tokens += tokens;
    round.fault ??= objection;
    if (round.fault === undefined) this.#highestPlace = Math.max(this.#highestPlace, place);
    return round.fault === undefined;
  }

  addUpdate(update: UpdateCommitment): void {
    const isKnown = update.before === INITIAL_CODEC_STATE || this.#codecStates.has(update.before);
    if (!isKnown && !this.#mayInheritCodecState) return;
    this.#mayInheritCodecState = false;
    remember(this.#codecStates, update.before);
    remember(this.#codecStates, update.after);
    this.#updates.set(update.payload, update);
    keepLatest(this.#updates);
  }

  /** @returns why the update does not follow from the committed steps; undefined if it does */
  inspect(update: SampledUpdate): string | undefined {
    const { version, steps, tokens, isWeights, secret } = update;
    const committed = this.#updates.get(update.hash);
    const sample = isWeights
      ? update.sample
      : committed?.version === version
        ? decodeSample(committed.sample)
        : undefined;
    if (sample === undefined) return 'it is not the update that the island committed to';
    const round = this.#roundOf(version, steps, sample);
    if (round === undefined) return 'its round has no committed steps that are not yet merged';
    if (round.fault !== undefined) return round.fault;
    if (steps > round.steps || tokens > round.tokens)
      return `it claims ${steps} steps with ${tokens} tokens, but the island committed to ${round.steps} with ${round.tokens}`;
    const before = steps === round.start.steps ? round.start.sample : round.samples.get(steps - 1);
    if (before === undefined ? !round.isInherited : !this.#limits.isOneStep(before, sample))
      return `its weights are not the result of its ${steps} steps`;
    const base = this.#versions.get(version);
    const isAlike = isWeights
      ? base === undefined || changedAlike(difference(sample, base.sample), difference(secret, base.secret))
      : changedAlike(update.sample, secret);
    if (!isAlike) return 'it changes other weights unlike the sampled ones';
    round.uploaded = { steps, sample };
    this.#accepted = round;
    return undefined;
  }

  /** The last accepted update was merged, so the next round cannot claim its work again. */
  onMerged(steps: number, tokens: number): void {
    if (this.#accepted === undefined) return;
    this.#accepted.merged = { steps, tokens };
    this.#unmerged.delete(this.#accepted.version);
  }

  /** On a slow link, an update can arrive after the first steps of the next round. */
  #roundOf(version: number, steps: number, sample: Float32Array): Round | undefined {
    const last = this.#round;
    if (last === undefined) return this.#begin(version, steps, sample, steps <= this.#maxInheritedSteps);
    if (version > last.version) return this.#begin(version, steps, sample, false);
    return version === last.version ? last : this.#unmerged.get(version);
  }

  #begin(version: number, carried: number, sample: Float32Array, isInherited: boolean): Round {
    const [last, base] = [this.#round, this.#versions.get(version)];
    const maxTokens = carried * this.#limits.maxTokensPerStep;
    if (last?.merged.steps === 0 && carried === 0) this.#unmerged.set(last.version, last);
    keepLatest(this.#unmerged, MAX_UPLOAD_MERGES);
    this.#round = {
      ...{ version, steps: carried, merged: { steps: 0, tokens: 0 }, isInherited },
      tokens: isInherited ? maxTokens : Math.min(maxTokens, last === undefined ? 0 : last.tokens - last.merged.tokens),
      start: { steps: carried, sample },
      samples: new Map(),
      place: (base?.runStep ?? 0) - 1,
      fault: isInherited ? undefined : this.#faultOfStart(last, base, carried, sample),
    };
    return this.#round;
  }

  #faultOfStart(last: Round | undefined, base: SampledVersion | undefined, carried: number, sample: Float32Array) {
    if (base === undefined) return 'its round does not start from a version that the host sent';
    if (carried > 0 && (last === undefined || carried > last.steps - last.merged.steps))
      return `it carries over ${carried} steps that the island did not commit to`;
    if (carried > 0 && last!.fault !== undefined) return last!.fault;
    if (this.#limits.isOneStep(base.sample, sample)) return undefined;
    const wrong = 'its round does not start from the merged weights';
    const from = carried > 0 ? last!.uploaded?.sample : undefined;
    if (from === undefined) return carried > 0 && last!.isInherited ? undefined : wrong;
    // The island keeps a share of the change that its overlapped steps made.
    const [change, kept] = [difference(lastSampleOf(last!), from), difference(sample, base.sample)];
    const share = Math.min(1, Math.max(0, dot(kept, change) / dot(change, change) || 0));
    const expected = base.sample.map((value, i) => value + share * change[i]!);
    return this.#limits.isOneStep(expected, sample) ? undefined : wrong;
  }
}

const lastSampleOf = ({ samples, steps, start }: Round): Float32Array => samples.get(steps - 1) ?? start.sample;

const dot = (a: Float32Array, b: Float32Array): number => a.reduce((sum, value, i) => sum + value * b[i]!, 0);

function keepLatest<K>(kept: Map<K, unknown> | Set<K>, max = MAX_KEPT): void {
  if (kept.size > max) kept.delete(kept.keys().next().value!);
}

function remember<T>(values: Set<T>, value: T): void {
  values.delete(value);
  keepLatest(values.add(value));
}
