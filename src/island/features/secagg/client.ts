import { maxWeightRatioOf, secureShare } from '../../../exchange/outer/example-weights.ts';
import { siteWeight, weightInMerge } from '../../../exchange/outer/merge.ts';
import type { DifferentialPrivacy, OuterSettings } from '../../../exchange/outer/settings.ts';
import { epsilonOf } from '../../../exchange/privacy/differential/accountant.ts';
import { contextOf, type SumContext } from '../../../exchange/privacy/secure-sum/committee.ts';
import { type MaskingKeys, newMaskingKeys } from '../../../exchange/privacy/secure-sum/keys.ts';
import type { MaskingOptions } from '../../../exchange/privacy/secure-sum/masked.ts';
import { isRingConnected } from '../../../exchange/privacy/secure-sum/ring.ts';
import { maskScores } from '../../../exchange/privacy/secure-sum/scores.ts';
import { maskingOf, sharesOf } from '../../../exchange/privacy/secure-sum/site.ts';
import { contentHash } from '../../../exchange/protocol/hash.ts';
import { base64url, fromBase64, type Identity, isSignedBy, updateText } from '../../../exchange/protocol/identity.ts';
import type { CoordinatorMessage, IslandMessage } from '../../../exchange/protocol/messages.ts';
import {
  ANSWER_PART_BYTES,
  type Contributor,
  countHiding,
  MAX_COMPLETE_SITES,
  type MaskingKey,
  maskingKeyText,
  type ScoreSum,
  type Sum,
  trainedSteps,
  unmaskText,
  witnessText,
} from '../../../exchange/protocol/secure-sum.ts';
import { HelioError } from '../../../util/errors.ts';
import type { IslandPlatform } from '../../core/platform.ts';

interface UpdateInfo {
  readonly fragment: number;
  readonly round: number;
  readonly steps: number;
  readonly tokens: number;
  /** Digest of the run file, step, preprocessing and weights behind this update; see {@link maskContext}. */
  readonly model: string;
}

/** A secure sum that this island contributed to. It signs contributor lists and reveals shares only for these. */
interface KnownSum {
  readonly session: string;
  /** Hash of the secure aggregation round's context (run, fragment, version and participants). */
  readonly about: string;
  readonly own: MaskingKeys;
  readonly me: number;
  readonly context: SumContext;
  /** True for a federated query, whose values are the same in every secure aggregation round. */
  readonly isWhole: boolean;
  /** The signed contributor list, once received. */
  list?: string;
}

/** The run's settings and host key, as received on joining. */
export interface SecureRun {
  readonly run: string;
  readonly hostKey: string;
  readonly outer: Pick<OuterSettings, 'innerSteps' | 'secureAggregation'>;
}

export interface Masked {
  readonly hiding: MaskingOptions;
  /** The message with this site's secret shares, still without the update's hash. */
  readonly shares: Omit<IslandMessage & { readonly kind: 'shares' }, 'hash'>;
}

type UnmaskRequest = CoordinatorMessage & { readonly kind: 'witness' | 'unmask' };
type Answer = IslandMessage & { readonly kind: 'witnessed' | 'unmasked' };

const MAX_VERIFIED = 4_096;

/** Minimum weight of a site relative to a full round. It is low because prompt and padding tokens do not count. */
const MIN_WEIGHT = 1 / 1_024;

const random = (bytes: number): Uint8Array => crypto.getRandomValues(new Uint8Array(bytes));

/**
 * The client side of secure aggregation. It masks the island's updates and, as a witness or committee member, helps to
 * unmask sums. It does not trust the coordinator: it verifies the participants, and never helps to unmask two sums that
 * include the same round of a site, because their difference would reveal an update.
 */
export class SecAggClient {
  readonly #name: string;
  readonly #identity: Identity;
  #keys: MaskingKeys = newMaskingKeys(random);
  /** The previous keys, retained until the coordinator uses the new ones. */
  #previousKeys: MaskingKeys | undefined;
  readonly #sums = new Map<number, KnownSum>();
  /** Per fragment and island, the latest round for which this site released secret shares. */
  #unmasked = new Map<string, number>();
  /** The sites in the federated query for which this site released secret shares. */
  #answering: string | undefined;
  /** The run for which both were restored from the site's record. */
  #restored: string | undefined;
  /** Rounds uploaded since this process started. */
  readonly #rounds = new Set<number>();
  /** Size-limited cache of verified signatures. */
  readonly #verified = new Set<string>();

  readonly #records: Pick<IslandPlatform, 'privacy' | 'openedSums'>;

  /** @param records a site's durable records; without them, the client remembers nothing after a restart */
  constructor(name: string, identity: Identity, records: Pick<IslandPlatform, 'privacy' | 'openedSums'> = {}) {
    this.#records = records;
    this.#name = name;
    this.#identity = identity;
  }

  async maskingKey(run: string): Promise<MaskingKey> {
    const masking = this.#keys.public;
    return { masking, signature: await this.#identity.sign(maskingKeyText(run, this.#name, masking)) };
  }

  /** Rotates the masking key after each sum, so a later compromise cannot unmask old updates (forward secrecy). */
  renewMaskingKey(run: string): Promise<MaskingKey> {
    this.#previousKeys = this.#keys;
    this.#keys = newMaskingKeys(random);
    this.#sums.clear();
    return this.maskingKey(run);
  }

  /** @throws HelioError HELIO-4011 for too few sites, an unauthentic site, or a negligible weight of this island */
  async mask(
    run: string,
    outer: OuterSettings,
    version: number,
    sum: Sum,
    work: UpdateInfo & { readonly examples?: number | undefined },
  ): Promise<Masked> {
    this.#restore(run);
    const { secureAggregation, differentialPrivacy } = outer;
    const { committee, ...rule } = secureAggregation!;
    const { minSites } = rule;
    await this.#requireSites(run, sum, minSites, committee === 'all' ? MAX_COMPLETE_SITES : Number.POSITIVE_INFINITY);
    const me = sum.sites.findIndex(({ key }) => key === this.#identity.publicKey);
    const own = [this.#keys, this.#previousKeys].find((keys) => keys?.public === sum.sites[me]?.masking);
    if (own === undefined) throw untrusted('requested a masked update for a sum that does not include this island');
    const { fragment, round, steps, tokens, model } = work;
    if (round <= this.#lastUnmasked(fragment, this.#identity.publicKey))
      throw untrusted('requested an update that it has already aggregated');
    const { examples } = work;
    const byExamples =
      examples === undefined || sum.wholeExamples === undefined
        ? undefined
        : secureShare(examples, sum.wholeExamples, maxWeightRatioOf(secureAggregation!));
    const weight = byExamples === undefined ? weightInMerge(outer, { island: this.#name, tokens, steps }) : steps;
    // Refuse a weight so small that this update would round to zero: the sum would then expose the other sites.
    if (tokens > 0 && weight > 0 && (weight / steps) * outer.innerSteps < MIN_WEIGHT * sum.wholeWeight)
      throw untrusted(
        `set the weight of a full round to ${sum.wholeWeight}, which makes this island's weight negligible`,
      );
    // If the other weights are negligible, the mean reveals this update. With DP or sampling by weight, all weights are
    // equal.
    const minWeight = siteWeight(outer, this.#name) / 8;
    const hiding = sum.sites.filter(({ island }) => siteWeight(outer, island) >= minWeight).length;
    if (hiding < minSites && differentialPrivacy === undefined && outer.sampling?.by !== 'weight')
      throw untrusted(`gave this island so much weight that only ${hiding - 1} other islands hide its update`);
    if (differentialPrivacy !== undefined) this.#spend(run, differentialPrivacy, round);
    const context = contextOf(run, fragment, version, sum, committee);
    const { masks, commitments, sealed } = maskingOf(own, me, context, { round, model }, random);
    if (own === this.#keys) this.#previousKeys = undefined;
    const { session } = sum;
    // A repeated request is for the same sum, so keep any contributor list already received.
    const about = base64url(context.hash);
    if (this.#sums.get(fragment)?.about !== about)
      this.#sums.set(fragment, {
        session,
        about,
        own,
        me,
        context,
        isWhole: secureAggregation!.whole === true,
      });
    return {
      hiding: {
        masks,
        weight: Math.min(1, weight / sum.wholeWeight) * (byExamples ?? 1),
        rule: { secureAggregation: rule, differentialPrivacy },
        sites: sum.sites.length,
        seed: random(32),
        clipScale: sum.clipScale,
      },
      shares: {
        kind: 'shares',
        fragment,
        session,
        commitments: base64url(commitments),
        sealed: sealed.map(base64url),
      },
    };
  }

  /**
   * Call it when the request arrives, because the masking key changes with each merge.
   * @returns undefined if the sum has a key that this site no longer holds
   * @throws HelioError HELIO-4011 for too few sites, or an unauthentic site
   */
  async scoreMasker(
    { run, outer }: SecureRun,
    sum: ScoreSum,
  ): Promise<((scores: readonly number[]) => string) | undefined> {
    const me = sum.sites.findIndex(({ key }) => key === this.#identity.publicKey);
    const own = [this.#keys, this.#previousKeys].find((keys) => keys?.public === sum.sites[me]?.masking);
    await this.#requireSites(run, sum, outer.secureAggregation!.minSites, Number.POSITIVE_INFINITY);
    return own && ((scores) => maskScores(scores, run, sum, own, me));
  }

  #restore(run: string): void {
    if (this.#restored === run) return;
    const opened = this.#records.openedSums?.read(run);
    this.#restored = run;
    if (opened === undefined) return;
    this.#unmasked = new Map(Object.entries(opened.rounds));
    this.#answering = opened.answering ?? undefined;
  }

  /** Call before the signature or the shares are sent. */
  #record(run: string): void {
    const opened = { rounds: Object.fromEntries(this.#unmasked), answering: this.#answering ?? null };
    this.#records.openedSums?.write(run, opened);
  }

  /** The latest round of an island for which this site released secret shares. */
  #lastUnmasked(fragment: number, key: string): number {
    return this.#unmasked.get(`${fragment} ${key}`) ?? 0;
  }

  /** Charges a round to the privacy budget. Every uploaded round counts, because any may be unmasked. */
  #spend(run: string, rule: DifferentialPrivacy, round: number): void {
    this.#rounds.add(round);
    if (epsilonOf(rule, this.#rounds.size) <= rule.epsilon) return this.#records.privacy?.spendRound(run, rule, round);
    throw untrusted(
      `requested update ${this.#rounds.size}, which would exceed the privacy budget of ε ${rule.epsilon}`,
    );
  }

  async #requireSites(run: string, { sites }: Pick<Sum, 'sites'>, minSites: number, maxSites: number): Promise<void> {
    if (new Set(sites.flatMap(({ key, island }) => (key === this.#identity.publicKey ? island : []))).size > 1)
      throw new HelioError(
        'HELIO-4011',
        "Several sites have this site's key, so they cannot hide each other's updates.",
        'Give each site on this machine a folder of its own with --state FOLDER, and copy no state folder.',
      );
    // A duplicate masking key would cancel the masks that other sites share with it.
    const different = Math.min(...(['key', 'masking'] as const).map((of) => new Set(sites.map((s) => s[of])).size));
    if (different < Math.max(minSites, sites.length))
      throw untrusted(
        `requested an update for a sum with ${different - 1} other islands, but the run requires at least ${minSites - 1}`,
      );
    if (sites.length > maxSites)
      throw untrusted(
        `selected ${sites.length} islands, but at most ${maxSites} are supported when all of them hold shares`,
      );
    for (const { island, key, masking, signature } of sites) {
      const known = `${island} ${key} ${masking} ${signature}`;
      if (this.#verified.has(known)) continue;
      if (!(await isSignedBy(key, maskingKeyText(run, island, masking), signature)))
        throw untrusted(`listed a masking key for ${island} that ${island} has not signed`);
      if (this.#verified.size >= MAX_VERIFIED) this.#verified.clear();
      this.#verified.add(known);
    }
  }

  /**
   * As a witness, attests that the sum has a single contributor list and that none of its updates was in another sum.
   * @returns undefined for an unknown sum (as after a restart), or for updates that were already unmasked
   * @throws HelioError HELIO-4011 if the request would reveal an individual update
   */
  async witness(run: SecureRun, request: UnmaskRequest & { readonly kind: 'witness' }): Promise<Answer | undefined> {
    const { fragment, session, contributors } = request;
    if ((await this.#accept(run, request)) === undefined) return undefined;
    const signature = await this.#identity.sign(witnessText(run.run, fragment, session, contributors));
    return { kind: 'witnessed', fragment, session, signature };
  }

  /**
   * As a committee member, reveals this site's shares for a sum.
   * @returns the response in parts; empty if {@link witness} would decline or too few sites have trained
   * @throws HelioError HELIO-4011 if the request would reveal an individual update
   */
  async unmask(run: SecureRun, request: UnmaskRequest & { readonly kind: 'unmask' }): Promise<readonly Answer[]> {
    const { fragment, session, contributors } = request;
    const sum = await this.#accept(run, request);
    if (sum === undefined) return [];
    const { context, own, me } = sum;
    await requireWitnesses(run.run, context, request);
    if (!(await hideOneAnother(run, context, request))) return [];
    // Respond only once: another request may have arrived during the awaits.
    if (this.#sums.get(fragment) !== sum) return [];
    this.#sums.delete(fragment);
    const sealed = contributors.map((who) => ({ ...who, sealed: fromBase64(who.sealed) }));
    const shares = sharesOf(own, me, context, sealed);
    if (shares === undefined) return [];
    if (sum.isWhole) {
      this.#answering = sitesIn(contributors.map(({ site }) => context.sites[site]!.key));
      this.#record(run.run);
    }
    return Array.from({ length: Math.ceil(shares.length / ANSWER_PART_BYTES) }, (_, part) => ({
      kind: 'unmasked',
      fragment,
      session,
      shares: base64url(shares.subarray(ANSWER_PART_BYTES * part, ANSWER_PART_BYTES * (part + 1))),
    }));
  }

  /** Validates a contributor list. Only the first list received for a sum is accepted. */
  async #accept({ run, hostKey, outer }: SecureRun, request: UnmaskRequest): Promise<KnownSum | undefined> {
    const { fragment, session, contributors, signature } = request;
    const minSites = outer.secureAggregation?.minSites ?? Number.POSITIVE_INFINITY;
    const list = unmaskText(run, fragment, session, contributors);
    if (!(await isSignedBy(hostKey, list, signature)))
      throw untrusted("requested unmasking without the host's signature");
    const sum = this.#sums.get(fragment);
    if (sum?.session !== session) return undefined;
    if (sum.list === list) return sum;
    if (sum.list !== undefined) throw untrusted('signed two different contributor lists for one sum');
    const { sites, ring } = sum.context;
    const isInOrder = contributors.every(
      ({ site }, i) => site < sites.length && site > (contributors[i - 1]?.site ?? -1),
    );
    if (!isInOrder || contributors.length < minSites)
      throw untrusted(
        `requested unmasking of ${contributors.length} updates, but the run requires at least ${minSites}`,
      );
    if (!isRingConnected(contributors, ring)) throw untrusted("excluded most of one site's neighbors from a sum");
    const keyOf = ({ site }: Contributor): string => sites[site]!.key;
    // Do not unmask a round twice. A restarted coordinator may ask in good faith, so ignore it; it redoes the round.
    if (contributors.some((who) => who.round <= this.#lastUnmasked(fragment, keyOf(who)))) return undefined;
    // Analytics values do not change between sums, so two sums that differ in one site would reveal its values.
    if (this.#answering !== undefined && this.#answering !== sitesIn(contributors.map(keyOf)))
      throw untrusted('requested a second sum of the same values over a different set of sites');
    sum.list = list;
    for (const who of contributors) this.#unmasked.set(`${fragment} ${keyOf(who)}`, who.round);
    this.#record(run);
    return sum;
  }
}

async function requireWitnesses(
  run: string,
  { sites, witnesses: needed }: SumContext,
  { fragment, session, contributors, witnesses = [] }: UnmaskRequest & { readonly kind: 'unmask' },
): Promise<void> {
  if (needed === 0) return;
  const text = witnessText(run, fragment, session, contributors);
  const bySite = new Map(witnesses.map(({ site, signature }) => [site, signature]));
  const signed = await Promise.all(
    [...bySite].map(([site, signature]) => site < sites.length && isSignedBy(sites[site]!.key, text, signature)),
  );
  const count = signed.filter(Boolean).length;
  if (count < needed)
    throw untrusted(`requested unmasking with ${count} witness signatures, but ${needed} are required`);
}

/** Whether at least `minSites` sites trained enough steps. If only one did, the sum would reveal its update. */
async function hideOneAnother(
  { run, outer }: SecureRun,
  { sites }: SumContext,
  { fragment, contributors }: UnmaskRequest & { readonly kind: 'unmask' },
): Promise<boolean> {
  const signed = await Promise.all(
    contributors.map(({ site, round, work: { hash, signature, ...work } }) => {
      const update = { fragment, round, ...work, form: 'masked', codec: 'f32' };
      return isSignedBy(sites[site]!.key, updateText(run, update, hash), signature);
    }),
  );
  if (signed.includes(false)) throw untrusted('requested unmasking of an update that its site has not signed');
  const steps = contributors.map(({ work }) => trainedSteps(work));
  return countHiding(steps, outer.innerSteps) >= outer.secureAggregation!.minSites;
}

const sitesIn = (keys: readonly string[]): string => keys.toSorted().join(' ');

/** An error that makes the island leave the run. */
const untrusted = (did: string): HelioError =>
  new HelioError(
    'HELIO-4011',
    `The coordinator ${did}.`,
    'This island left the run without revealing anything. Ask the host for an explanation.',
  );

/** The inputs that an island received from the coordinator. */
interface MaskInputs {
  /** The run file, as the JSON text received. */
  readonly job: string;
  readonly runStep: number;
  /** Hashes of the preprocessing and of the base model. */
  readonly preparation: string;
  readonly base: string;
  readonly fragment: Parameters<typeof contentHash>[0];
}

/**
 * A digest of everything an update depends on except the island's data. Masks cancel only between islands with the same
 * digest. It covers the run file and step, because a zero learning rate, or one that saturates `range`, would make an
 * update predictable, so that it hides no other.
 */
export async function maskContext({ job, runStep, preparation, base, fragment }: MaskInputs): Promise<string> {
  const how = new TextEncoder().encode(`${preparation}\n${runStep}\n${job}`);
  return [await contentHash(how), base, await contentHash(fragment)].join(' ');
}
